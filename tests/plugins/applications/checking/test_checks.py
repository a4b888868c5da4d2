"""Tests the checkers that run on an application's recorded commands."""

import random
from itertools import accumulate
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.checkers.verdict import worst
from harness.errors import UsageError
from harness.history import events
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.workload import Application
from harness.redis.history.recorded_commands import RecordedCommand
from harness.spec import Spec
from harness.topology import Shard
from harness.workloads.base import WorkloadOptions
from tests.support.application.histories import (
    BEGAN_MS,
    MS,
    application,
    check_all_properties,
    command_history,
    unique,
)
from tests.support.exploration import amount
from tests.support.server_histories import ServerWithClients
from tests.support.verdicts import violation_ids

INCREMENT = ["EXEC", ["1"], [["INCR", "a"], ["GET", "a"]]]


@pytest.mark.parametrize(
    ("commands", "valid"),
    [
        ([(["SET", "a", "1"], "OK"), (["GET", "a"], "1")], True),
        ([(["SET", "a", "1"], "OK"), (["GET", "a"], None)], False),
        ([(["SET", "a", "1"], "OK"), (["GET", "a"], "2")], False),
        ([(["WATCH", "1", "a"], "OK"), (INCREMENT, [1, "1"]), (["GET", "a"], "1")], True),
        ([(["WATCH", "1", "a"], "OK"), (["SET", "a", "1"], "OK"), (INCREMENT, [2, "2"])], False),
        ([(["WATCH", "1", "a"], "OK"), (["SET", "a", "1"], "OK"), (INCREMENT, None)], True),
        ([(["SADD", "s", "a", "b"], 2), (["SPOP", "s"], "a"), (["SMEMBERS", "s"], ["b"])], True),
        ([(["SADD", "s", "a", "b"], 2), (["SPOP", "s"], "a"), (["SMEMBERS", "s"], ["a"])], False),
        ([(["XADD", "x", "*", "f", "v"], "5-1"), (["XLEN", "x"], 1)], True),
    ],
)
def test_replies_are_checked_including_watch_and_nondeterministic_commands(
    commands: list[Any], valid: bool
) -> None:
    recorded = command_history(*commands)
    verdicts = [claim.check(recorded) for claim in application().claims().values()]
    assert all(verdict.valid is not False for verdict in verdicts) is valid, verdicts


def test_the_application_workload_generates_no_operations() -> None:
    with pytest.raises(UsageError, match="pass --application"):
        application().generator()
    op = Op(0, 0, "invoke", 1, "exec", [0, [INCREMENT, None, 0, None]])
    assert list(application().keys_of(op)) == ["a"]


def test_a_key_changed_by_an_unknown_command_is_checked_from_its_next_read() -> None:
    model = RecordedCommands()
    state = model.step(
        model.init(), "other", RecordedCommand(("JSON.SET", "a", "$", "1"), ("a",), 0, 1), True
    )
    for arguments, reply, is_consistent in [
        (("GET", "a"), "7", True),
        (("GET", "a"), "7", True),
        (("GET", "a"), "8", False),
    ]:
        after = model.step(state, "read", RecordedCommand(arguments, reply, 0, 1), True)
        assert isinstance(after, tuple) is is_consistent
        state = after


# --- histories of several clients


CLIENTS = st.fixed_dictionaries(
    {
        "clients": st.integers(1, 6),
        "keys": st.integers(1, 3),
        "unheard": st.sampled_from([0.0, 0.03]),
        "expiring": st.sampled_from([0.0, 0.4]),
        "transactions": st.sampled_from([0.0, 0.2]),
        "late": st.integers(1, 4),
    }
)


@pytest.mark.slow
@given(st.integers(0, 10**9), CLIENTS)
@settings(max_examples=amount(20, 200), deadline=None)
def test_a_correct_server_causes_no_false_positive(seed: int, options: dict[str, Any]) -> None:
    served = ServerWithClients(random.Random(seed), **options)
    served.run(120)
    assert all(verdict.valid is not False for verdict in check_all_properties(served).values())


def wrong_reply(reply: Any) -> Any:
    """Return an incorrect reply of the same type as the given reply."""
    if isinstance(reply, int):
        return reply + 1
    if isinstance(reply, tuple):
        return (*reply[:-1], "lie") if reply else ("lie",)
    return "lie"


@pytest.mark.slow
@given(st.integers(0, 10**9))
@settings(max_examples=amount(12, 100), deadline=None)
def test_an_incorrect_reply_is_detected(seed: int) -> None:
    """XADD and WATCH are not corrupted: XADD chooses its ID, and WATCH returns no data."""
    rng = random.Random(seed)
    corrupted: list[Any] = []

    def corrupt_one_reply(arguments: list[Any], reply: Any) -> Any:
        if corrupted or arguments[0] in ("WATCH", "EXEC", "XADD") or rng.random() > 0.02:
            return reply
        corrupted.append(arguments)
        return wrong_reply(reply)

    served = ServerWithClients(rng, clients=3, lie=corrupt_one_reply, transactions=0.0)
    served.run(150)
    valid = worst(verdict.valid for verdict in check_all_properties(served).values())
    assert valid is not True or not corrupted


@pytest.mark.slow
@given(st.integers(0, 10**9), st.integers(1, 12))
@settings(max_examples=25, deadline=None)
def test_exactly_the_writes_lost_in_a_failover_are_reported(seed: int, count: int) -> None:
    served = ServerWithClients(random.Random(seed), clients=3, late=2)
    saved = {}

    def save_state_at_cutoff(executed: int) -> None:
        if executed == 40:
            saved[len(served.history)] = served.saved()

    served.run(40 + count, unique, save_state_at_cutoff)
    ((known, before),) = saved.items()
    lost = [op.value[1][0] for op in served.history[known:] if op.type == "ok"]
    served.roll_back(before, "n2")
    keys = sorted({op.value[1][0][1] for op in served.history})
    reads = {"l": ["LRANGE", "l", "0", "-1"], "z": ["SMEMBERS", "z"], "h": ["HGETALL", "h"]}
    served.run(len(keys), lambda rng, i: reads.get(keys[i], ["GET", keys[i]]))
    recorded = served.recorded()
    found = Analyzer(RecordedCommands.of("redis 7.0.15")).of(recorded).found
    assert sorted(each.write.pair.value[1][0] for each in found.lost) == sorted(lost)
    assert not found.wrong
    verdict = application().claims()["kept-writes"].check(recorded)
    assert verdict.valid is False
    assert violation_ids(verdict) == {"application-write-lost"}
    assert ", but its effect was missing at " in verdict.why
    assert " was acknowledged by n1 at " in verdict.why
    reported = accumulate(verdict.evidence["lost_writes"])
    assert sorted(recorded.by_index[i].value[1][0] for i in reported) == sorted(lost)


def test_interrupted_connections_and_retried_commands_are_reported() -> None:
    push = [["RPUSH", "q", "order:1"], None, BEGAN_MS, None]
    done = [*push[:1], 1, BEGAN_MS, BEGAN_MS + 1]
    history = History(
        [
            Op(0, 0, "invoke", 1, "write", ["q", push]),
            Op(1, 2000 * MS, "info", 1, "write", ["q", push]),
            Op(2, 2100 * MS, "invoke", 2, "write", ["q", push]),
            Op(3, 2900 * MS, "ok", 2, "write", ["q", done]),
        ]
    )
    verdicts = {
        name: claim.check(Recorded(history)) for name, claim in application().claims().items()
    }
    interrupted, retried = verdicts["interrupted"], verdicts["sent-again"]
    assert "(longest on connection 2," in interrupted.why
    assert interrupted.evidence["interruptions"][1]["waited_s"] == 0.8
    assert (
        "1 connection ended after a failed or unanswered write, and other connections"
        in interrupted.why
    )
    assert "connection 2 sent the same command at 2.100 s" in retried.why
    assert not interrupted.judged
    assert not retried.judged


def test_a_connection_that_hangs_while_others_get_replies_is_reported() -> None:
    ops = [Op(0, 0, "invoke", 1, "write", ["q", [["INCR", "a"], None, BEGAN_MS, None]])]
    for i in range(1, 5):
        value = ["q", [["INCR", "a"], i, BEGAN_MS, BEGAN_MS + 1]]
        ops += [Op(0, i * 1000 * MS, "invoke", 2, "write", value)]
        ops += [Op(0, i * 1000 * MS + 1, "ok", 2, "write", value)]
    ops.append(Op(0, 9000 * MS, "info", 1, "write", ops[0].value))
    for i, op in enumerate(ops):
        op.index = i
    verdict = application().claims()["interrupted"].check(Recorded(History(ops)))
    assert (
        verdict.why
        == "1 connection hung while others received replies (connection 1 waited 9.000 s)"
    )


def test_unchecked_replies_are_listed() -> None:
    recorded = command_history((["SET", "a", "1"], "OK"), (["GET", "a"], "1"))
    seen = TrafficSeen(asked={"PING": 7, "SCAN": 3, "DBSIZE": 2})
    for op in events.operations(seen, None, len(recorded.history), MS * 9):
        recorded.history.append(op)
    verdict = application().claims()["linearizable"].check(recorded)
    assert verdict.valid is True
    assert verdict.why.endswith("; replies to DBSIZE (2), SCAN (3) were not checked")


def test_an_incorrect_reply_is_not_blamed_on_a_lost_flush() -> None:
    """The keys of an external server may have held any value before the flush.

    But no such value explains why INCR replies 1 and then 3.
    """
    recorded = command_history((["FLUSHALL"], "OK"), (["INCR", "a"], 1), (["INCR", "a"], 3))
    for op in events.operations(TrafficSeen(), None, len(recorded.history), MS * 9):
        recorded.history.append(op)
    claims = application().claims()
    assert claims["kept-writes"].check(recorded).valid is not False
    assert claims["linearizable"].check(recorded).valid is False


def test_a_flush_without_effect_is_detected_by_the_next_read() -> None:
    """FLUSHDB names no key, but the linearizability search must include it for each key."""
    verdicts = application().claims()
    recorded = command_history((["SET", "a", "1"], "OK"), (["FLUSHDB"], "OK"), (["GET", "a"], "1"))
    assert worst(claim.check(recorded).valid for claim in verdicts.values()) is False


def test_each_database_has_its_own_keyspace() -> None:
    """Flushing one database must not affect the others, even if their keys have the same names."""
    commands = [
        ("a", ["SET", "a", "v"], "OK"),
        ("1", ["SET", "1", "v"], "OK"),
        ([1, "a"], ["SET", "a", "1"], "OK"),
        ([1, "b"], ["SET", "b", "1"], "OK"),
        ([1, "a"], ["FLUSHDB", "#1"], "OK"),
        ([1, "b"], ["FLUSHDB", "#1"], "OK"),
        ("a", ["GET", "a"], "v"),
        ([1, "a"], ["GET", "a"], None),
    ]
    recorded = command_history(*((arguments, reply) for _, arguments, reply in commands))
    for i, op in enumerate(recorded.history):
        op.value[0] = commands[i // 2][0]
    found = by_database(recorded.pairs, RecordedCommands())
    keys = {
        database: {k for op in operations for k in op.keys}
        for database, operations in found.items()
    }
    assert keys == {"0": {b"a", b"1"}, "1": {b"a", b"b"}}
    assert Analyzer(RecordedCommands()).of(recorded).found.count == 0


@pytest.mark.parametrize(
    ("between", "lost"),
    [
        (["DEL", "a"], [["SET", "a", "3"]]),
        (["FLUSHDB"], [["SET", "a", "3"]]),
        (["SET", "a", "2"], []),
    ],
)
def test_without_a_failover_one_missing_write_is_lost_and_several_are_a_wrong_reply(
    between: list[str], lost: list[list[str]]
) -> None:
    reply = 1 if between[0] == "DEL" else "OK"
    recorded = command_history(
        (["SET", "a", "1"], "OK"), (between, reply), (["SET", "a", "3"], "OK"), (["GET", "a"], None)
    )
    found = Analyzer(RecordedCommands()).of(recorded).found
    assert [[*each.write.value.args] for each in found.lost] == lost
    assert [op.value.args for op in found.wrong] == ([] if lost else [("GET", "a")])


def test_concurrent_pushes_are_ordered_by_their_replies_without_search() -> None:
    """Fifty pushes are in flight at once, so trying every order would be infeasible."""
    ops, rng = [], random.Random(1)
    for begin in range(0, 400, 50):
        order = rng.sample(range(50), 50)
        for i in range(50):
            value = [0, [["RPUSH", "q", str(begin + i)], None, BEGAN_MS, None]]
            ops.append(("invoke", i, value))
        for i in order:
            reply = begin + order[::-1].index(i) + 1
            value = [0, [["RPUSH", "q", str(begin + i)], reply, BEGAN_MS, BEGAN_MS + 1]]
            ops.append(("ok", i, value))
    history = History(
        Op(n, n * MS, kind, process, "write", value) for n, (kind, process, value) in enumerate(ops)
    )
    analyzer = Analyzer(RecordedCommands()).of(Recorded(history))
    assert (analyzer.found.count, analyzer.found.searched) == (0, 0)


@pytest.mark.parametrize(("server", "valid"), [("redis 7.0.15", False), ("redis 7.4.0", True)])
def test_fields_of_a_preexisting_hash_may_expire_since_redis_7_4(server: str, valid: bool) -> None:
    read = ["HGETALL", "h"]
    recorded = command_history((read, ["a", "1", "b", "2"]), (read, ["a", "1"]), f="read")
    for op in events.operations(TrafficSeen(), None, len(recorded.history), MS * 9):
        recorded.history.append(op)
    claims = Application(WorkloadOptions(nodes=("n1",), concurrency=1, server=server)).claims()
    assert (claims["linearizable"].check(recorded).valid is not False) is valid


@pytest.mark.parametrize(
    ("seen", "empty", "environment", "valid"),
    [
        (2, True, "local", True),
        (3, True, "local", False),
        (3, False, "local", True),
        (3, True, "external", True),
    ],
)
def test_wait_cannot_report_more_replicas_than_exist(seen, empty, environment, valid):
    recorded = command_history(
        (["SET", "a", "1"], "OK"), (["WAIT", "3", "9"], seen), (["GET", "a"], "1")
    )
    for op in recorded.history[1::2]:
        op.node = "n1"
    ops = events.operations(TrafficSeen(empty=empty), None, len(recorded.history), MS * 9)
    shards = [Shard(nodes=["n1", "n2", "n3"], primary="n1")]
    record: Any = SimpleNamespace(
        asked=None, found=SimpleNamespace(shards=shards), target=SimpleNamespace(clock_error_ms=10)
    )
    record.spec = Spec()
    record.environment = SimpleNamespace(environment=environment, binaries=None, zones=None)
    with_topology = Recorded(History([*recorded.history, *ops]), record=record)
    assert (application().claims()["linearizable"].check(with_topology).valid is not False) is valid


@pytest.mark.parametrize(
    ("arguments", "reply", "known"),
    [
        (["SET", "k", "1", "NX", "PX", "60000"], "OK", True),
        (["SETNX", "k", "1"], 1, True),
        (["SET", "k", "1", "NX"], None, False),
        (["SETNX", "k", "1"], 0, False),
        (["SET", "k", "1", "XX"], "OK", False),
    ],
)
def test_a_successful_set_nx_determines_the_value_of_an_unknown_key(
    arguments: list[str], reply: Any, known: bool
) -> None:
    """The model does not support JSON.SET, so the key's value is unknown after that command."""
    recorded = command_history(
        (["JSON.SET", "k", "$", "1"], ["k"]), (arguments, reply), (["GET", "k"], "2")
    )
    for op in recorded.history[:2]:
        op.f = "other"
    verdicts = [claim.check(recorded).valid for claim in application().claims().values()]
    assert (worst(verdicts) is False) is known


def counted(rng: random.Random, number: int) -> list[Any]:
    """Return a command on one of a few keys, or a DBSIZE that counts those keys."""
    key = f"k{rng.randrange(6)}"
    return rng.choice(
        [
            ["SET", key, "1"],
            ["DEL", key],
            ["GET", key],
            ["RPUSH", "l", "1"],
            ["LPOP", "l"],
            ["DBSIZE"],
        ]
    )


@pytest.mark.slow
@given(st.integers(0, 10**9), st.integers(1, 5), st.sampled_from([0.0, 0.02]))
@settings(max_examples=40, deadline=None)
def test_a_correct_key_count_causes_no_false_positive(
    seed: int, clients: int, no_reply_fraction: float
) -> None:
    served = ServerWithClients(random.Random(seed), clients=clients, unheard=no_reply_fraction)
    served.run(150, counted)
    assert Analyzer(RecordedCommands()).of(served.recorded()).found.count == 0


def test_a_wrong_count_is_found_when_writes_no_longer_overlap() -> None:
    served = ServerWithClients(random.Random(1), clients=5)
    served.run(200, counted)
    served.now_ms += 10
    served.roll_back(served.state, "n1")
    served._next_send_ms = {1: served.now_ms}
    served.run(7, lambda rng, i: ["GET", f"k{i}"] if i < 6 else ["LLEN", "l"])
    served.lie = lambda arguments, reply: reply + 1
    served.run(1, lambda rng, i: ["DBSIZE"])
    found = Analyzer(RecordedCommands()).of(served.recorded()).found
    assert [op.value[0] for op in found.wrong] == [("DBSIZE",)]
