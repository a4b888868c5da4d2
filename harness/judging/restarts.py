"""Decides whether data that a node lost in a restart can explain a violation.

A kill that overlaps a violation is no evidence. The node must have been able to hold the data
before it stopped, and must have served or replicated its incomplete state afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.promotions import Promotions
from harness.history.operations import Pair
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.judging.causes import may_have_been_primary, shard_peers
from harness.judging.violation_time import (
    LossWindow,
    endpoints,
    loss_window_of,
    lost_at_stale_primary,
    write_of,
)
from harness.judging.violations import Violation
from harness.violations.wording import node_of


class _Restart(NamedTuple):
    """The restart of a node, or of an unknown node if `node` is None.

    Attributes:
        stopped: The latest time at which the node stopped, in ns.
        returned: The earliest time at which it ran again, in ns.
    """

    node: str | None
    stopped: int
    returned: int


def fsync_remedies(record: RunRecord) -> list[str]:
    """Return the target's advice on fsync, which matters even if a mere kill loses nothing."""
    suggested = record.suggested_options or {}
    return [text for text in record.remedies if "appendfsync" in suggested.get(text, ())]


def settings_allow_loss(record: RunRecord) -> bool:
    """Return whether the persistence settings let the run's faults lose acknowledged writes."""
    awaits_fsync = record.spec.write_concern.startswith("waitaof=1")
    return record.volatile is not None or (bool(fsync_remedies(record)) and not awaits_fsync)


def restart_explains(violation: Violation, recorded: Recorded) -> bool:
    """Return whether a restarted node served or spread the state that a violation shows."""
    restarts = [*_restarts(recorded)]
    found = endpoints(violation, recorded) if restarts else None
    if found is None:
        return any(_was_primary(each, 0, recorded.ended_at, recorded) for each in restarts)
    first, exposing = found
    if lost_at_stale_primary(violation, first, exposing, recorded):
        return False
    loss = loss_window_of(violation, first, exposing, recorded)
    write = write_of(violation.value, first, recorded) if loss else None
    if write is None:
        # A single operation does not show when the data was lost.
        begin = 0 if first is exposing else violation.start_ns or 0
        restarts = [each for each in restarts if max(each.stopped, each.returned) >= begin]
    elif _missed_by_successor(write, exposing, recorded):
        return False
    else:
        restarts = [each for each in restarts if _may_have_held(each, write, recorded)]
    window = loss or LossWindow(0, violation.end_ns or recorded.ended_at, None)
    peers = shard_peers(recorded, violation.nodes)
    return any(
        _was_primary(each, window.since, window.until, recorded)
        or (each.node == node_of(exposing) and window.until >= exposing.outcome.time)
        for each in restarts
        if each.returned <= window.until
        if each.node is None or not peers or each.node in peers
        # A node that returned the value after its restart had not lost it.
        if each.node != window.node or each.stopped >= window.since
    )


def _restarts(recorded: Recorded) -> Iterator[_Restart]:
    primaries = Primaries.of(recorded)
    for fault in Faults.of(recorded).where(lambda each: not each.facts.keeps_memory):
        # Compound faults and users' faults may stop a node at any time until they are healed.
        stopped = int(min(fault.possibly_until, recorded.ended_at))
        returned = fault.began
        if fault.happened and fault.facts.has("down"):
            stopped, returned = fault.injected, fault.healing or fault.began
        nodes: list[str | None] = [*sorted(fault.victims)] or [fault.details.get("process")]
        if fault.facts.is_opaque and primaries.roles:
            # A user's fault does not record what it stopped, but the role queries show it.
            signs = [*(r for r in primaries.roles if r.role is None), *primaries.new_histories()]
            nodes = [each.node for each in signs if each.since >= fault.began]
        yield from (_Restart(node, stopped, returned) for node in nodes)


def _was_primary(restart: _Restart, begin: int, end: int, recorded: Recorded) -> bool:
    """Return whether a node was the primary after its restart, at some time in an interval."""
    node, begin = restart.node, max(begin, restart.returned)
    return node is None or may_have_been_primary(recorded, node, begin, end)


def _may_have_held(restart: _Restart, write: Pair, recorded: Recorded) -> bool:
    """Return whether a write can have reached a node before that node stopped."""
    source, time = node_of(write), write.invoke.time
    if restart.stopped < time:
        return False
    if source is None or restart.node in (None, source):
        return True
    if _next_primary(source, time, restart.stopped, recorded):
        return True  # that primary may have passed the write on
    return not _were_separated(source, restart.node, time, restart.stopped, recorded)


def _missed_by_successor(write: Pair, exposing: Pair, recorded: Recorded) -> bool:
    """Return whether a failover lost a write, whatever its node had saved to disk."""
    source, time = node_of(write), write.invoke.time
    found = _next_primary(source, time, exposing.outcome.time, recorded) if source else None
    if source is None or found is None:
        return False
    promoted_at, successor = found
    if node_of(exposing) == source and exposing.invoke.time < promoted_at:
        return False
    return _were_separated(source, successor, time, promoted_at, recorded)


def _next_primary(node: str, begin: int, end: int, recorded: Recorded) -> tuple[int, str] | None:
    terms = Promotions.of(recorded).between(node, begin, end)
    return next(((time, new) for time, new in terms if new != node), None)


def _were_separated(source: str, node: str, begin: int, end: int, recorded: Recorded) -> bool:
    """Return whether partitions and downtime kept a node from `source` throughout an interval."""
    faults = Faults.of(recorded).effective()
    cuts = faults.where(lambda each: source in each.details.get("grudge", {}).get(node, ()))
    down = [period for each in (source, node) for period in faults.certainly_stopped(each, "down")]
    reached = begin
    for since, until in sorted([*cuts.possible_periods(), *down]):
        if since <= reached:
            reached = max(reached, until)
    return reached >= end
