"""Lists the promotions of a run, each with the request that caused it. Times are in ns."""

import re
from collections.abc import Collection, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from harness.account.epoch_tree import EpochTree
from harness.account.faults import Faults
from harness.account.migrations import migrations_between
from harness.account.polled_lineage import Term, polled_lineage
from harness.account.primaries import POLL_SKEW_NS, Primaries, Role
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded

LATE_PROMOTION_NS: Final = 10_000_000_000  # a request that timed out may still be executed


class Change(NamedTuple):
    """A promotion, which happened between `earliest` and `latest`.

    Attributes:
        old, new: The primaries; None if unknown.
        request: The fault that asked for the promotion; None if the servers decided by themselves.
    """

    old: str | None
    new: str | None
    earliest: int
    latest: int
    request: FaultSpan | None = None

    @property
    def command(self) -> str:
        """The command that requested the promotion, such as `CLUSTER FAILOVER`, if it is known."""
        how = "" if self.request is None else str(self.request.details.get("how", ""))
        return re.sub(r"^FAILOVER TO \S+ \d+", "FAILOVER", how)  # `new` names the replica

    @property
    def time(self) -> int:
        """The time by which outputs name the promotion: that of its request, or its discovery."""
        return self.earliest if self.request else self.latest

    def __str__(self) -> str:
        kind = self.command or ("requested failover" if self.request else "failover")
        old = f" from {self.old}" if self.old and self.new else ""
        new = f" to {self.new}" if self.new else ""
        return f"the {kind}{old}{new} at {self.time / 1e9:.3f} s"


class PrimaryChanges:
    """The promotions of a run, including those that clients never used.

    Attributes:
        changes: In time order.
        by_term: The promotion that began each term of the polled lineage, by the term's number.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._recorded, self._faults = recorded, Faults.of(recorded)
        self._primaries = Primaries.of(recorded)
        tree = polled_lineage(recorded)
        observed = dict(enumerate(self._without_ids())) if tree is None else _of_terms(tree)
        requests = self._faults.where(lambda each: each.facts.moves_primary or each.promoted)
        requested = [*map(_requested, requests)]
        unmatched = list(requested)
        for number, seen in observed.items():
            if (request := next((r for r in unmatched if _is(r, seen)), None)) is not None:
                unmatched.remove(request)
                observed[number] = seen if self._may_be_elected(seen, request) else request
        self.by_term = {} if tree is None else observed
        self.changes = sorted([*observed.values(), *unmatched], key=lambda each: each.latest)

    @classmethod
    def of(cls, recorded: Recorded) -> PrimaryChanges:
        return recorded.derived(cls)

    def _may_be_elected(self, seen: Change, request: Change) -> bool:
        """Return whether an election may have promoted a node just before a request for that.

        A Sentinel accepts the request while another Sentinel's failover is in progress.
        """
        if request.command != "SENTINEL FAILOVER" or request.earliest <= seen.earliest:
            return False
        earlier = self._faults.possibly_active(seen.earliest)
        return any(seen.old in each.victims.union(*each.blocked_links) for each in earlier)

    def _without_ids(self) -> list[Change]:
        """Return the promotions that the routes and the reported roles show."""
        found = [
            Change(each.old, each.new, each.time - POLL_SKEW_NS, each.time)
            for each in self._primaries.failovers
        ]
        for before, report in self._reported_promotions():
            # A silent node reports its role long after clients were sent to it.
            earliest, latest = before.since, report.since + POLL_SKEW_NS
            own = (c for c in found if c.new == report.node and earliest <= c.latest <= latest)
            seen = Change(None, report.node, report.since - POLL_SKEW_NS, report.since)
            if (routed := next(own, None)) is None:
                found.append(seen)
            elif seen.earliest < routed.earliest:
                found[found.index(routed)] = routed._replace(earliest=seen.earliest)
        return sorted(found, key=lambda each: each.latest)

    def _reported_promotions(self) -> Iterator[tuple[Role, Role]]:
        """Yield a node's last report as a replica, with its first report as a primary."""
        for node in self._primaries.polled_nodes:
            for before, each in pairwise(r for r in self._primaries.roles_of(node) if r.role):
                is_promoted = (before.role, each.role) == ("replica", "primary")
                if is_promoted and not self._primaries.is_alias(each):
                    yield before, each

    def are_in_different_shards(self, change: Change, other: Change, time: int) -> bool:
        """Return whether two promotions certainly were in different shards.

        Slots and nodes that moved after `time` are ignored.
        """
        shard, others = (self._routed_shard(each.old, each.latest) for each in (change, other))
        if shard and others and shard != others:
            return True
        return not self.may_share_data(change.old, other.new, time)

    def _routed_shard(self, node: str | None, time: int) -> str | None:
        """Return the shard whose clients were last sent to a node by a time."""
        routes = self._primaries.routes_to(node) if node else []
        return next((each.shard for each in reversed(routes) if each.since <= time), None)

    def shard_of(self, node: str, time: int) -> str | None:
        """Return the shard that a node last served by a time, or else its initial shard."""
        found = self._recorded.record and self._recorded.record.found
        initial = (each.name for each in (found.shards if found else ()) if node in each.nodes)
        return self._routed_shard(node, time) or next(initial, None)

    def may_share_data(self, node: str | None, other: str | None, time: int) -> bool:
        """Return False if two nodes have been in different shards until a time."""
        found = self._recorded.record and self._recorded.record.found
        if not (node and other and found):
            return True
        migrations = migrations_between(0, time, self._recorded)
        if all(any(m.involves(self.shard_of(e, time)) for m in migrations) for e in (node, other)):
            return True
        return not any((node in each.nodes) != (other in each.nodes) for each in found.shards)

    def demoted_at(self, change: Change, node: str | None) -> float:
        """Return when a node first reported the role replica after a promotion began; else inf."""
        if not self._primaries.roles:
            return change.latest
        spans = self._primaries.reported(node, "replica")
        return next((since for since, _ in spans if change.earliest < since), float("inf"))

    def faults_that_emptied(
        self, change: Change, since: int, slots: Collection[int] = ()
    ) -> list[FaultSpan]:
        """Return the faults after which a promoted replica may lack data of some slots."""
        shard = self.shard_of(change.new, change.latest) if change.new else None
        migrations = migrations_between(since, change.latest, self._recorded)
        restarts = self._faults.possibly_active(since, change.latest).where(
            lambda each: not each.facts.keeps_memory and not each.facts.has("reshards")
        )
        return [
            *(each for each in restarts if change.new in each.victims or not each.victims),
            *(each.fault for each in migrations if each.concerns(slots, shard)),
        ]


def _of_terms(tree: EpochTree[Term]) -> dict[int, Change]:
    changes = {}
    for number, fork in tree.forks.items():
        term, old = tree.epochs[number], tree.epochs[fork.parent].node
        if term.restart is None:
            changes[number] = Change(
                None if old == term.node else old, term.node, term.after, term.since
            )
    return changes


def _requested(fault: FaultSpan) -> Change:
    new = fault.promoted or fault.effect.get("new")
    latest = fault.injected + (0 if new and fault.happened else LATE_PROMOTION_NS)
    return Change(fault.details.get("old"), new, fault.began, latest, fault)


def _is(requested: Change, seen: Change) -> bool:
    """Return whether an observed promotion is the one that a fault requested."""
    overlaps = requested.earliest <= seen.latest and seen.earliest <= requested.latest
    return overlaps and requested.new == seen.new
