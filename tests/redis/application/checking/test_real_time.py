"""The replay may reorder only what real time and each connection's own order permit."""

import random
from dataclasses import dataclass

import pytest

from tests.redis.application.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import check_recording
from tests.support.exploration import seeds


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
            tape.reply(b"+OK\r\n" if call.is_write else bulk(b"%d" % call.value), connection)
    return calls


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
        if expected == any(each.valid is False for each in check_recording(tape).values()):
            wrong.append((seed, expected))
    assert not wrong
    assert verdicts == {True, False}
