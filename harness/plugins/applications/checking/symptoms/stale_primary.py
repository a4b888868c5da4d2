"""The check `stale-primary`: a client keeps writing to a primary that has been replaced.

The old primary accepts the writes and later discards them. That is the client's fault only if it
could have learned of the promotion, from Sentinel or from the cluster. A client that has only one
address cannot tell that the node behind its connection has been replaced.
"""

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from harness.account.primaries import Failover
from harness.checkers.durability.write_risk import unverified_failover_windows
from harness.plugins.applications.checking.symptoms.base import (
    ClientCheck,
    Symptom,
    secs,
    symptom,
    with_deadline,
)
from harness.plugins.applications.checking.symptoms.recovery import (
    MIN_GRACE_NS,
    Recovery,
)
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity, Span

# A client may learn of a promotion this much earlier than the harness, which polls.
EARLY_CLIENT_NS: Final = 2_000_000_000


class StalePrimary(ClientCheck):
    """Checks that clients stop writing to the old primary soon after a promotion."""

    section = "stale-primary"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        for promotion in recovery.promotions:
            since, first, lasted = _avoidable_writes(promotion, activity, recovery)
            if lasted < MIN_GRACE_NS:
                continue
            old, new = promotion.old, promotion.new
            if old == new:
                old, new = f"the old primary behind {old}", "another server"
            event = f"{new} was promoted (announced at {secs(promotion.time)})"
            if since > promotion.time:
                event += f" and the partition was healed (at {secs(since)})"
            sentence = f"the client kept writing to {old} for {secs(lasted)} after {event}"
            if not activity.discovers:
                sentence += ", but it uses no topology discovery that would have reported it"
            # A client that was idle may need its first write to learn of the promotion.
            proven = activity.discovers and lasted - first >= MIN_GRACE_NS
            unless = "the writer uses a fixed address on purpose, or cannot reach the discovery"
            found = symptom(sentence, since, lasted, proven=proven, unless=unless)
            has_ended = _has_switched(promotion, since + lasted, activity, recovery)
            yield with_deadline(found, recovery, has_ended=has_ended, idle_ns=first)

    def unexamined(self, recovery: Recovery) -> str:
        moves = (each for each in recovery.promotions if each.old == each.new)
        if any(unverified_failover_windows(recovery.recorded)):
            cause = "only a probe confirmed the failover"
        elif any(_stale_writes_by_server(each, recovery, each.time) is None for each in moves):
            cause = "the recording does not show which server behind one name received each write"
        elif recovery.promotions and all(_is_cut_short(p, recovery) for p in recovery.promotions):
            cause = "the application ended before all its processes could find the new one"
        else:
            return ""
        return f"writes to a replaced primary were not examined, because {cause}"

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> int:
        return len(recovery.promotions)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        longest = max(_avoidable_writes(p, activity, recovery)[2] for p in recovery.promotions)
        if any(recovery.reachable_at(each.time) > each.time for each in recovery.promotions):
            return (
                f"writes to an old primary ended within {secs(longest)} of the time at which every "
                "process could reach the new one"
            )
        if longest:
            return f"writes to an old primary ended within {secs(longest)} of each promotion"
        return "no old primary accepted a write after a promotion"


def _is_cut_short(promotion: Failover, recovery: Recovery) -> bool:
    """Return whether a split left a process too little time to follow a promotion."""
    since = recovery.reachable_at(promotion.time)
    return since > promotion.time and recovery.until - since < MIN_GRACE_NS


def _avoidable_writes(
    promotion: Failover, activity: ClientActivity, recovery: Recovery
) -> tuple[int, int, int]:
    """Return from when every process could learn of a promotion, and the times from then to the
    first and the last write to the old primary."""
    since = recovery.reachable_at(promotion.time)
    first, last = _stale_writes(promotion, activity, recovery, since)
    return since, first, last


def _has_switched(
    promotion: Failover, last_stale: int, activity: ClientActivity, recovery: Recovery
) -> bool:
    """Return whether the client wrote to a later primary after its last stale write."""
    successors = {promotion.new}
    for each in recovery.promotions:
        if each.time > promotion.time and each.old in successors:
            successors.add(each.new)
    ends = (end for node in successors for _, end in activity.writes.get(node, ()))
    return recovery.has_resumed(last_stale) and max(ends, default=0) > last_stale


def _stale_writes_by_server(promotion: Failover, recovery: Recovery, since: int) -> Span | None:
    """Return `_stale_writes` from the epoch that each connection reported; None if unknown."""
    recorded, time = recovery.recorded, promotion.time
    traffic = next((event.what for event in recorded.events.of(TrafficSeen)), TrafficSeen())
    epochs = traffic.epochs or []
    in_shard = sorted((e for e in epochs if e.shard == promotion.shard), key=lambda e: e.since)
    times = [each.time for each in recovery.promotions if each.shard == promotion.shard]
    # Polls and connections date a change of server differently, so match it to the nearest one.
    replaced = {
        abs(new.since - time): old
        for old, new in pairwise(in_shard)
        if old.process != new.process
        if all(abs(new.since - time) <= abs(new.since - other) for other in times)
    }
    if traffic.unmeasured is not None or not replaced:
        return None
    old = replaced[min(replaced)]
    if old.until <= since:  # a probe follows every write
        return 0, 0
    stale = [
        p.invoke.time - since
        for p in recorded.pairs
        if p.type == "ok" and p.invoke.f != "read" and p.invoke.time > since
        if p.outcome.position is not None and epochs[p.outcome.position.epoch] is old
    ]
    first, last = min(stale, default=0), max(stale, default=0)
    if traffic.verified is not None and old.until - since >= MIN_GRACE_NS > last - first:
        return None  # the history is a sample, which may omit the stale writes
    return first, last


def _stale_writes(
    promotion: Failover, activity: ClientActivity, recovery: Recovery, since: int
) -> Span:
    """Return the times from `since` to the first and the last later write to the old primary."""
    if promotion.old == promotion.new:  # the writes are summarized by name, not by server
        return _stale_writes_by_server(promotion, recovery, since) or (0, 0)
    # Once the node is a replica, it serves only scripts that do not write. Once it is promoted
    # again, the writes are in the right place.
    demoted = (since for since, _ in recovery.primaries.reported(promotion.old, "replica"))
    returned = (
        max(each.time - EARLY_CLIENT_NS, promotion.time + 1)
        for each in recovery.promotions
        if each.new == promotion.old and each.time > promotion.time
    )
    until = min((time for time in (*demoted, *returned) if time > promotion.time), default=math.inf)
    if any(
        a <= promotion.time < b for a, b in recovery.primaries.reported(promotion.old, "replica")
    ):
        return 0, 0
    writes = activity.writes.get(promotion.old, ())
    stale = [(start, end) for start, end in writes if start < until and end > since]
    if not stale or until <= since:
        return 0, 0
    return max(0, stale[0][0] - since), int(min(stale[-1][1], until)) - since
