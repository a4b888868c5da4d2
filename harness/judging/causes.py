"""Words what preceded a violation, for its headline.

The cause of a missing write comes from `missing_writes`. Otherwise a promotion or a fault is named
only if it falls within the counterexample, and a fault not if it hit only uninvolved nodes. That
does not prove causation. A promotion is preferred, then a killed node, then any other fault.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.loss_causes import Event
from harness.account.primary_changes import Change, PrimaryChanges
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, Promotions
from harness.checkers.stale_or_lost import detail_values
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import Tag
from harness.history.recorded import Recorded


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, and the time of that event in ns.

    Attributes:
        promoted: The new primary, if the cause is a single promotion.
    """

    clause: str
    time: int
    promoted: str | None = None


def likely_cause(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str | None = None,
    exposed_by: str | None = None,
    *,
    timed: bool = False,
    span: tuple[int, int] | None = None,
    nodes: Sequence[str] = (),
) -> Cause | None:
    """Return the most likely cause of a violation between two times, or None if there is none.

    Args:
        recorded: The history.
        begin: The start of the interval, in ns.
        end: The end of the interval, in ns.
        acked_by: The node that acknowledged the write that is missing later.
        exposed_by: The primary whose reply exposed the violation.
        timed: The violation concerns timing, so clock faults are preferred and promotions are
            ignored.
        span: The interval of the whole counterexample, if `begin` to `end` is only part of it.
        nodes: The nodes that served the counterexample's operations, if they are known.
    """
    span = span or (begin, end)
    candidates = [
        each
        for each in Faults.of(recorded).effective()
        if (each.began if each.is_request or each.facts.has("gradual") else each.injected) <= end
        if each.injected >= begin
        or ((each.is_request or each.facts.has("lasting")) and each.overlaps(begin, end))
        if not nodes or not _hit_only_bystanders(each, nodes, end, recorded)
    ]
    if not timed and acked_by is not None:
        changes = PrimaryChanges.of(recorded)
        promotions = [
            each
            for each in changes.changes
            if each.new and changes.may_share_data(acked_by, each.new, end)
            if is_within(each, (begin, span[1]), exposed_by) and each.earliest < end
        ]
        if any(each.new != acked_by for each in promotions):
            return describe_events(promotions, begin, recorded)
    preferred: list[Tag] = ["clock", "kills"] if timed else ["kills"]
    for tag in (*preferred, None):
        tagged = [each for each in candidates if tag is None or each.facts.has(tag)]
        if tagged:
            return _describe_fault(_most_relevant_fault(tagged, begin, acked_by), begin, end)
    return None


def is_within(event: Event, span: tuple[int, int], exposed_by: str | None) -> bool:
    """Return whether an event certainly falls within a counterexample.

    The harness sees a promotion late, but a reply of the new primary shows that it was in time.
    """
    if not isinstance(event, Change):
        return event.fault.effective and span[0] <= event.time <= span[1]
    return span[0] <= event.latest and (event.latest <= span[1] or event.new == exposed_by)


def describe_events(events: Sequence[Event], since: int, recorded: Recorded) -> Cause:
    """Return the cause of a missing write, or the number of candidates, as a clause.

    `since` is the time of the write, after which a restart can have emptied a promoted replica.
    """
    first = events[0]
    if events[1:]:
        has_failover = any(isinstance(each, Change) for each in events)
        kinds = "failovers or restarts" if has_failover else "restarts"
        return Cause(f"after {len(events)} {kinds} of the primary", first.time)
    if not isinstance(first, Change):
        return Cause(f"after {first.fault.label}", first.time)
    promoted = f"{first.new} was promoted" if first.new else "a failover was requested"
    for fault in PrimaryChanges.of(recorded).faults_that_emptied(first, since):
        has_killed = fault.effective and fault.facts.has("kills") and first.new in fault.victims
        if has_killed and since <= fault.began < first.time:
            return Cause(f"after {fault.label} and {promoted}", first.time)
    return Cause(f"after {promoted}", first.time, promoted=first.new)


def _shard_peers(recorded: Recorded, nodes: Sequence[str]) -> set[str]:
    """Return the nodes that can exchange data with any of `nodes`; an empty set if unknown."""
    found = recorded.record and recorded.record.found
    shards = [set(shard.nodes) for shard in found.shards] if found else []
    if Faults.of(recorded).tagged("reshards"):
        return set()  # the record lists only the initial shards
    return {node for shard in shards if not shard.isdisjoint(nodes) for node in shard}


def _hit_only_bystanders(
    fault: FaultSpan, nodes: Sequence[str], end: int, recorded: Recorded
) -> bool:
    """Return whether a fault hit only other shards, or replicas that are not among `nodes`."""
    hit = fault.victims.union(*fault.blocked_links)
    # The effect of a fault on any other process, such as a Sentinel or a log replica, is unknown.
    if not hit or recorded.record is None or not hit <= {*recorded.record.nodes} - {*nodes}:
        return False
    hit &= _shard_peers(recorded, nodes) or hit
    return not any(_may_have_been_primary(recorded, node, fault.began, end) for node in hit)


def _may_have_been_primary(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return False if other nodes were the primary of a node's shard throughout an interval."""
    promotions = Promotions.of(recorded)
    return promotions.other_primary(node, begin) is None or any(
        new == node for _, new in promotions.between(node, begin, end)
    )


def fault_behind_failover(recorded: Recorded, old: str, new: str, time: int) -> FaultSpan | None:
    """Return the first fault that hit the primary `old` or separated it from its successor `new`.

    Only faults count that were active at the promotion, which the harness saw at `time`. The label
    of a partition is reduced to the two nodes, so that it fits into a headline and a drawing.
    """
    earliest = time - PROMOTION_DETECTION_DELAY_NS
    for each in Faults.of(recorded).injected():
        if not each.effective or each.promoted or not each.overlaps(earliest, time):
            continue
        if each.facts.has("network-partition") and (old, new) in each.blocked_links:
            return replace(each, wording=f"{old} was partitioned from {new}")
        # Every partition lists the primaries of its time, even if it blocks none of their links.
        is_cut_off = any(old == receiver for _, receiver in each.blocked_links)
        if is_cut_off or old in detail_values({**each.details, "primaries": None}):
            return each
    return None


def _most_relevant_fault(faults: Sequence[FaultSpan], begin: int, node: str | None) -> FaultSpan:
    """Return the first fault from `begin` on, preferring faults that hit `node`."""
    later = [each for each in faults if each.injected >= begin] or list(faults)
    return next((each for each in later if node in detail_values(each.details)), later[0])


def _describe_fault(fault: FaultSpan, begin: int, end: int) -> Cause:
    """Return a fault as a clause that starts with `while` or `after`."""
    active = fault.healing is None or fault.injected < begin or fault.healing > end
    conjunction = "while" if active and fault.facts.has("lasting") else "after"
    promoted = fault.promoted if fault.facts.moves_primary else None
    return Cause(f"{conjunction} {fault.label}", fault.began, promoted)
