"""Executes writes in the order of their positions, which needs no search and no copies of keys.

Reads have no position. A read in flight is executed as soon as its reply fits, which is safe
because it has no effect. The order is only a hint: where a reply does not fit, the replay falls
back on its searches.
"""

from __future__ import annotations

from harness.redis.application.checking.execution import (
    execute_and_check,
    execute_or_forget,
    try_execute,
)
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.replay_state import ReplayState


def execute_in_measured_order(state: ReplayState, op: AppOperation) -> None:
    """Execute a write early, after the writes in flight that precede it, as far as replies fit."""
    _execute_through(state, op)
    if op.may_block and op.call not in state.early:
        # MONITOR shows a blocking command when it begins to wait, and a later write unblocks it.
        ranked = {each: each.rank for each in state.concurrent_writes(op) if each.known}
        for _, _, write in sorted((rank, w.call, w) for w, rank in ranked.items() if rank):
            if op.call not in state.early and write.epoch == op.epoch:
                _execute_through(state, write)
                _execute_through(state, op)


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
    """Return a write and the unexecuted writes that precede it on related keys, in order."""
    rank = op.rank
    if rank is None:
        return []
    ranks, pending = {op: rank}, [op]
    while pending:
        later = pending.pop()
        for each in state.concurrent_writes(later):
            rank = each.rank if each.known and each.epoch == op.epoch else None
            if rank is not None and rank < ranks[later] and each not in ranks:
                ranks[each] = rank
                pending.append(each)
    return sorted(ranks, key=lambda each: (ranks[each], each.call))


def _execute_fitting_reads(state: ReplayState, write: AppOperation) -> None:
    """Execute the reads in flight on a write's keys whose replies fit before the write."""
    keyspace = state.keyspace
    for key in sorted(write.keys):
        for read in state.in_flight[key].values():
            if not read.is_read or read.call in state.early or state.sent_before(read):
                continue
            # A read changes a key that has expired or whose value is unknown.
            may_expire = keyspace.maybe_expired_keys(read.keys, 0, read.value.returned_ms)
            is_stable = not may_expire and keyspace.unknown.isdisjoint(read.keys)
            if is_stable and execute_and_check(keyspace, read):
                state.early.add(read.call)
                state.spans[-1].done.append(read)


def _execute(state: ReplayState, op: AppOperation) -> bool:
    """Execute an operation early if its reply fits; return whether it does."""
    keyspace, span = state.keyspace, state.spans[-1]
    if state.reexecutions_left <= 0 or keyspace.maybe_expired_keys(op.keys, *op.value.times):
        return False
    state.save(op)
    is_correct = try_execute(keyspace, op) if op.may_block else execute_and_check(keyspace, op)
    state.add_unnamed_keys(op)
    if is_correct:
        state.early.add(op.call)
        span.done.append(op)
        return True
    if op.may_block:
        return False
    # Mismatches are rare, so repeating the span is cheaper than a savepoint for every write.
    state.reexecutions_left -= len(span.done)
    span.restore()
    for each in span.done:
        execute_or_forget(keyspace, each)
    return False
