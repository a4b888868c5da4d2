"""Who was the primary: where clients were routed, and which roles the nodes reported.

All times are in ns. `harness.account.primary_changes` lists and dates the promotions.
"""

from collections.abc import Hashable, Iterator, Sequence
from itertools import chain, pairwise, repeat
from typing import NamedTuple

from harness.history import events
from harness.history.columns import OPEN
from harness.history.recorded import Recorded

POLL_SKEW_NS = 2 * 10**9  # the polls of roles and of routes may date one change this far apart
Terms = Sequence[tuple[int, str]]  # (start time, primary) for each term of a shard


class Route(NamedTuple):
    """An interval in which a shard's clients were routed to one node, or to none.

    `until` is OPEN for the last route of a shard. `server` is `Shard.server`.
    """

    shard: str
    node: str | None
    since: int
    until: int
    server: str = ""


class Role(NamedTuple):
    """An interval in which a node's replies to role queries did not change.

    Attributes:
        role: `primary`, `replica`, or None while the node did not reply.
        history: A prefix of its replication id; empty if it has none.
        until: OPEN for the last interval of a node.
        epoch: Its configuration epoch, in a cluster or as the primary of Sentinels.
    """

    node: str
    role: str | None
    history: str
    since: int
    until: int
    epoch: int = 0


class Failover(NamedTuple):
    """The switch of a shard's clients to another server. The promotion may be much earlier.

    `old` equals `new` if a name, such as a primary endpoint, moved to the new primary.
    """

    shard: str
    old: str
    new: str
    time: int


class Primaries:
    """The primaries of a run. A history that does not name its primaries has no routes.

    Attributes:
        is_recorded: False for an imported history, and for a run that ended early.
        routes: The routes of all shards, in time order.
        roles: The roles of all nodes, in time order. Simulated nodes are not queried.
        terms: The successive primaries of each shard. A primary that returns continues its term.
            A server that clients reached under several names has the last of these names.
        failovers: The switches of the clients, in time order. They exclude restarts, and
            promotions that were abandoned before the database routed clients to the node.
    """

    def __init__(self, recorded: Recorded) -> None:
        routed = recorded.events.of(events.Primaries)
        self.is_recorded = bool(routed)
        changes = [
            (*change, server)
            for seen in (event.what for event in routed)
            for change, server in zip(seen.changes, chain(seen.servers, repeat("")), strict=False)
        ]
        changes.sort(key=lambda change: change[0])
        ends = _ends([(shard, since) for since, shard, _, _ in changes])
        self.routes = [
            Route(shard, node, since, until, server)
            for (since, shard, node, server), until in zip(changes, ends, strict=True)
        ]
        reports = [each for e in recorded.events.of(events.RolesSeen) for each in e.what.changes]
        reports.sort(key=lambda each: each.since)
        ends = _ends([(each.node, each.since) for each in reports])
        self.roles = [
            Role(each.node, each.role, each.history, each.since, until, each.epoch)
            for each, until in zip(reports, ends, strict=True)
        ]
        self.terms: dict[str, list[tuple[int, str]]] = {}
        servers: dict[str, str] = {}  # by shard: its latest primary
        for route in self.routes:
            terms = self.terms.setdefault(route.shard, [])
            if route.node is not None:
                server = route.server or route.node
                since = terms.pop()[0] if servers.get(route.shard) == server else route.since
                terms.append((since, route.node))
                servers[route.shard] = server
        self.failovers = [
            Failover(shard, old, new, time)
            for shard, terms in self.terms.items()
            for (_, old), (time, new) in pairwise(terms)
        ]
        self.failovers.sort(key=lambda each: each.time)

    @classmethod
    def of(cls, recorded: Recorded) -> Primaries:
        return recorded.derived(cls)

    @property
    def polled_nodes(self) -> list[str]:
        """The nodes that were queried for their role."""
        return list(dict.fromkeys(each.node for each in self.roles))

    def routes_to(self, node: str | None) -> list[Route]:
        """Return the intervals in which clients were routed to a node."""
        return [each for each in self.routes if each.node == node]

    def is_alias(self, report: Role) -> bool:
        """Return whether a node reported the role primary only as a second name of the primary."""
        routes = (r for r in self.routes if r.since < report.until and report.since < r.until)
        routed = {each.node for each in routes if each.server}
        return report.node not in routed and any(
            (each.role, each.history) == ("primary", report.history)
            for node in routed
            for each in self.roles_of(node)
        )

    def roles_of(self, node: str | None) -> list[Role]:
        """Return the successive roles of a node."""
        return [each for each in self.roles if each.node == node]

    def reported(self, node: str | None, role: str | None) -> list[tuple[int, int]]:
        """Return the intervals in which a node reported a role, or did not reply if it is None."""
        spans: list[tuple[int, int]] = []
        for each in self.roles_of(node):
            if each.role == role:
                continues = spans and spans[-1][1] == each.since
                spans.append((spans.pop()[0] if continues else each.since, each.until))
        return spans

    def silences(self, role: str) -> Iterator[Role]:
        """Yield the intervals in which a node that last reported `role` did not reply.

        `history` is the node's last replication id.
        """
        for node in self.polled_nodes:
            for before, each in pairwise(self.roles_of(node)):
                if before.role == role and each.role is None:
                    yield each._replace(history=before.history)

    def new_histories(self) -> Iterator[Role]:
        """Yield the reports in which a primary has a new replication id without a promotion.

        This happens after a restart, and again when the first replica reconnects.
        """
        for node in self.polled_nodes:
            moves = [each.time for each in self.failovers if each.old == each.new == node]
            for before, each in pairwise(r for r in self.roles_of(node) if r.role is not None):
                is_new = before.role == each.role == "primary" and before.history != each.history
                if is_new and not any(abs(time - each.since) <= POLL_SKEW_NS for time in moves):
                    yield each


def primary_at(terms: Terms, time: int) -> str | None:
    """Return a shard's latest primary at a time; None if it had none yet."""
    return next((node for since, node in reversed(terms) if since <= time), None)


def _ends(starts: Sequence[tuple[Hashable, int]]) -> list[int]:
    """Return for each (subject, time) the next time of the same subject, or OPEN."""
    following: dict[Hashable, int] = {}
    ends = []
    for subject, time in reversed(starts):
        ends.append(following.get(subject, OPEN))
        following[subject] = time
    return ends[::-1]
