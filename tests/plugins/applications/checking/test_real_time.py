"""The replay may reorder only what real time and each connection's own order permit."""

import random
from dataclasses import dataclass

import pytest

from harness.plugins.applications.checking import budget
from harness.plugins.applications.checking.reordering import Reordering
from harness.redis.resp import encode
from tests.plugins.applications.recording.recording_builder import Tape, bulk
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
    for seed in seeds(50, 750):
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


def make_the_replay_forget_x(tape, options=""):
    tape.request(f"SET x a{options}", 1)
    tape.request(f"SET x b{options}", 2)
    tape.reply(OK, 1)
    tape.reply(OK, 2)
    for _ in range(600):  # more than the replay can reorder
        tape.exchange("SET other 1")
    tape.exchange("GET x", bulk(b"a"))


@pytest.mark.slow
@pytest.mark.parametrize("is_wrong", [False, True])
@pytest.mark.parametrize(
    ("command", "right", "wrong"),
    [
        ("MGET x y", [b"a", b"new"], [b"a", b"old"]),
        ("MGET x y", [b"a", b"new"], [b"b", b"new"]),
        ("EXISTS x y", 2, 0),
        ("KEYS ?", [b"x", b"y"], [b"y"]),
        ("KEYS y", [b"y"], []),
        ("DBSIZE", 3, 99),
    ],
)
def test_a_key_that_the_replay_forgot_hides_no_wrong_reply(tape, command, right, wrong, is_wrong):
    tape.exchange("SET y new")
    make_the_replay_forget_x(tape)
    tape.exchange(command, encode(wrong if is_wrong else right), 2)
    assert is_invalid(tape) == is_wrong


@pytest.mark.slow
def test_reading_a_forgotten_key_with_many_others_needs_few_searches(tape, monkeypatch):
    monkeypatch.setattr(budget, "MIN_UNITS", 20_000)
    make_the_replay_forget_x(tape)
    for user in range(200):
        tape.exchange(f"SET u{user} 1")
        tape.exchange(f"MGET x u{user}", encode([b"a", b"1"]))
    assert check_recording(tape)["linearizable"].valid is True


@pytest.mark.slow
def test_a_forgotten_key_may_count_after_it_has_expired(tape):
    make_the_replay_forget_x(tape, " PX 3000")
    tape.time += 4 * 10**9
    tape.exchange("KEYS x", encode([]))
    tape.exchange("DBSIZE", encode(3))
    assert not is_invalid(tape)


@pytest.mark.parametrize("options", ["", " PX 100"])
def test_a_key_may_expire_if_a_concurrent_write_had_a_ttl(tape, options):
    tape.request(f"SET x a{options}", 1)
    tape.request("SET x a", 2)
    tape.reply(OK, 1)
    tape.reply(OK, 2)
    tape.exchange("GET x", bulk(b"a"))
    tape.time += 4 * 10**9
    tape.exchange("DBSIZE", encode(1))
    assert is_invalid(tape) == (not options)


@pytest.mark.slow
def test_a_flush_among_many_writes_needs_few_configurations(tape, monkeypatch):
    monkeypatch.setattr(budget, "MIN_UNITS", 20_000)
    make_the_replay_forget_x(tape)
    writers = range(3, 19)
    for each in writers:
        tape.open(each)
        tape.request(f"SET k{each} 1", each)
    tape.request("FLUSHDB")
    tape.exchange("GET x", bulk(b"a"), 2)
    for each in (*writers[:8], 1, *writers[8:]):
        tape.reply(OK, each)
    for each in writers:
        tape.exchange(f"GET k{each}", encode(b"1" if each in writers[8:] else None))
    assert check_recording(tape)["linearizable"].valid is True


@pytest.mark.parametrize("x", [b"old", None])
@pytest.mark.parametrize("y", [b"old", None])
def test_a_flush_is_atomic(tape, x, y):
    tape.exchange("SET x old")
    tape.request("FLUSHDB")
    tape.exchange("GET y", encode(y), 2)
    tape.exchange("GET x", encode(x), 2)
    tape.reply(OK)
    assert is_invalid(tape) == (y is None and x is not None)


@pytest.mark.parametrize("deleted", ["x", "y", "x y", "neither"])
def test_an_unanswered_flush_deletes_every_key_or_none(tmp_path, deleted):
    shard = Shard(tmp_path)
    shard.send("SET x old")
    shard.send("SET y old")
    shard.send("GET y")  # without a read that returns data, the verdict is unknown
    shard.abandon("FLUSHDB")
    shard.tape.time += 10**10
    shard.primary.execute(f"DEL {deleted}")
    shard.send("GET x")
    shard.send("GET y")
    shard.check()
    assert shard.verdict is (deleted in ("x y", "neither"))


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


def execute(data, command):
    match command.split():
        case ["SET", key, value]:
            data[key] = value.encode()
        case ["FLUSHDB"]:
            data.clear()
        case ["DEL", key]:
            return encode(int(data.pop(key, None) is not None))
        case ["MGET", *keys]:
            return encode([data.get(key) for key in keys])
        case ["KEYS", "*"]:
            return encode([key.encode() for key in data])
        case ["DBSIZE"]:
            return encode(len(data))
    return OK


def record_correct_server(tape, rng):
    """Record three connections, whose commands each take effect between request and reply."""
    data, sent, replies = {}, {}, {}
    for connection in (1, 2, 3):
        tape.open(connection)
    for step in range(90):
        connection, (key, other) = rng.randint(1, 3), rng.sample("xyz", 2)
        if connection in replies:
            tape.reply(replies.pop(connection), connection)
        elif connection in sent:
            replies[connection] = execute(data, sent.pop(connection))
        else:
            frequent = [f"SET {key} {step}", f"SET {other} {step}", f"MGET {key} {other}"]
            rare = [f"DEL {key}", "KEYS *", "DBSIZE", "FLUSHDB"]
            sent[connection] = rng.choice(2 * frequent + rare)
            tape.request(sent[connection], connection)


@pytest.mark.slow
@pytest.mark.parametrize("can_reorder", [False, True])
def test_listings_and_flushes_of_a_correct_server_pass(tmp_path, monkeypatch, can_reorder):
    for strategy in () if can_reorder else ("move_earlier", "search"):
        monkeypatch.setattr(Reordering, strategy, lambda *_: False)
    wrong = []
    for seed in seeds(30, 500):
        tape = Tape(tmp_path / f"{seed}.bin")
        record_correct_server(tape, random.Random(seed))
        if is_invalid(tape):
            wrong.append(seed)
    assert not wrong
