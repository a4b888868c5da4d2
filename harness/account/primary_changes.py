"""Lists the events that can discard an acknowledged write: promotions and restarts of primaries.

With asynchronous replication, a promotion discards only the writes that the promoted replica
lacked, and those that the old primary accepted afterwards. Times are in ns.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries, Role
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, Promotions
from harness.account.replica_lag import ReplicaLag
from harness.history.fault_timeline import FaultSpan
from harness.history.global_invariants import ReplicationObserved
from harness.history.record import RunRecord
from harness.history.recorded import Recorded

# A poll waits 1 s for a silent node's INFO, and in a cluster 0.5 s more for CLUSTER NODES. The next
# poll begins 0.25 s later. The remaining 0.25 s is a margin.
SLOW_POLL_NS: Final = 1_500_000_000
SLOW_CLUSTER_POLL_NS: Final = 2_000_000_000
LATE_PROMOTION_NS: Final = 10_000_000_000  # a request that timed out may still be executed
ROUTING_DELAY_NS: Final = (
    3_000_000_000  # from a promotion until clients are sent to the new primary
)


class Change(NamedTuple):
    """A promotion, which happened between `earliest` and `latest`.

    Attributes:
        old, new: The primaries; None if unknown.
        request: The fault that asked for the promotion; None for an automatic one.
    """

    old: str | None
    new: str | None
    earliest: int
    latest: int
    request: FaultSpan | None = None

    @property
    def command(self) -> str:
        """The command that requested the promotion, such as `CLUSTER FAILOVER`, if it is known."""
        return "" if self.request is None else str(self.request.details.get("how", ""))

    def __str__(self) -> str:
        kind = self.command or ("requested failover" if self.request else "automatic failover")
        nodes = f" from {self.old} to {self.new}" if self.old and self.new else ""
        return (
            f"the {kind}{nodes} at {(self.earliest if self.request else self.latest) / 1e9:.3f} s"
        )


class Restart(NamedTuple):
    """The restart of a node that may have been the primary afterwards; None for any node."""

    node: str | None
    earliest: int
    latest: int
    fault: FaultSpan

    def __str__(self) -> str:
        return f"the restart of {self.node or 'a node'} at {self.earliest / 1e9:.3f} s"


class MissingWrite(NamedTuple):
    """A write that the node `holder` still had at `held_at`, and that was gone by `gone_by`."""

    sent: int
    acknowledged: int
    holder: str
    held_at: int
    gone_by: int


class PrimaryChanges:
    """The promotions of a run, including those that clients never used.

    Attributes:
        changes: In time order.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._recorded, self._faults = recorded, Faults.of(recorded)
        self._primaries = Primaries.of(recorded)
        requested = [*map(_requested, self._faults.where(lambda each: each.facts.moves_primary))]
        others = (seen for seen in self._observed() if not any(_is(r, seen) for r in requested))
        self.changes = sorted([*requested, *others], key=lambda each: each.latest)

    @classmethod
    def of(cls, recorded: Recorded) -> PrimaryChanges:
        return recorded.derived(cls)

    def _observed(self) -> Iterator[Change]:
        failovers = self._primaries.failovers
        if not self._primaries.roles:
            for each in failovers:
                yield Change(each.old, each.new, each.time - ROUTING_DELAY_NS, each.time)
        replies: dict[str, Role] = {}
        for role in (each for each in self._primaries.roles if each.role is not None):
            before, replies[role.node] = replies.get(role.node), role
            if before is None or role.role != "primary":
                continue
            near = (f for f in failovers if abs(f.time - role.since) <= ROUTING_DELAY_NS)
            routed = next((each for each in near if each.new == role.node), None)
            # A primary may be demoted and promoted again between two polls.
            if before.role == "replica" or (routed and before.history != role.history):
                earliest = min(before.until, role.since) - self._poll_delay(role.since)
                old = routed.old if routed else self._routed_peer(role.node, role.since)
                # `since` is when the poll began.
                yield Change(
                    old, role.node, earliest, role.since + PROMOTION_DETECTION_DELAY_NS // 10
                )

    def _poll_delay(self, time: int) -> int:
        """Return how long before a poll the previous one may have begun.

        Each poll waits for a silent node until its timeout. A dead simulated process refuses the
        connection at once, whereas a real machine may be unreachable.
        """
        record = self._recorded.record
        silences = (each for each in self._primaries.roles if each.role is None)
        silent = {each.node for each in silences if each.since < time <= each.until}
        if record is not None and record.environment.simulated:
            recent = self._faults.possibly_active(time - SLOW_CLUSTER_POLL_NS, time)
            silent = {node for node in silent if not _was_only_killed(recent.on(node), time)}
        if not silent:
            return PROMOTION_DETECTION_DELAY_NS
        return SLOW_CLUSTER_POLL_NS if record and _is_cluster(record) else SLOW_POLL_NS

    def _routed_peer(self, node: str, time: int) -> str | None:
        routes = (each for each in reversed(self._primaries.routes) if each.since <= time)
        peers = (each.node for each in routes if each.node not in (None, node))
        return next((each for each in peers if self.may_share_data(node, each, time)), None)

    def are_in_different_shards(self, change: Change, other: Change, time: int) -> bool:
        """Return whether two promotions certainly were in different shards.

        Slots and nodes that moved after `time` are ignored.
        """
        shards, others = self._routed_shards(change), self._routed_shards(other)
        if shards and others and shards.isdisjoint(others):
            return True
        return not self.may_share_data(change.old, other.new, time)

    def _routed_shards(self, change: Change) -> set[str]:
        """Return the shards whose clients a promotion sent to the new primary."""
        routes = self._primaries.routes_to(change.new) if change.new else ()
        latest = change.latest + ROUTING_DELAY_NS
        return {each.shard for each in routes if change.earliest <= each.since <= latest}

    def may_share_data(self, node: str | None, other: str | None, time: int) -> bool:
        """Return False if two nodes have been in different shards until a time."""
        found = self._recorded.record and self._recorded.record.found
        if not (node and other and found) or self._faults.tagged("reshards").possibly_active(
            0, time
        ):
            return True
        return not any((node in each.nodes) != (other in each.nodes) for each in found.shards)

    def may_have_discarded(self, write: MissingWrite) -> list[Change | Restart]:
        """Return the events that can have discarded a write, in time order."""
        changes = [
            each
            for each in self.changes
            if each.earliest <= write.gone_by
            and self.may_share_data(write.holder, each.new, write.gone_by)
            if self.made_stale(each, write.holder, write.held_at)
            or (write.held_at <= each.latest and self._in_sync_at(each) < write.acknowledged)
        ]
        replacing = [each for each in changes if self._had_replaced(each, write)]
        if replacing:  # no other node ever had the write
            return [*replacing]
        restarts = [
            each
            for each in self.restarts(write.gone_by)
            if write.held_at <= each.latest
            and self.may_share_data(write.holder, each.node, write.gone_by)
        ]
        events: list[Change | Restart] = [*changes, *restarts]
        return sorted(events, key=lambda each: each.earliest)

    def _had_replaced(self, change: Change, write: MissingWrite) -> bool:
        """Return whether a promotion had replaced the holder before the write was sent."""
        returns = (each for each in self.changes if each.new in (write.holder, None))
        has_returned = any(
            change.latest < e.latest and e.earliest <= write.held_at for e in returns
        )
        return change.old == write.holder and change.latest < write.sent and not has_returned

    def made_stale(self, change: Change, node: str, time: int) -> bool:
        """Return whether a promotion may have left `node` as one of two primaries at a time."""
        later = (each for each in self.changes if change.latest < each.earliest)
        if time < change.earliest or any(e.new == node and e.latest <= time for e in later):
            return False
        if node == change.new:  # the promotion was abandoned, or the old primary ignored it
            return self.demoted_at(change, change.old) > time
        return change.old in (node, None)

    def demoted_at(self, change: Change, node: str | None) -> float:
        """Return when a node first reported the role replica after a promotion began; else inf."""
        if not self._primaries.roles:
            return change.latest
        spans = self._primaries.reported(node, "replica")
        return next((since for since, _ in spans if change.earliest < since), float("inf"))

    def restarts(self, end: int) -> Iterator[Restart]:
        """Yield the restarts before a time of the nodes that may have been primaries afterwards."""
        promotions = Promotions.of(self._recorded)
        is_resharded = bool(self._faults.tagged("reshards").possibly_active(0, end))
        for fault in self._faults.where(lambda each: not each.facts.keeps_memory):
            latest = int(min(fault.possibly_until, self._recorded.ended_at))
            nodes: list[str | None] = [*sorted(fault.victims)] or [None]
            for node in nodes if fault.began <= end else ():
                was_replica = node and promotions.other_primary(node, fault.began) is not None
                if is_resharded or not was_replica:
                    yield Restart(node, fault.began, latest, fault)

    def faults_that_emptied(self, change: Change, since: int) -> list[FaultSpan]:
        """Return the faults after which a promoted replica may lack data that it once had."""
        return [
            each
            for each in self._faults.possibly_active(since, change.latest)
            if each.facts.has("reshards")
            or (not each.facts.keeps_memory and (change.new in each.victims or not each.victims))
        ]

    def _in_sync_at(self, change: Change) -> int:
        """Return when the promoted replica last had all its primary's data for good, or -1."""
        lag = ReplicaLag.of(self._recorded)
        time = max(
            lag.last_in_sync(change.new, change.earliest),
            self._complete_until(change, lag.poll_gap),
        )
        # A replica that followed another history in the meantime has replaced its data.
        roles = self._primaries.roles_of(change.new)
        histories = {
            r.history for r in roles if r.role and time < r.until and r.since < change.earliest
        }
        return -1 if len(histories) > 1 or self.faults_that_emptied(change, time) else time

    def _complete_until(self, change: Change, gap: int) -> int:
        """Return until when a promoted replica's offset shows that it had every write, or -1.

        A replica behind a slow link is never seen without lag, so only this shows what it had.
        """
        events = self._recorded.events.of(ReplicationObserved)
        # A poll may miss a promotion, and must not take the node's next promotion for it.
        again = (e.earliest for e in self.changes if e.new == change.new and e is not change)
        end = min([change.latest + gap, *(time for time in again if time > change.earliest)])
        for seen in (each for event in events for each in event.what.promotions):
            if seen.promoted.node == change.new and change.earliest <= seen.time <= end:
                is_known = seen.followed is not None and seen.followed == change.old
                return min(seen.complete_until, change.earliest) if is_known else -1
        return -1


def _is_cluster(record: RunRecord) -> bool:
    has_shards = record.found is not None and len(record.found.shards) > 1
    return has_shards or "cluster-node-timeout" in record.target.common_settings


def _was_only_killed(faults: Faults, time: int) -> bool:
    """Return whether a node's faults had killed it by a time, and did nothing else to it."""
    kills = faults.tagged("down").where(lambda each: not each.facts.has("cuts-power", "hands-over"))
    return len(kills) == len(faults) and bool(kills.certainly_active(time))


def _requested(fault: FaultSpan) -> Change:
    new = fault.promoted or fault.effect.get("new")
    latest = fault.injected + (0 if new and fault.happened else LATE_PROMOTION_NS)
    return Change(fault.details.get("old"), new, fault.began, latest, fault)


def _is(requested: Change, seen: Change) -> bool:
    """Return whether an observed promotion is the one that a fault requested."""
    overlaps = requested.earliest <= seen.latest and seen.earliest <= requested.latest
    return overlaps and requested.new == seen.new
