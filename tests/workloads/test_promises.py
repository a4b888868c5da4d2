"""Declared promises select weaker checks, which still find data loss."""

import random
from pathlib import Path

import pytest

from harness.errors import UsageError
from harness.generators import Context
from harness.history import History, events
from harness.history.operations import Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.inputs.description import WEAKER_PROMISES
from harness.inputs.description_file import read_description
from harness.judging.impact import summarize_impact
from harness.redis.bindings.queue import RedisQueue
from harness.spec import Spec
from harness.workloads.base import WorkloadOptions
from harness.workloads.consistency import require_checkable
from harness.workloads.counter import Counter
from harness.workloads.queue import Queue
from harness.workloads.set import Set

PROMISING = {"nodes": ("n1",), "concurrency": 1, "promises": frozenset(WEAKER_PROMISES)}
WITH_DEADLINE = RunRecord(
    spec=Spec(max_recovery_s=10),
    command="",
    target=TargetInfo(target="", version=""),
    environment=EnvironmentInfo(environment="local"),
)


def history(
    write: str, read: str, results_by_second: dict[int, object], written: object = 7
) -> Recorded:
    """Return an acknowledged write of 7, followed by final reads."""
    ops = [Op(0, 0, "invoke", 0, write, [0, 7]), Op(1, 0, "ok", 0, write, [0, written])]
    ops += events.operations(events.FinalBegan(), None, 0, 2)
    for second, result in results_by_second.items():
        ops.append(Op(len(ops), second * 10**9, "invoke", 0, read, [0, None]))
        ops.append(Op(len(ops), second * 10**9, "ok", 0, read, [0, result]))
    for index, op in enumerate(ops):
        op.index = index
    return Recorded(History(ops))


@pytest.mark.parametrize(
    ("kind", "write", "read", "stale", "current"),
    [
        (Set, "add", "read", [], [7]),
        (Counter, "add", "read", 0, 7),
        (Queue, "push", "pop", None, 7),
    ],
)
def test_a_missing_write_is_lost_only_after_the_deadline(kind, write, read, stale, current) -> None:
    workload = kind(WorkloadOptions(**PROMISING))
    (checker,) = workload.claims().values()
    for results, valid in [
        ({}, "unknown"),
        ({1: stale}, "unknown"),
        ({1: stale, 2: current}, True),
        ({1: stale, 11: stale}, "unknown" if kind is Queue else False),
        (dict.fromkeys(range(1, 60), stale), "unknown" if kind is Queue else False),
        (dict.fromkeys(range(1, 61), stale), False),
    ]:
        recorded = history(write, read, results)
        if kind is Queue:  # only the user knows how late an element can be redelivered
            assert checker.check(recorded).valid is not False
            recorded = Recorded(recorded.history, WITH_DEADLINE)
        assert checker.check(recorded).valid == valid, results
        assert (workload.repeat_final(recorded) is None) == (valid is True)
    claims = {"check": checker.check(recorded)}
    assert summarize_impact(Results(valid=False, why="", expect="valid", claims=claims))


@pytest.mark.parametrize(("kind", "stale", "current"), [(Set, [], [7]), (Counter, 0, 7)])
def test_an_add_may_return_only_its_argument(kind, stale, current) -> None:
    workload, add = kind(), Op(0, 0, "invoke", 0, "add", [0, 7])
    assert workload.malformed(add, [0, 7]) is workload.malformed(add, [0, [7, None]]) is None
    assert all(workload.malformed(add, [0, wrong]) for wrong in (12, True, None))
    for name in (workload.name, "linearizable"):
        check = workload.claims()[name].check
        assert check(history("add", "read", {1: current})).valid is True
        assert check(history("add", "read", {1: stale})).valid is False


def test_every_promise_has_a_workload_and_overrides_the_general_claim() -> None:
    assert {*Set.relaxations, *Counter.relaxations, *Queue.relaxations} == {*WEAKER_PROMISES}
    options = WorkloadOptions(**PROMISING, consistency="causal")
    require_checkable(Set(options), "set", options)


def test_mistakes_are_refused(tmp_path: Path) -> None:
    lossy = WorkloadOptions(**PROMISING, max_loss_s=1)
    with pytest.raises(UsageError, match="do not apply to the promise eventual-set"):
        require_checkable(Set(lossy), "set", lossy)
    with pytest.raises(UsageError, match="only FIFO queues"):
        RedisQueue(WorkloadOptions(**PROMISING))
    (file := tmp_path / "db.toml").write_text('[database]\npromises = ["eventual"]\n')
    with pytest.raises(UsageError, match="eventual-set"):
        read_description(str(file))


@pytest.mark.parametrize("results", [[*[None] * 49, 7, None], [None] * 50, [None, 3, *[None] * 50]])
def test_a_drain_continues_while_an_element_is_missing(results) -> None:
    drain = Queue(WorkloadOptions(**PROMISING)).repeat_final(history("push", "pop", {1: None}))
    ctx = Context(0, 0, 0, random.Random(0), 1, 1, 1)
    for result in results:
        pop, drain = drain.next(ctx)
        drain = drain.update(ctx, pop).update(ctx, Op(0, 0, "ok", 0, "pop", [0, result]))
    assert drain.next(ctx) is None


def test_the_length_of_a_push_may_be_null() -> None:
    assert Queue().malformed(Op(0, 0, "invoke", 0, "push", [0, 7]), [0, [7, None]]) is None
    for checker in Queue().claims().values():
        assert checker.check(history("push", "read", {1: [7]}, [7, None])).valid is not False
        assert checker.check(history("push", "read", {1: []}, [7, None])).valid is False
