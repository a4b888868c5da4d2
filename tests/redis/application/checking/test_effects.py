"""Tests which writes a failover is reported to have lost.

A write counts as lost only if it would still have an effect. It does not count if the application
had already overwritten or undone it, or if it has expired.
"""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.application.checking.checks import Analyzer
from harness.redis.application.checking.failovers import FailoverExplainer
from harness.redis.application.checking.operations import by_database
from harness.redis.resp import to_resp2
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.models.recorded import RecordedCommands
from targets.engine.protocol import Context
from targets.engine.state import State
from tests.support.application.primary_terms import lost_writes_across_terms
from tests.support.exploration import amount
from tests.support.server_histories import ServerWithClients

MS = 10**6
# These commands remove or move a key's data, whichever earlier write produced that data.
REMOVING_COMMANDS = {"DEL", "GETDEL", "LTRIM", "RENAME"}
READS = [
    ["GET", "s"], ["LRANGE", "l", "0", "-1"], ["HGETALL", "h"], ["SMEMBERS", "z"],
    ["ZRANGE", "o", "0", "-1", "WITHSCORES"], ["XRANGE", "x", "-", "+"], ["GET", "n"],
    ["LRANGE", "l2", "0", "-1"], ["SMEMBERS", "other"],
]  # fmt: skip


def command(rng: random.Random, number: int) -> list[str]:
    """Return a random write that adds a new element, or removes or replaces a recent one."""
    new, old = f"e{number}", f"e{rng.randrange(max(1, number - 8), number + 1)}"
    field, index = f"f{rng.randrange(2)}", str(rng.randrange(-1, 2))
    # distinct powers of two, so that a counter's value shows which increments were applied
    power = str(2**number)
    return rng.choice(
        [
            ["SET", "s", new], ["APPEND", "s", new], ["GETDEL", "s"], ["SETRANGE", "s", "1", new],
            ["INCRBY", "n", power], ["DECRBY", "n", power],
            ["RPUSH", "l", new], ["LPUSH", "l", new], ["LPOP", "l"], ["RPOP", "l"],
            ["LTRIM", "l", index, "-1"], ["LREM", "l", "0", old],
            ["LINSERT", "l", "AFTER", old, new],
            ["LMOVE", "l", "l", "LEFT", "RIGHT"],
            ["HSET", "h", field, new], ["HDEL", "h", field], ["HINCRBY", "h", "n", power],
            ["SADD", "z", new], ["SREM", "z", old], ["SMOVE", "z", "other", old],
            ["ZADD", "o", str(number), old], ["ZREM", "o", old], ["ZPOPMIN", "o"],
            ["XADD", "x", f"{number}-1", "f", new], ["XDEL", "x", f"{old[1:]}-1"],
            ["DEL", rng.choice("slhzoxn")], ["RENAME", "l", "l2"], ["RENAME", "l2", "l"],
        ]
    )  # fmt: skip


def execute_commands(state: State, commands: list[list[str]]) -> list[Any]:
    context = Context(0, random.Random(0))
    return [
        to_resp2(
            Call(state, COMMANDS, context).run(tuple(argument.encode() for argument in arguments))
        )
        for arguments in commands
    ]


def read_replies_after(retained: list[list[str]], commands: list[list[str]]) -> str:
    """Return the replies to `READS`, as text, after executing `retained` and then `commands`."""
    state = State(sharded=True)
    execute_commands(state, [*retained, *commands])
    return repr(execute_commands(state, READS))


@pytest.mark.slow
@given(st.integers(0, 10**9), st.integers(0, 12), st.integers(1, 12))
@settings(max_examples=amount(60, 600), deadline=None)
def test_a_write_is_lost_if_its_effect_is_gone(seed: int, retained: int, lost: int) -> None:
    rng = random.Random(seed)
    commands = [command(rng, number) for number in range(1, retained + lost + 1)]
    before, after = commands[:retained], commands[retained:]
    changing = [
        i
        for i in range(lost)
        if read_replies_after(before, after[:i]) != read_replies_after(before, after[: i + 1])
    ]
    served = ServerWithClients(random.Random(1), clients=1, late=2)
    served.run(retained, lambda rng, i: before[i])
    old = served.saved()
    served.run(lost, lambda rng, i: after[i])
    served.now_ms += 3000
    changes = [(0, "s1", "n1"), (served.now_ms * MS, "s1", "n2")]
    served.roll_back(old, "n2")
    served.run(len(READS), lambda rng, i: READS[i])
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    explained = FailoverExplainer(RecordedCommands(), changes, ()).explain(operations, ())
    assert not explained.unexplained
    reported_indices = [operations.index(each.write) - retained for each in explained.lost]
    assert bool(reported_indices) == (
        read_replies_after(before, []) != read_replies_after(before, after)
    )
    for i in reported_indices:
        assert i in changing
        if not any(each[0] in REMOVING_COMMANDS for each in after[i + 1 :]):
            others = [after[each] for each in changing if each != i]
            assert read_replies_after(before, others) != read_replies_after(before, after), after[i]


@pytest.mark.slow
@given(st.integers(0, 10**9), st.integers(1, 5))
@settings(max_examples=40, deadline=None)
def test_a_lossless_failover_causes_no_false_positive(seed: int, clients: int) -> None:
    served = ServerWithClients(random.Random(seed), clients=clients, late=2)
    for node in ("n1", "n2", "n1"):
        served.now_ms += 3000
        served.roll_back(served.state, node)
        served.run(25, lambda rng, i: command(rng, i + 1))
    served.run(len(READS), lambda rng, i: READS[i])
    assert Analyzer(RecordedCommands()).of(served.recorded()).found.count == 0


@pytest.mark.parametrize(
    ("retained", "lost", "expected_indices"),
    [
        ([], [["SET", "a", "1", "PX", "1000"]], []),
        ([], [["SET", "a", "1", "PX", "9000"]], [0]),
        # the lost SET would have expired by now, but the value that it replaced has come back
        ([["SET", "a", "0"]], [["SET", "a", "1", "PX", "1000"]], [0]),
        ([], [["SET", "a", "1"], ["EXPIRE", "a", "1"]], []),
        # only the PERSIST counts as lost, because the SET may have survived and expired
        ([], [["SET", "a", "1", "PX", "1000"], ["PERSIST", "a"]], [1]),
    ],
)
def test_a_write_that_has_since_expired_is_not_lost(
    retained: list[list[str]], lost: list[list[str]], expected_indices: list[int]
) -> None:
    before = ServerWithClients(random.Random(1), clients=1)
    before.run(len(retained), lambda rng, i: retained[i])
    reported = lost_writes_across_terms((None, [*retained, *lost]), (before.state, [["GET", "a"]]))
    assert reported == sorted(lost[i] for i in expected_indices)


def lost_in_split_brain(*sent: tuple[int, str, str, Any]) -> list[tuple[int, int]]:
    """Find the lost writes among commands given as (time in ms, node, command, reply).

    n2 replaces n1 as the primary at 1 s.

    Returns:
        For each lost write, its send time and the send time of the operation that reveals the loss.
    """
    history = History()
    for process, (ms, node, command, reply) in enumerate(sent):
        arguments = command.split()
        f = "read" if arguments[0] in ("GET", "TYPE") else "write"
        invoked, done = ["g", [arguments, None, ms, None]], ["g", [arguments, reply, ms, ms + 1]]
        history.append(Op(len(history), ms * MS, "invoke", process, f, invoked))
        history.append(Op(len(history), (ms + 1) * MS, "ok", process, f, done, node=node))
    changes = Primaries(changes=[(0, "s1", "n1"), (1000 * MS, "s1", "n2")])
    history += events.operations(changes, None, len(history), 60_000 * MS)
    found = Analyzer(RecordedCommands()).of(Recorded(history)).found
    assert not found.wrong
    return sorted((each.write.value[2], each.shown.value[2]) for each in found.lost)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        # The new primary has an older value, which has expired too.
        ([(100, "n1", "SET a 0 PX 3000", "OK"), (2000, "n1", "SET a 1 PX 3000", "OK"),
          (9000, "n2", "GET a", None)], []),
        ([(100, "n1", "SET a 0 PX 3000", "OK"), (2000, "n1", "DEL a", 1),
          (9000, "n2", "GET a", None)], []),
        # The new primary was read before the stale primary acknowledged the write.
        ([(1500, "n2", "GET a", None), (2000, "n1", "SET a 1 PX 3000", "OK"),
          (9000, "n2", "GET a", None)], []),
        ([(1500, "n2", "SET a 0", "OK"), (2000, "n1", "SET a 1", "OK"),
          (8000, "n2", "TYPE a", "string"), (9000, "n2", "GET a", "0")], [(2000, 9000)]),
        # The first value had expired when the same value was written again.
        ([(2000, "n1", "SET a 1 PX 3000", "OK"), (8000, "n1", "SET a 1 PX 3000", "OK"),
          (9000, "n2", "GET a", None)], [(8000, 9000)]),
        ([(2000, "n1", "SET a 1 PX 3000", "OK"), (7000, "n1", "GET a", None),
          (8000, "n1", "SET a 1 PX 3000", "OK"), (9000, "n2", "GET a", None)], [(8000, 9000)]),
        # The write would have removed a key that is still there.
        ([(100, "n1", "SET a 0", "OK"), (2000, "n1", "PEXPIRE a 3000", 1),
          (7000, "n1", "GET a", None), (9000, "n2", "GET a", "0")], [(2000, 9000)]),
    ],
)  # fmt: skip
def test_a_write_is_lost_only_if_its_key_differs_at_a_later_read(sent: Any, expected: Any) -> None:
    other = [
        (1100, "n2", "GET b", None),
        (1200, "n1", "SET b 1", "OK"),
        (20_000, "n2", "GET b", None),
    ]
    found = lost_in_split_brain(*sorted([(0, "n1", "SET c 1", "OK"), *other, *sent]))
    assert found == [(1200, 20_000), *expected]
