"""Tests how the writes that failovers lost are identified.

A failover loses a suffix of the old primary's writes, so one cutoff time must explain all keys. A
term is the period in which one node is the primary.
"""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from harness.history import events
from harness.history.events import FaultBegan, Primaries
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.application.checking.checks import Analyzer
from harness.redis.application.checking.failovers import FailoverExplainer, terms_of
from harness.redis.application.checking.operations import by_database
from targets.engine.models.recorded import RecordedCommands
from targets.engine.state import State
from tests.support.application.histories import command_history, unique
from tests.support.application.primary_terms import MS, lost_writes_across_terms
from tests.support.exploration import amount
from tests.support.server_histories import ServerWithClients


def push_or_pop(rng: random.Random, number: int) -> list[Any]:
    """Return a queue or counter command, whose reply reveals much of the previous state."""
    return rng.choice([["LPUSH", "q", f"job{number}-{rng.random()}"], ["RPOP", "q"], ["INCR", "n"]])


def failed_over(served: ServerWithClients, generate_command: Any, lost: int) -> list[Any]:
    """Execute commands, then fail over to a node that lacks the last `lost` of them.

    Return the time and the arguments of each lost command whose reply was not nil.
    """
    saved = {}

    def save_state_at_cutoff(executed: int) -> None:
        if executed == 40:
            saved[len(served.history)] = served.saved()

    served.run(40 + lost, generate_command, save_state_at_cutoff)
    ((known, before),) = saved.items()
    done = [op for op in served.history[known:] if op.type == "ok" and op.value[1][1] is not None]
    served.roll_back(before, "n2" if served.node == "n1" else "n1")
    return [(op.time, op.value[1][0]) for op in done]


def with_primaries(
    served: ServerWithClients, changes: list[tuple[int, str, str | None]]
) -> Recorded:
    """Return the server's history, with an event that records the changes of primary."""
    recorded = served.recorded()
    last = recorded.history[-1]
    for op in events.operations(Primaries(changes=changes), None, last.index + 1, last.time + 1):
        recorded.history.append(op)
    return Recorded(recorded.history)


@pytest.mark.slow
@given(st.integers(0, 10**9), st.lists(st.integers(0, 12), min_size=1, max_size=4))
# an earlier, short linearizability search moves the queue's operations behind later ones
@example(10839072, [7])
@example(7, [2, 6, 10])  # a retained write is replayed after a lost write to another key
@example(239, [3])  # only the new primary shows the order of two pushes
@example(40, [9, 8, 0, 3])  # the first lost pop is replayed before a retained pop
@settings(max_examples=amount(12, 100), deadline=None)
def test_only_lost_writes_are_reported_across_several_failovers(
    seed: int, counts: list[int]
) -> None:
    """Two nodes alternate as primary, and a shared queue makes their writes interdependent."""
    served = ServerWithClients(random.Random(seed), clients=3, late=2)
    changes: list[tuple[int, str, str | None]] = [(0, "s1", "n1")]
    lost = []
    for count in counts:
        lost += failed_over(served, push_or_pop, count)
        changes.append((served.now_ms * MS, "s1", served.node))
        served.now_ms += 3000
        served.roll_back(served.state, served.node)
    reads = [["LRANGE", "q", "0", "-1"], ["GET", "n"]]
    served.run(2, lambda rng, i: reads[i])
    found = Analyzer(RecordedCommands()).of(with_primaries(served, changes)).found
    reported = [
        (each.write.pair.done.time, list(each.write.pair.value[1][0])) for each in found.lost
    ]
    assert not found.wrong
    assert not found.undecided
    assert all(each in lost for each in reported)


@pytest.mark.slow
def test_thousands_of_lost_keys_do_not_need_one_search_each() -> None:
    served = ServerWithClients(random.Random(1), clients=3, late=2)
    lost = failed_over(served, unique, 2000)
    keys = sorted({op.value[1][0][1] for op in served.history} - {"l", "z", "h"})
    served.run(len(keys), lambda rng, i: ["GET", keys[i]])
    found = Analyzer(RecordedCommands()).of(served.recorded()).found
    assert len(found.lost) == sum(arguments[0] == "SET" for _, arguments in lost)
    assert found.searched < 1000


def test_a_repromoted_node_starts_its_new_term_at_its_first_reply_after_a_gap() -> None:
    """The harness sees a node's promotion only some time after its first replies as primary."""
    served = ServerWithClients(random.Random(1), clients=1)
    served.run(3)
    served.roll_back(served.state, "n2")
    served.run(3)
    served.now_ms = 5000
    served.roll_back(served.state, "n1")
    served.run(3)
    # this later, longer pause in replies must not be taken as the node's promotion
    served.now_ms = 60_000
    served.roll_back(served.state, "n1")
    served.run(1)
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    changes = [(0, "s1", "n1"), (40 * MS, "s1", "n2"), (5010 * MS, "s1", "n1")]
    (terms,) = terms_of(operations, changes)
    assert [len(term.operations) for term in terms] == [3, 3, 4]
    assert [term.until for term in terms[:2]] == [40 * MS, 5010 * MS]


@pytest.mark.parametrize(("read", "in_flight", "valid"), [("1", False, False), ("2", False, True),
                                                       ("1", True, True)])  # fmt: skip
def test_an_old_value_from_a_replaced_primary_is_a_stale_read(
    read: str, in_flight: bool, valid: bool
) -> None:
    """The old value is correct if the newer write was still in flight."""
    commands = [
        ("n1", 0, 1, "write", ["SET", "k", "1"], "OK"),
        ("n2", 10, 25 if in_flight else 11, "write", ["SET", "k", "2"], "OK"),
        ("n1", 20, 21, "read", ["GET", "k"], read),
        ("n2", 30, 31, "read", ["GET", "k"], "2"),
    ]
    ops = []
    for process, (node, called, returned, f, arguments, reply) in enumerate(commands):
        ops.append(Op(0, called * MS, "invoke", process, f, ["k", [arguments, None, called, None]]))
        done = ["k", [arguments, reply, called, returned]]
        ops.append(Op(0, returned * MS, "ok", process, f, done, node=node))
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    found = Analyzer(RecordedCommands()).of(Recorded(History(ops))).found
    assert (found.count == 0) is valid
    assert len(found.stale) == (not valid)


@pytest.mark.slow
@pytest.mark.parametrize("primaries", [["n1"], ["n2", "n1"]])
def test_a_primary_that_restarts_empty_loses_all_writes(primaries: list[str]) -> None:
    """The loss includes the writes that the node had replicated from the previous primary."""
    served = ServerWithClients(random.Random(1), clients=2, late=2)
    changes: list[tuple[int, str, str | None]] = []
    for node in primaries:
        served.now_ms += 3000
        changes.append((served.now_ms * MS, "s1", node))
        served.roll_back(served.state, node)
        served.run(150, unique)
    written = [op for op in served.history if op.type == "ok"]
    served.now_ms += 3000
    changes.append((served.now_ms * MS, "s1", "n1"))
    served.roll_back(State(sharded=True), "n1")
    served.run(
        3, lambda rng, i: [["SET", "new", "1"], ["LRANGE", "l", "0", "-1"], ["GET", "e1"]][i]
    )
    keys = sorted({op.value[1][0][1] for op in written if op.value[1][0][0] == "SET"})
    served.run(len(keys), lambda rng, i: ["GET", keys[i]])
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    explained = FailoverExplainer(RecordedCommands(), changes, ()).explain(operations, ())
    observable = [op for op in written if op.value[1][0][0] in ("SET", "RPUSH")]
    assert len(explained.lost) == len(observable)
    assert not explained.unexplained


def test_an_indeterminate_write_to_a_former_primary_may_be_read_later() -> None:
    commands = [
        ("n1", 0, 1, ["SET", "k", "0"], "OK"),
        ("n1", 2, None, ["SET", "k", "a"], None),
        ("n2", 10, 11, ["SET", "other", "b"], "OK"),
        ("n2", 12, 13, ["GET", "k"], "a"),
    ]
    ops = []
    for process, (node, called, returned, arguments, reply) in enumerate(commands):
        f = "read" if arguments[0] == "GET" else "write"
        invoked = ["k", [arguments, None, called, None]]
        ops.append(Op(0, called * MS, "invoke", process, f, invoked))
        if returned is None:
            ops.append(Op(0, 5 * MS, "info", process, f, invoked, node=node))
        else:
            done = ["k", [arguments, reply, called, returned]]
            ops.append(Op(0, returned * MS, "ok", process, f, done, node=node))
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    (operations,) = by_database(Recorded(History(ops)).pairs, RecordedCommands()).values()
    changes = [(0, "s1", "n1"), (9 * MS, "s1", "n2")]
    explained = FailoverExplainer(RecordedCommands(), changes, ()).explain(operations, ())
    assert not explained.unexplained
    assert not explained.lost


def test_the_latest_cutoff_that_explains_all_keys_is_chosen() -> None:
    """The cutoff is the time after which the old primary's writes are lost.

    The fault's time is tried first as the cutoff. It explains the reply for the new key b, but not
    the reply for key a.
    """
    history = History()
    for ms, node, arguments, reply in [
        (900, "n1", ["INCR", "a"], 1), (1000, "", [], None), (1100, "n1", ["INCR", "a"], 2),
        (1200, "n1", ["INCR", "a"], 3), (1300, "n1", ["INCR", "a"], 4),
        (1400, "n1", ["INCR", "b"], 1), (2100, "n2", ["INCR", "b"], 1),
        (2200, "n2", ["GET", "a"], "3"),
    ]:  # fmt: skip
        if not node:
            began = FaultBegan(fault="kill")
            history += events.operations(began, None, len(history), ms * MS)
            continue
        f, key = "read" if arguments[0] == "GET" else "write", arguments[1]
        invoked, completed = [arguments, None, ms, None], [arguments, reply, ms, ms + 1]
        history.append(Op(len(history), ms * MS, "invoke", 1, f, [key, invoked]))
        history.append(Op(len(history), (ms + 1) * MS, "ok", 1, f, [key, completed], node=node))
    changes = Primaries(changes=[(0, "s1", "n1"), (2000 * MS, "s1", "n2")])
    history += events.operations(changes, None, len(history), 3000 * MS)
    found = Analyzer(RecordedCommands()).of(Recorded(history)).found
    assert sorted((each.write.value[0], each.write.value[1]) for each in found.lost) == [
        (("INCR", "a"), 4), (("INCR", "b"), 1)
    ]  # fmt: skip
    assert not found.wrong


def test_a_later_gap_in_replies_does_not_start_a_term() -> None:
    served = ServerWithClients(random.Random(1), clients=1)
    for now_ms, node in ((0, "n1"), (3000, "n2"), (4500, "n1"), (9000, "n1")):
        served.now_ms = max(served.now_ms, now_ms)
        served.roll_back(served.state, node)
        served.run(3)
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    changes = [(0, "s1", "n1"), (3000 * MS, "s1", "n2"), (4200 * MS, "s1", "n1")]
    ((first, second, third),) = terms_of(operations, changes)
    assert [len(term.operations) for term in (first, second, third)] == [3, 3, 6]


def test_an_empty_primary_loses_the_writes_of_both_previous_terms() -> None:
    """Losing the last writes of one primary cannot explain an empty third primary.

    The second primary had all writes of the first, so the writes of both are lost.
    """
    served = ServerWithClients(random.Random(1), clients=1, late=2)
    changes: list[tuple[int, str, str | None]] = []
    for node in ("n1", "n2"):
        served.now_ms += 3000
        changes.append((served.now_ms * MS, "s1", node))
        served.roll_back(served.state, node)
        served.run(3, lambda rng, i: ["INCR", "a"])
    served.now_ms += 3000
    changes.append((served.now_ms * MS, "s1", "n2"))
    served.roll_back(State(sharded=True), "n2")
    served.run(1, lambda rng, i: ["GET", "a"])
    (operations,) = by_database(served.recorded().pairs, RecordedCommands()).values()
    explained = FailoverExplainer(RecordedCommands(), changes, ()).explain(operations, ())
    assert len(explained.lost) == 6
    assert not explained.unexplained


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ([["SET", "a", "1"], ["DEL", "a"]], []),
        ([["SET", "a", "1"], ["SET", "b", "1"]], [["FLUSHDB"]]),
        ([["SET", "a", "1"], ["FLUSHDB"], ["SET", "c", "2"]], []),
        ([["RPUSH", "a", "1", "2"], ["RPOP", "a"], ["RPOP", "a"]], []),
        ([["SET", "b", "1"]], []),
    ],
)
def test_a_write_that_the_application_had_overwritten_is_not_lost(
    before: list[list[str]], after: list[list[str]]
) -> None:
    """The overwrite may come before the failover, or after it but before the key is next read."""
    durable, lost = ["SET", "c", "1"], [["SET", "b", "2"], ["SET", "c", "2"]]
    other = ServerWithClients(random.Random(1), clients=1)
    other.run(1, lambda rng, i: durable)
    later_commands = [["GET", "c"], ["GET", "b"], *after, ["EXISTS", "a"]]
    assert (
        lost_writes_across_terms(
            (None, [durable, lost[1], *before, lost[0]]), (other.state, later_commands)
        )
        == lost
    )


def test_a_loss_is_reported_when_a_later_term_reveals_it() -> None:
    """Both the DEL and the push are lost, in different failovers.

    The push seems to be retained until the last primary starts empty. The LTRIM is not reported,
    because the element that it removed does not come back.
    """
    push, trim, read = ["RPUSH", "q", "a", "b"], ["LTRIM", "q", "0", "0"], ["LRANGE", "q", "0", "9"]
    other = ServerWithClients(random.Random(1), clients=1)
    other.run(1, lambda rng, i: push)
    lost = lost_writes_across_terms(
        (None, [push, ["DEL", "q"]]), (other.state, [trim]), (None, [read]),
        (State(sharded=True), [read]),
    )  # fmt: skip
    assert lost == [["DEL", "q"], push]


def test_a_history_without_a_failover_is_not_replayed_term_by_term(monkeypatch: Any) -> None:
    monkeypatch.delattr(FailoverExplainer, "explain")
    recorded = command_history((["INCR", "a"], 1), (["INCR", "a"], 3))
    assert len(Analyzer(RecordedCommands()).of(recorded).found.wrong) == 1
