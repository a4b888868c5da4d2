"""Tests which writes a failover is reported to have lost.

Every lost write that changed data counts, unless it is superseded: it expired, a surviving write
replaced it, or the lost writes cancel out, before any reply contradicted it.
"""

import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.history import events
from harness.history.event_types.epochs import Epoch
from harness.history.events import Primaries
from harness.history.operations import History, Op, Position
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.resp import to_resp2
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from tests.support.application.primary_terms import ReplicatedServer, analyze_failover, commands_of
from tests.support.application.probed_tape import WITH_AND_WITHOUT_POSITIONS
from tests.support.exploration import amount

pytestmark = WITH_AND_WITHOUT_POSITIONS

MS = 10**6
READS = [
    ["GET", "s"],
    ["LRANGE", "l", "0", "-1"],
    ["HGETALL", "h"],
    ["SMEMBERS", "z"],
    ["ZRANGE", "o", "0", "-1", "WITHSCORES"],
    ["XRANGE", "x", "-", "+"],
    ["GET", "n"],
    ["LRANGE", "l2", "0", "-1"],
    ["SMEMBERS", "other"],
]


def command(rng: random.Random, number: int) -> list[str]:
    """Return a random write that adds a new element, or removes or replaces a recent one."""
    new, old = f"e{number}", f"e{rng.randrange(max(1, number - 8), number + 1)}"
    field, index = f"f{rng.randrange(2)}", str(rng.randrange(-1, 2))
    # distinct powers of two, so that a counter's value shows which increments were applied
    power = str(2**number)
    return rng.choice(
        [
            ["SET", "s", new],
            ["APPEND", "s", new],
            ["GETDEL", "s"],
            ["SETRANGE", "s", "1", new],
            ["INCRBY", "n", power],
            ["DECRBY", "n", power],
            ["RPUSH", "l", new],
            ["LPUSH", "l", new],
            ["LPOP", "l"],
            ["RPOP", "l"],
            ["LTRIM", "l", index, "-1"],
            ["LREM", "l", "0", old],
            ["LINSERT", "l", "AFTER", old, new],
            ["LMOVE", "l", "l", "LEFT", "RIGHT"],
            ["HSET", "h", field, new],
            ["HDEL", "h", field],
            ["HINCRBY", "h", "n", power],
            ["SADD", "z", new],
            ["SREM", "z", old],
            ["SMOVE", "z", "other", old],
            ["ZADD", "o", str(number), old],
            ["ZREM", "o", old],
            ["ZPOPMIN", "o"],
            ["XADD", "x", f"{number}-1", "f", new],
            ["XDEL", "x", f"{old[1:]}-1"],
            ["DEL", rng.choice("slhzoxn")],
            ["RENAME", "l", "l2"],
            ["RENAME", "l2", "l"],
        ]
    )


def execute_commands(state: State, commands: list[list[str]]) -> list[Any]:
    context = Context(0, random.Random(0))
    return [
        to_resp2(
            Call(state, COMMANDS, context).run(tuple(argument.encode() for argument in arguments))
        )
        for arguments in commands
    ]


def values_after(commands: list[list[str]]) -> dict[str, str]:
    """Return each key's reply to `READS`, as text, after some commands."""
    state = State(sharded=True)
    execute_commands(state, commands)
    replies = execute_commands(state, READS)
    return {read[1]: repr(reply) for read, reply in zip(READS, replies, strict=True)}


def changed_keys(commands: list[list[str]], further: list[list[str]]) -> set[str]:
    old, new = values_after(commands), values_after([*commands, *further])
    return {key for key in old if old[key] != new[key]}


@pytest.mark.slow
@given(seed=st.integers(0, 10**9), retained=st.integers(0, 12), lost=st.integers(1, 12))
@settings(max_examples=amount(60, 600), deadline=None)
def test_a_write_is_lost_if_its_effect_is_gone(
    measured: bool, seed: int, retained: int, lost: int
) -> None:
    """Without positions, the earlier lost writes on a key may be undetermined."""
    rng = random.Random(seed)
    commands = [command(rng, number) for number in range(1, retained + lost + 1)]
    before, after = commands[:retained], commands[retained:]
    account = analyze_failover(before, after, READS, measured=measured).account
    # The commands are sequential, so each has two consecutive entries in the history.
    reported = {write.call // 2 for write in account.writes("lost")}
    assert all(i >= retained for i in reported)
    differing = changed_keys(before, after)
    # `READS` do not show the last id of a stream, which a lost XADD changes even if XDEL follows.
    if differing or not any(each[0] == "XADD" for each in after):
        assert bool(reported) == bool(differing)
    for i in range(retained, len(commands)):
        changed = changed_keys(commands[:i], [commands[i]])
        if measured and changed & differing:
            assert i in reported, commands[i]
        # These commands may rewrite a key with the same contents.
        if not changed and commands[i][0] not in ("LMOVE", "LTRIM", "DEL"):
            assert i not in reported, commands[i]


@pytest.mark.slow
@given(seed=st.integers(0, 10**9), clients=st.integers(1, 5))
@settings(max_examples=40, deadline=None)
def test_a_lossless_failover_causes_no_false_positive(
    measured: bool, seed: int, clients: int
) -> None:
    served = ReplicatedServer(seed, measured=measured, clients=clients)
    for node in ("n2", "n1", "n2"):
        served.run(25, lambda rng, i: command(rng, i + 1))
        served.pause(3000)
        served.promote(node)
    served.send(READS)
    analysis = served.analysis()
    assert analysis.found.count == 0
    assert not (measured and analysis.account.writes("lost", "superseded", "undetermined"))


@pytest.mark.parametrize(
    ("retained", "lost", "with_positions", "without_positions"),
    [
        ([], [["SET", "a", "1", "PX", "1000"]], [], []),
        ([], [["SET", "a", "1", "PX", "9000"]], [0], [0]),
        # the lost SET would have expired by now, but the value that it replaced has come back
        ([["SET", "a", "0"]], [["SET", "a", "1", "PX", "1000"]], [0], [0]),
        ([], [["SET", "a", "1"], ["EXPIRE", "a", "1"]], [], []),
        # judging by the replies alone, the SET may have survived and expired
        ([], [["SET", "a", "1", "PX", "1000"], ["PERSIST", "a"]], [0, 1], [1]),
    ],
)
def test_a_write_that_has_since_expired_is_superseded(
    retained: list[list[str]],
    lost: list[list[str]],
    with_positions: list[int],
    without_positions: list[int],
    measured: bool,
) -> None:
    account = analyze_failover(retained, lost, [["GET", "a"]], measured=measured).account
    expected = with_positions if measured else without_positions
    assert commands_of(account.writes("lost")) == [lost[i] for i in expected]
    if measured:
        assert commands_of(account.harmless_losses()) == ([] if expected else lost)


def lost_in_split_brain(*sent: tuple[int, str, str, Any], measured: bool) -> list[tuple[int, int]]:
    """Find the lost writes among commands given as (time in ms, node, command, reply).

    n2 replaces n1 as the primary at 1 s.

    Returns:
        For each lost write, its send time and the send time of the operation that reveals the loss.
    """
    history, fork = History(), sum(ms < 1000 for ms, *_ in sent)
    for process, (ms, node, command, reply) in enumerate(sent):
        arguments = command.split()
        f = "read" if arguments[0] in ("GET", "TYPE") else "write"
        invoked, done = ["g", [arguments, None, ms, None]], ["g", [arguments, reply, ms, ms + 1]]
        history.append(Op(len(history), ms * MS, "invoke", process, f, invoked))
        history.append(Op(len(history), (ms + 1) * MS, "ok", process, f, done, node=node))
        if measured and f == "write":
            history[-1].position = Position(int(node == "n2"), process, process + 1)
    epochs = [
        Epoch(node="n1", shard="s1", history="a", since=0, until=9000 * MS),
        Epoch(
            node="n2",
            shard="s1",
            history="b",
            since=1000 * MS,
            until=60_000 * MS,
            parent="a",
            fork=fork,
            is_final=True,
        ),
    ]
    seen = TrafficSeen(empty=True, epochs=epochs if measured else None)
    history += events.operations(seen, None, len(history), 60_000 * MS)
    changes = Primaries(changes=[(0, "s1", "n1"), (1000 * MS, "s1", "n2")])
    history += events.operations(changes, None, len(history), 60_000 * MS)
    found = Analyzer(RecordedCommands()).of(Recorded(history)).found
    assert not found.wrong
    return sorted((each.write.value[2], each.shown.value[2]) for each in found.lost)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        # The new primary has an older value, which has expired too.
        (
            [
                (100, "n1", "SET a 0 PX 3000", "OK"),
                (2000, "n1", "SET a 1 PX 3000", "OK"),
                (9000, "n2", "GET a", None),
            ],
            [],
        ),
        (
            [
                (100, "n1", "SET a 0 PX 3000", "OK"),
                (2000, "n1", "DEL a", 1),
                (9000, "n2", "GET a", None),
            ],
            [],
        ),
        # The new primary was read before the stale primary acknowledged the write.
        (
            [
                (1500, "n2", "GET a", None),
                (2000, "n1", "SET a 1 PX 3000", "OK"),
                (9000, "n2", "GET a", None),
            ],
            [],
        ),
        (
            [
                (1500, "n2", "SET a 0", "OK"),
                (2000, "n1", "SET a 1", "OK"),
                (8000, "n2", "TYPE a", "string"),
                (9000, "n2", "GET a", "0"),
            ],
            [(2000, 9000)],
        ),
        # The first value had expired when the same value was written again.
        (
            [
                (2000, "n1", "SET a 1 PX 3000", "OK"),
                (8000, "n1", "SET a 1 PX 3000", "OK"),
                (9000, "n2", "GET a", None),
            ],
            [(8000, 9000)],
        ),
        (
            [
                (2000, "n1", "SET a 1 PX 3000", "OK"),
                (7000, "n1", "GET a", None),
                (8000, "n1", "SET a 1 PX 3000", "OK"),
                (9000, "n2", "GET a", None),
            ],
            [(8000, 9000)],
        ),
        # The write would have removed a key that is still there.
        (
            [
                (100, "n1", "SET a 0", "OK"),
                (2000, "n1", "PEXPIRE a 3000", 1),
                (7000, "n1", "GET a", None),
                (9000, "n2", "GET a", "0"),
            ],
            [(2000, 9000)],
        ),
    ],
)
def test_a_write_is_lost_only_if_its_key_differs_at_a_later_read(
    sent: Any, expected: Any, measured: bool
) -> None:
    other = [
        (1100, "n2", "GET b", None),
        (1200, "n1", "SET b 1", "OK"),
        (20_000, "n2", "GET b", None),
    ]
    found = lost_in_split_brain(
        *sorted([(0, "n1", "SET c 1", "OK"), *other, *sent]), measured=measured
    )
    assert found == [(1200, 20_000), *expected]
