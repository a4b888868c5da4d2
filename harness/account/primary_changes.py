"""The one list of a run's promotions, which stories, timelines, causes and counts read.

It merges the polled lineage (or else the reported roles), the requests, and the clients' routes.
Times are in ns.
"""

import re
from collections.abc import Collection, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from harness.account.epoch_tree import EpochTree
from harness.account.faults import Faults
from harness.account.migrations import migrations_between
from harness.account.polled_lineage import Term, polled_lineage
from harness.account.primaries import POLL_SKEW_NS, Failover, Primaries, Role, Route
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.history.columns import OPEN
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded

LATE_PROMOTION_NS: Final = 10_000_000_000  # a request that timed out may still be executed


class Change(NamedTuple):
    """A promotion, which happened between `earliest` and `latest`.

    Attributes:
        old, new: The primaries; None if unknown.
        request: The fault that asked for the promotion; None if the servers decided by themselves.
        seen: When a poll, a route or a reply first showed the new primary; OPEN if none did.
    """

    old: str | None
    new: str | None
    earliest: int
    latest: int
    request: FaultSpan | None = None
    seen: int = OPEN

    @property
    def command(self) -> str:
        """The command that requested the promotion, such as `CLUSTER FAILOVER`, if it is known."""
        how = "" if self.request is None else str(self.request.details.get("how", ""))
        return re.sub(r"^FAILOVER TO \S+ \d+", "FAILOVER", how)  # `new` names the replica

    @property
    def time(self) -> int:
        """The time that outputs print: by when `new` was the primary, or else of the request."""
        return min(self.seen, self.latest) if self.new else self.earliest

    @property
    def probably_after(self) -> int:
        """A lower bound for measurements, which unlike `earliest` assumes punctual polls."""
        return max(self.earliest, self.time - PROMOTION_DETECTION_DELAY_NS)

    @property
    def onset(self) -> int:
        """When the harness requested the promotion, or else discovered it."""
        return self.earliest if self.request else self.latest

    def __str__(self) -> str:
        kind = self.command or ("requested failover" if self.request else "failover")
        old = f" from {self.old}" if self.old and self.new else ""
        new = f" to {self.new}" if self.new else ""
        return f"the {kind}{old}{new} at {self.time / 1e9:.3f} s"


# The promotions that polls show by number, and the number to which each switch of clients belongs.
_Matched = tuple[dict[int, Change], dict[Failover, int]]


class PrimaryChanges:
    """The promotions of a run, including those that clients never used.

    Attributes:
        changes: In time order.
        by_term: The promotion that began each term of the polled lineage, by the term's number.
        followed: The promotion behind each switch of the clients, in the order of the switches.
        disputed: The elections that only the routes show, although the run has a lineage.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._recorded, self._faults = recorded, Faults.of(recorded)
        self._primaries = Primaries.of(recorded)
        tree = polled_lineage(recorded)
        if tree is None:
            polled, followed = self._match_reported_roles()
        else:
            polled, followed = self._match_lineage(tree)
        observed = dict(polled)
        for number, switch in enumerate(self._primaries.failovers, 1):
            routed = Change(switch.old, switch.new, switch.time - POLL_SKEW_NS, switch.time)
            own = observed.setdefault(followed.setdefault(switch, -number), routed)
            shown = self._first_shown(switch, own.earliest)
            observed[followed[switch]] = own._replace(seen=min(own.seen, shown))
        requests = self._faults.where(lambda each: each.facts.moves_primary or each.promoted)
        unmatched = [*map(_requested, requests)]
        for number, change in sorted(observed.items(), key=lambda each: each[1].latest):
            if (request := next((r for r in unmatched if _is(r, change)), None)) is not None:
                unmatched.remove(request)
                if not self._may_be_elected(change, request):
                    observed[number] = request._replace(seen=max(request.earliest, change.time))
        self.changes = sorted([*observed.values(), *unmatched], key=lambda each: each.latest)
        self.followed = {each: observed[followed[each]] for each in self._primaries.failovers}
        self.by_term = {} if tree is None else {number: observed[number] for number in polled}
        only_routed = (each for number, each in observed.items() if number not in polled)
        self.disputed = [] if tree is None else [e for e in only_routed if e.request is None]

    @classmethod
    def of(cls, recorded: Recorded) -> PrimaryChanges:
        return recorded.derived(cls)

    def promoted_at(self, route: Route) -> int:
        """Return when a route's node was promoted; the start of the route if it was not."""
        for switch, change in self.followed.items():
            if (switch.shard, switch.time) == (route.shard, route.since) and route.node:
                return change.time
        return route.since

    def _may_be_elected(self, seen: Change, request: Change) -> bool:
        """Return whether an election may have promoted a node just before a request for that.

        A Sentinel accepts the request while another Sentinel's failover is in progress.
        """
        if request.command != "SENTINEL FAILOVER" or request.earliest <= seen.earliest:
            return False
        earlier = self._faults.possibly_active(seen.earliest)
        return any(seen.old in each.victims.union(*each.blocked_links) for each in earlier)

    def _match_lineage(self, tree: EpochTree[Term]) -> _Matched:
        polled = {number: self._dated_by_replies(c) for number, c in _of_terms(tree).items()}
        followed: dict[Failover, int] = {}
        for switch in self._primaries.failovers:
            own = [
                number
                for number, each in polled.items()
                if each.new == switch.new and each.earliest <= switch.time
                if switch.time - POLL_SKEW_NS <= tree.epochs[number].overwritten_by
            ]
            if own and own[-1] not in followed.values():
                followed[switch] = own[-1]
        return polled, followed

    def _dated_by_replies(self, change: Change) -> Change:
        """A client may reach the new primary before the next poll does."""
        ended = self._recorded.primary_table.between("ended", change.earliest, change.latest)
        served = ended.succeeded().where(
            lambda p: p.outcome.node == change.new and p.outcome.role != "replica"
        )
        return change._replace(seen=min([change.latest, *served.column("ended")]))

    def _first_shown(self, switch: Failover, earliest: int) -> int:
        """Return when a node first replied as a primary, which may precede the clients' switch."""
        own = self._recorded.table.between("ended", high=switch.time).succeeded()
        own = own.where(lambda p: p.outcome.node == switch.new)
        as_replica = own.where(lambda p: p.outcome.role == "replica").latest("ended", 0)
        if any(as_replica <= r.since < switch.time for r in self._primaries.routes_to(switch.new)):
            return switch.time  # the replies may belong to the node's earlier term
        as_primary = own.between("ended", max(as_replica, earliest)).where(
            lambda p: p.outcome.role == "primary" or self._recorded.on_primary(p)
        )
        return min([switch.time, *as_primary.column("ended")])

    def _match_reported_roles(self) -> _Matched:
        polled: dict[int, Change] = {}
        followed: dict[Failover, int] = {}
        for number, (before, report) in enumerate(self._reported_promotions()):
            # A silent node reports its role long after clients were sent to it.
            earliest, latest = before.since, report.since + POLL_SKEW_NS
            switches = (e for e in self._primaries.failovers if e.new == report.node)
            switch = next((each for each in switches if earliest <= each.time <= latest), None)
            if switch is None:
                polled[number] = Change(
                    None, report.node, report.since - POLL_SKEW_NS, report.since
                )
            elif switch not in followed:
                seen, followed[switch] = min(report.since, switch.time), number
                polled[number] = Change(
                    switch.old, switch.new, seen - POLL_SKEW_NS, switch.time, seen=seen
                )
        return polled, followed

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
