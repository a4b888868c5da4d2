"""Tests how the writes that failovers lost are identified.

A failover loses a suffix of the old primary's writes. Positions show where the suffix begins;
without them, one cut must explain all keys. A term is the period in which one node is the primary.
"""

import random
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from harness.history import events
from harness.history.events import FaultBegan, Primaries
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.cuts import CutFinder
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.models.recorded import RecordedCommands
from tests.support.application.histories import command_history, unique
from tests.support.application.primary_terms import (
    MS,
    ReplicatedServer,
    analyze_failover,
    commands_of,
)
from tests.support.application.probed_tape import WITH_AND_WITHOUT_POSITIONS
from tests.support.exploration import amount
from tests.support.server_histories import ServerWithClients


def push_or_pop(rng: random.Random, number: int) -> list[Any]:
    """Return a queue or counter command, whose reply reveals much of the previous state."""
    return rng.choice([["LPUSH", "q", f"job{number}-{rng.random()}"], ["RPOP", "q"], ["INCR", "n"]])


def failed_over(served: ReplicatedServer, generate_command: Any, lost: int) -> list[Any]:
    """Execute commands, then fail over to a node that lacks the last `lost` of them.

    Return the time and the arguments of each lost command whose reply was not nil.
    """
    saved = {}

    def save_state_at_cutoff(executed: int) -> None:
        if executed == 40:
            saved[len(served.history)] = served.snapshot()

    served.run(40 + lost, generate_command, save_state_at_cutoff)
    ((known, before),) = saved.items()
    done = [op for op in served.history[known:] if op.type == "ok" and op.value[1][1] is not None]
    served.promote("n2" if served.node == "n1" else "n1", before)
    return [(op.time, op.value[1][0]) for op in done]


def operations_per_term(
    served: ServerWithClients, changes: list[tuple[int, str, str | None]]
) -> list[int]:
    """Count the operations of each term, given the observed changes of primary."""
    history = served.recorded().history
    history += events.operations(
        Primaries(changes=changes), None, len(history), history[-1].time + 1
    )
    recorded = Recorded(history)
    (operations,) = by_database(recorded.pairs, RecordedCommands()).values()
    lineage = Lineage(recorded)
    lineage.assign_epochs(operations)
    return [sum(op.epoch == term for op in operations) for term in range(len(lineage.epochs))]


@pytest.mark.slow
@WITH_AND_WITHOUT_POSITIONS
@given(st.integers(0, 10**9), st.lists(st.integers(0, 12), min_size=1, max_size=4))
# an earlier, short linearizability search moves the queue's operations behind later ones
@example(10839072, [7])
@example(7, [2, 6, 10])  # a retained write is replayed after a lost write to another key
@example(239, [3])  # only the new primary shows the order of two pushes
@example(40, [9, 8, 0, 3])  # the first lost pop is replayed before a retained pop
@settings(max_examples=amount(12, 100), deadline=None)
def test_only_lost_writes_are_reported_across_several_failovers(
    measured: bool, seed: int, counts: list[int]
) -> None:
    """Two nodes alternate as primary, and a shared queue makes their writes interdependent.

    Without positions, the search may leave the queue undecided, or report the reply that shows the
    loss instead of the lost writes.
    """
    served, lost = ReplicatedServer(seed, measured=measured, clients=3), []
    for count in counts:
        lost += failed_over(served, push_or_pop, count)
        served.pause(3000)
    served.send([["LRANGE", "q", "0", "-1"], ["GET", "n"]])
    analysis = served.analysis()
    account = analysis.account
    assert not analysis.found.wrong or (lost and not measured)
    assert all((op.completion_time, [*op.value.args]) in lost for op in account.writes("lost"))
    if measured:
        assert len(account.writes("lost")) + len(account.harmless_losses()) == len(lost)
        assert not account.writes("undetermined")
        assert not analysis.found.undecided


@pytest.mark.slow
@WITH_AND_WITHOUT_POSITIONS
def test_thousands_of_lost_keys_do_not_need_one_search_each(measured: bool) -> None:
    served = ReplicatedServer(measured=measured, clients=3)
    lost = failed_over(served, unique, 2000)
    keys = sorted({op.value[1][0][1] for op in served.history} - {"l", "z", "h"})
    served.send([["GET", key] for key in keys])
    found = served.analysis().found
    # The keys l, z and h are never read, so the fallback can place only some of their writes.
    assert sum(each.write.value.name == "SET" for each in found.lost) == sum(
        arguments[0] == "SET" for _, arguments in lost
    )
    assert len(found.lost) == len(lost) if measured else len(found.lost) <= len(lost)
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
    changes = [(0, "s1", "n1"), (40 * MS, "s1", "n2"), (5010 * MS, "s1", "n1")]
    assert operations_per_term(served, changes) == [3, 3, 4]


@pytest.mark.parametrize(
    ("read", "in_flight", "valid"), [("1", False, False), ("2", False, True), ("1", True, True)]
)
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
@WITH_AND_WITHOUT_POSITIONS
@pytest.mark.parametrize("successors", [[], ["n2", "n1"]])
def test_a_primary_that_restarts_empty_loses_all_writes(
    successors: list[str], measured: bool
) -> None:
    """The loss includes the writes that the node had replicated from the previous primary."""
    served = ReplicatedServer(measured=measured, clients=2)
    served.run(150, unique)
    for node in successors:
        served.pause(3000)
        served.promote(node)
        served.run(150, unique)
    written = [op.value[1][0] for op in served.history if op.type == "ok"]
    served.pause(3000)
    served.restart_empty("n1")
    served.send([["SET", "new", "1"], ["LRANGE", "l", "0", "-1"], ["SMEMBERS", "z"], ["HLEN", "h"]])
    served.send([["GET", arguments[1]] for arguments in written if arguments[0] == "SET"])
    analysis = served.analysis()
    assert sorted(commands_of(analysis.account.writes("lost"))) == sorted(written)
    assert not analysis.found.wrong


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
    changes = Primaries(changes=[(0, "s1", "n1"), (9 * MS, "s1", "n2")])
    ops += events.operations(changes, None, len(ops), 20 * MS)
    found = Analyzer(RecordedCommands()).of(Recorded(History(ops))).found
    assert found.count == 0
    assert not found.undecided


def test_one_cut_explains_all_keys() -> None:
    """A cut at the time of the fault would explain the reply for the key b, but not for a."""
    history = History()
    for ms, node, arguments, reply in [
        (900, "n1", ["INCR", "a"], 1),
        (1000, "", [], None),
        (1100, "n1", ["INCR", "a"], 2),
        (1200, "n1", ["INCR", "a"], 3),
        (1300, "n1", ["INCR", "a"], 4),
        (1400, "n1", ["INCR", "b"], 1),
        (2100, "n2", ["INCR", "b"], 1),
        (2200, "n2", ["GET", "a"], "3"),
    ]:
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
        (("INCR", "a"), 4),
        (("INCR", "b"), 1),
    ]
    assert not found.wrong


def test_a_later_gap_in_replies_does_not_start_a_term() -> None:
    served = ServerWithClients(random.Random(1), clients=1)
    for now_ms, node in ((0, "n1"), (3000, "n2"), (4500, "n1"), (9000, "n1")):
        served.now_ms = max(served.now_ms, now_ms)
        served.roll_back(served.state, node)
        served.run(3)
    changes = [(0, "s1", "n1"), (3000 * MS, "s1", "n2"), (4200 * MS, "s1", "n1")]
    assert operations_per_term(served, changes) == [3, 3, 6]


@WITH_AND_WITHOUT_POSITIONS
def test_an_empty_primary_loses_the_writes_of_both_previous_terms(measured: bool) -> None:
    """The second primary had all writes of the first, so the writes of both are lost."""
    served = ReplicatedServer(measured=measured)
    served.send([["INCR", "a"]] * 3)
    served.pause(3000)
    served.promote("n2")
    served.send([["INCR", "a"]] * 3)
    served.pause(3000)
    served.restart_empty("n2")
    served.send([["GET", "a"]])
    found = served.analysis().found
    assert len(found.lost) == 6
    assert not found.wrong


SET_A, SET_B = ["SET", "a", "1"], ["SET", "b", "1"]


@WITH_AND_WITHOUT_POSITIONS
@pytest.mark.parametrize(
    ("writes", "later", "is_superseded"),
    [
        ([SET_A, ["DEL", "a"]], [], True),
        ([["RPUSH", "a", "1", "2"], ["RPOP", "a"], ["RPOP", "a"]], [], True),
        ([SET_A], [["SET", "a", "2"]], True),
        ([SET_A], [["GET", "a"], ["SET", "a", "2"]], False),
        ([SET_A, SET_B], [["FLUSHDB"]], False),
        ([SET_A, ["FLUSHDB"], ["SET", "c", "2"]], [], False),
        ([SET_B], [], False),  # only the lost `SET b 2` replaced it
    ],
)
def test_a_lost_write_is_superseded_if_it_is_undone_or_a_surviving_write_replaces_it(
    writes: list[list[str]], later: list[list[str]], is_superseded: bool, measured: bool
) -> None:
    """The first and the last lost write show where the fork is, even without positions."""
    first, last = ["SET", "c", "3"], ["SET", "b", "2"]
    account = analyze_failover(
        [["SET", "c", "1"]],
        [first, *writes, last],
        [["GET", "c"], ["GET", "b"], *later, ["EXISTS", "a"]],
        measured=measured,
    ).account
    lost = commands_of(account.writes("lost"))
    if not measured and ["FLUSHDB"] in writes:  # no reply depends on the writes before the flush
        assert lost == [*writes[1:], last]
        assert commands_of(account.writes("undetermined")) == [first]
    elif not measured and later == [["FLUSHDB"]]:  # no reply ever shows the key a
        assert lost == [first, SET_B, last]
        assert commands_of(account.writes("undetermined")) == [SET_A]
    else:
        assert lost == [first, *([] if is_superseded else writes), last]
    if measured and ["FLUSHDB"] not in writes:
        assert commands_of(account.harmless_losses()) == (writes if is_superseded else [])


@WITH_AND_WITHOUT_POSITIONS
def test_a_loss_is_reported_when_a_later_term_reveals_it(measured: bool) -> None:
    """The first failover loses the DEL. The other writes survive until a primary starts empty."""
    push, trim, read = ["RPUSH", "q", "a", "b"], ["LTRIM", "q", "0", "0"], ["LRANGE", "q", "0", "9"]
    served = ReplicatedServer(measured=measured)
    served.send([push])
    replica = served.snapshot()
    for sent, node, snapshot in [(["DEL", "q"], "n2", replica), (trim, "n3", None)]:
        served.send([sent])
        served.pause(3000)
        served.promote(node, snapshot)
    served.send([read])
    served.pause(3000)
    served.restart_empty("n4")
    served.send([read])
    analysis = served.analysis()
    if measured:
        assert commands_of(analysis.account.writes("lost")) == [push, ["DEL", "q"], trim]
        assert not analysis.found.wrong
    else:  # the fallback tries one cut at a time, so it finds only the first loss
        assert commands_of(analysis.account.writes("lost")) == [["DEL", "q"]]


def test_no_cut_is_tried_in_a_history_without_a_failover(monkeypatch: Any) -> None:
    monkeypatch.delattr(CutFinder, "resolve")
    recorded = command_history((["INCR", "a"], 1), (["INCR", "a"], 3))
    assert len(Analyzer(RecordedCommands()).of(recorded).found.wrong) == 1
