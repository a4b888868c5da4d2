"""Executes writes in the order of their positions, which needs no search and no copies of keys.

Reads have no position. A read in flight is executed as soon as its reply fits, which is safe
because it has no effect. The order is only a hint: where a reply does not fit, the replay falls
back on its searches.
"""

from collections.abc import Callable, Iterable, Set
from itertools import chain, takewhile

from harness.plugins.applications.checking.budget import cost
from harness.plugins.applications.checking.execution import (
    execute_and_check,
    execute_or_forget,
    may_change,
    try_execute,
)
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.replay_state import ReplayState


def execute_in_measured_order(state: ReplayState, op: AppOperation) -> None:
    """Execute an operation early, after the writes that precede it, as far as the replies fit."""
    if op.is_read:
        if op.keys and state.is_contended(op.keys):
            _execute_after_observed_writes(state, op)
        return
    _execute_through(state, op)
    if op.position is not None and op.may_block and op.call not in state.early:
        # MONITOR shows a blocking command when it begins to wait, and a later write unblocks it.
        for write in _in_measured_order(state.concurrent_writes(op), op.epoch):
            if op.call not in state.early:
                _execute_through(state, write)
                _execute_through(state, op)


def _in_measured_order(operations: Iterable[AppOperation], epoch: int) -> list[AppOperation]:
    """Return the operations that have a measured order in an epoch, in that order."""
    ranked = (op for op in operations if op.known and op.epoch == epoch and op.rank)
    return sorted(ranked, key=lambda op: (op.rank, op.call))


def _execute_after_observed_writes(state: ReplayState, read: AppOperation) -> None:
    """Execute a read, after as many of the writes in flight on its keys as its reply requires."""
    if _execute_read(state, read):
        return
    concurrent = [op for op in state.concurrent_writes(read) if op.connection != read.connection]
    writes = _in_measured_order(concurrent, read.epoch)
    # An unordered write or an expiry may explain the reply instead.
    if len(writes) < len(concurrent) or not _is_stable(state, read):
        return
    for write in writes:
        _execute_through(state, write)
        if write.call not in state.early or _execute_read(state, read):
            return


def _execute_through(state: ReplayState, op: AppOperation) -> None:
    for write in _with_predecessors(state, op):
        for each in (*state.sent_before(write), write):
            if each.call in state.early:
                continue
            if not each.is_read:
                _execute_fitting_reads(state, each)
            if not _execute(state, each) and not (each is write and each.may_block):
                return


def _with_predecessors(state: ReplayState, op: AppOperation) -> list[AppOperation]:
    """Return a write and the unexecuted writes that precede it on related keys, in order.

    A pipeline relates its keys, because none of its commands can overtake another.
    """
    if (rank := op.rank) is None:
        return []
    found, keys = [op], set(op.keys).union(*(each.keys for each in state.sent_before(op)))
    unrelated = _pipeline_heads(state, keys, lambda each: (each.rank or ()) < rank)
    while related := [head for head in unrelated if _uses_any(head, keys)]:
        unrelated = [head for head in unrelated if not _uses_any(head, keys)]
        found += chain.from_iterable(related)
        keys.update(*(each.keys for head in related for each in head))
    return _in_measured_order(found, op.epoch)


def _execute_fitting_reads(state: ReplayState, write: AppOperation) -> None:
    """Execute the reads in flight on a write's keys whose replies fit before the write."""
    for reads in _pipeline_heads(state, write.keys, lambda each: each.is_read):
        for read in reads if _uses_any(reads, write.keys) else ():
            if not _execute_read(state, read):
                break


def _pipeline_heads(
    state: ReplayState, keys: Set[bytes], may_precede: Callable[[AppOperation], bool]
) -> list[list[AppOperation]]:
    """Return each connection's next unexecuted operations, as long as `may_precede` holds.

    The result is empty if no two operations in flight compete for one of `keys`.
    """
    if not state.is_contended(keys):
        return []
    unexecuted = (
        (op for op in pipeline if op.known and op.call not in state.early)
        for pipeline in state.pipelines.by_connection()
    )
    return [head for each in unexecuted if (head := list(takewhile(may_precede, each)))]


def _uses_any(operations: Iterable[AppOperation], keys: Set[bytes]) -> bool:
    return any(op.whole or not keys.isdisjoint(op.keys) for op in operations)


def _is_stable(state: ReplayState, read: AppOperation) -> bool:
    """Return whether a read has no effect. It changes a key that has expired or is unknown."""
    return not may_change(state.keyspace, read) and state.keyspace.unknown.isdisjoint(read.keys)


def _execute_read(state: ReplayState, read: AppOperation) -> bool:
    """Execute a read early if its reply fits; return whether it has been executed."""
    is_ready = read.call not in state.early and _is_stable(state, read)
    if is_ready and execute_and_check(state.keyspace, read):
        state.early.add(read.call)
        state.spans[-1].done.append(read)
    return read.call in state.early


def _execute(state: ReplayState, op: AppOperation) -> bool:
    """Execute an operation early if its reply fits; return whether it does."""
    keyspace, span = state.keyspace, state.spans[-1]
    may_have_expired = keyspace.maybe_expired_keys(op.keys, *op.value.times)
    state.save(op)
    is_tentative = op.may_block or may_have_expired or state.budget.left <= 0
    is_correct = try_execute(keyspace, op) if is_tentative else execute_and_check(keyspace, op)
    state.add_unnamed_keys(op)
    if is_correct:
        state.early.add(op.call)
        span.done.append(op)
        return True
    if is_tentative:
        return False
    # Mismatches are rare, so repeating the span is cheaper than a savepoint for every write.
    state.budget.spend(cost(span.done, span.elements))
    span.restore()
    for each in span.done:
        execute_or_forget(keyspace, each)
    return False
