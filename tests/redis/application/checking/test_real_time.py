"""The replay may reorder only what real time and each connection's own order permit."""

import random
from dataclasses import dataclass

import pytest

from harness.redis.resp import encode
from tests.redis.application.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import check_recording
from tests.support.application.shard import Shard
from tests.support.exploration import seeds

OK = b"+OK\r\n"


@dataclass(eq=False)
class Call:
    connection: int
    key: str
    is_write: bool
    value: int
    sent: int
    answered: int = 0


def record_stale_server(tape, rng, depth):
    """Record pipelines of up to `depth` commands, of whose reads some miss the latest write."""
    calls, values, pending = [], {"x": [0], "y": [0]}, {1: [], 2: [], 3: []}
    for connection in pending:
        tape.open(connection)
    tape.exchange("MSET x 0 y 0")
    while len(calls) < 9 or any(pending.values()):
        connection, key = rng.randint(1, 3), rng.choice("xy")
        if len(calls) < 9 and len(pending[connection]) < depth and rng.random() < 0.6:
            call = Call(connection, key, rng.random() < 0.5, len(calls) + 1, tape.time)
            tape.request(f"SET {key} {call.value}" if call.is_write else f"GET {key}", connection)
            calls.append(call)
            pending[connection].append(call)
        elif pending[connection]:
            call = pending[connection].pop(0)
            if call.is_write:
                values[call.key].append(call.value)
            else:
                call.value = rng.choice(values[call.key][-2:])
            call.answered = tape.time
            tape.reply(OK if call.is_write else bulk(b"%d" % call.value), connection)
    return calls


def is_invalid(tape):
    return any(each.valid is False for each in check_recording(tape).values())


def precedes(one, other):
    return (one.sent if one.connection == other.connection else one.answered) < other.sent


def is_linearizable(calls, state):
    return not calls or any(
        is_linearizable([c for c in calls if c is not first], state | {first.key: first.value})
        for first in calls
        if first.is_write or state[first.key] == first.value
        if not any(precedes(other, first) for other in calls)
    )


@pytest.mark.slow
@pytest.mark.parametrize("depth", [1, 3])
def test_verdicts_on_stale_reads_agree_with_brute_force(tmp_path, depth):
    wrong, verdicts = [], set()
    for seed in seeds(150):
        tape = Tape(tmp_path / f"{seed}.bin")
        calls = record_stale_server(tape, random.Random(seed), depth)
        expected = is_linearizable(calls, {"x": 0, "y": 0})
        verdicts.add(expected)
        if expected == is_invalid(tape):
            wrong.append((seed, expected))
    assert not wrong
    assert verdicts == {True, False}


@pytest.fixture
def tape(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    tape.exchange("SET y old")
    return tape


@pytest.mark.parametrize("y", [b"old", b"new"])
def test_a_key_that_the_replay_forgot_hides_no_stale_read_of_another(tape, y):
    tape.request("SET x a", 1)
    tape.request("SET x b", 2)
    tape.reply(OK, 1)
    tape.reply(OK, 2)
    for _ in range(600):  # more than the replay can reorder
        tape.exchange("SET other 1")
    tape.exchange("GET x", bulk(b"a"))
    tape.exchange("SET y new")
    tape.exchange("MGET x y", encode([b"a", y]), 2)
    assert is_invalid(tape) == (y == b"old")


@pytest.mark.parametrize("y", [b"old", None])
def test_a_command_follows_the_flush_in_its_pipeline(tape, y):
    tape.request("FLUSHDB")
    tape.request("SET x a")
    tape.exchange("MGET x y", encode([b"a", y]), 2)
    tape.reply(OK)
    tape.reply(OK)
    assert is_invalid(tape) == (y == b"old")


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(("unanswered", "later"), [("FLUSHDB", "SET x a"), ("SET x a", "FLUSHDB")])
def test_a_command_takes_effect_before_its_connection_closes(tmp_path, unanswered, later, is_late):
    shard = Shard(tmp_path)
    shard.send("SET x old")
    shard.abandon(unanswered)
    shard.tape.time += 10**10
    for command in [later, unanswered] if is_late else [unanswered, later]:
        (shard.send if command == later else shard.primary.execute)(command)
    shard.send("GET x")
    shard.check()
    assert (shard.verdict is False) == is_late
