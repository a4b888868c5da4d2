"""Finds the faults and promotions around a violation, for its story.

A fault or a promotion that merely falls within a counterexample proves no causation. The cause of a
missing write comes from `missing_writes`. Times are in ns.
"""

from collections.abc import Sequence
from typing import Final

from harness.account.faults import Faults
from harness.account.loss_causes import Visit
from harness.account.primary_changes import Change, PrimaryChanges
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, TermStarts
from harness.checkers.stale_or_lost import detail_values
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import Tag
from harness.history.recorded import Recorded

MAX_FAULTS_PER_PROMOTION: Final = 3


def promotions_during(
    recorded: Recorded, span: tuple[int, int], end: int, acked_by: str, exposed_by: str | None
) -> list[Change]:
    """Return the promotions of a counterexample; none unless one replaced the node `acked_by`.

    Args:
        end: The time by which the violation had arisen, which may precede the end of `span`.
    """
    changes = PrimaryChanges.of(recorded)
    promotions = [
        each
        for each in changes.changes
        if each.new and changes.may_share_data(acked_by, each.new, end)
        if is_within(each, span, exposed_by) and each.earliest < end
    ]
    return promotions if any(each.new != acked_by for each in promotions) else []


def notable_fault(
    recorded: Recorded, begin: int, end: int, node: str | None, *, timed: bool, nodes: Sequence[str]
) -> FaultSpan | None:
    """Return the fault of an interval that is most worth naming: a kill, or else any other.

    Args:
        node: The node whose faults are preferred.
        timed: The violation concerns timing, so clock faults are preferred.
        nodes: The nodes that served the counterexample's operations, if they are known.
    """
    candidates = [
        each
        for each in Faults.of(recorded).effective()
        if (each.began if each.is_request or each.facts.has("gradual") else each.injected) <= end
        if each.injected >= begin
        or ((each.is_request or each.facts.has("lasting")) and each.overlaps(begin, end))
        if not nodes or not hit_only_bystanders(each, nodes, end, recorded)
    ]
    preferred: list[Tag] = ["clock", "kills"] if timed else ["kills"]
    for tag in (*preferred, None):
        if tagged := [each for each in candidates if tag is None or each.facts.has(tag)]:
            later = [each for each in tagged if each.injected >= begin] or tagged
            return next((each for each in later if node in detail_values(each.details)), later[0])
    return None


def stop_of_unreplaced_primary(recorded: Recorded, time: int) -> FaultSpan | None:
    """Return the fault that kept a primary dead or paused at a time, if it had no successor yet."""
    changes = PrimaryChanges.of(recorded).changes
    stops = (
        each
        for each in Faults.of(recorded).effective().tagged("down", "paused")
        if each.details.get("was_primary") and each.overlaps(time, time)
        if not any(c.old in each.victims and each.began <= c.latest <= time for c in changes)
    )
    return next(stops, None)


def is_within(change: Change, span: tuple[int, int], exposed_by: str | None) -> bool:
    """Return whether a promotion, or its request, falls within a counterexample.

    The harness sees a promotion late, but a reply of the new primary shows that it was in time.
    """
    is_in_time = change.onset <= span[1] or (change.new is not None and change.new == exposed_by)
    return span[0] <= change.latest and change.earliest <= span[1] and is_in_time


def _shard_peers(recorded: Recorded, nodes: Sequence[str]) -> set[str]:
    """Return the nodes that can exchange data with any of `nodes`; an empty set if unknown."""
    found = recorded.record and recorded.record.found
    shards = [set(shard.nodes) for shard in found.shards] if found else []
    if Faults.of(recorded).tagged("reshards"):
        return set()  # the record lists only the initial shards
    return {node for shard in shards if not shard.isdisjoint(nodes) for node in shard}


def hit_only_bystanders(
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
    promotions = TermStarts.of(recorded)
    return promotions.other_primary(node, begin) is None or any(
        new == node for _, new in promotions.between(node, begin, end)
    )


def faults_behind(change: Change, recorded: Recorded) -> list[FaultSpan]:
    """Return the faults that hit the old or the new primary when a promotion occurred.

    An election can end after the fault that began it, which is then the last on the old primary.
    """
    faults = Faults.of(recorded).effective().where(lambda each: not each.promoted)
    earliest = min(change.earliest, change.latest - PROMOTION_DETECTION_DELAY_NS)
    since = change.earliest if change.request else earliest
    active = faults.where(
        lambda each: each.overlaps(since, change.onset) and each != change.request
    )
    found = [each for each in active if hits(each, change.old) or hits(each, change.new)]
    if change.request is None and not any(hits(each, change.old) for each in found):
        promotions = PrimaryChanges.of(recorded).changes
        own = (each.latest for each in promotions if each.new == change.old)
        began = max((time for time in own if time < change.latest), default=0)
        earlier = faults.possibly_active(began, change.latest)
        found[:0] = [each for each in earlier if hits(each, change.old)][-1:]
    return found[:MAX_FAULTS_PER_PROMOTION]


def faults_that_isolated(write: Visit, recorded: Recorded) -> list[FaultSpan]:
    """Return the partitions that blocked traffic from a node when it executed a write."""
    active = Faults.of(recorded).effective().possibly_active(write.sent, write.answered)
    return [f for f in active if any(sender == write.node for sender, _ in f.blocked_links)]


def hits(fault: FaultSpan, node: str | None) -> bool:
    """Return whether a fault names a node, or blocked one of its links."""
    # Every partition lists the primaries of its time, even if it blocks none of their links.
    named = detail_values({**fault.details, "primaries": None, "grudge": None})
    return node is not None and (
        node in named or any(node in e for e in fault.blocked_process_links)
    )
