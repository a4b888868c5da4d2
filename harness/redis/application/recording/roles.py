"""What a replica has answered, because the application asked for that.

Replies don't tell. An application that reads from replicas on purpose says READONLY in a cluster,
or connects to a node that is no primary. Such reads may be old, so around a failover they count as
those of a replica, and as those of a primary once the node certainly is one: each is decided by its
own time. Transactions and scripts may be such reads, too. Where an application stays with a primary
that was replaced, or comes to one that is replaced a moment later and never hears of it, it did not
ask for old data: these are reads of a primary.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from harness.history.events import NodeRole
from harness.redis.application.recording.performed import Performed

MARGIN_NS: Final = 1_000_000_000  # in which a failover is noticed by everybody
# Since when (in ns of the history) a shard has had which primary.
Primaries = Sequence[tuple[int, str, str | None]]


class Terms:
    """From when until when nodes were certainly the primary of a shard. The harness sees a new one
    only when it is one. When the former one ended, nobody knows within `MARGIN_NS`, unless it
    accepted a write then. `written`: when nodes did so."""

    def __init__(self, primaries: Primaries, written: Mapping[str, Sequence[int]]) -> None:
        self._terms: dict[str, list[tuple[float, float]]] = {}
        for number, (since, shard, node) in enumerate(primaries):
            before = any(its == shard for _, its, _ in primaries[:number])
            until = (time for time, its, _ in primaries[number + 1 :] if its == shard)
            begin = since if before else -float("inf")
            end = next(until, float("inf")) - MARGIN_NS
            if node is not None:
                times = written.get(node, ())
                first, last = bisect_left(times, begin - MARGIN_NS), bisect_right(times, end)
                if before and first < len(times):
                    begin = min(begin, times[first])
                if last < (after := bisect_right(times, end + 2 * MARGIN_NS)):
                    end = times[after - 1]
                self._terms.setdefault(node, []).append((begin, end))

    def has(self, node: str, begin: int, end: int) -> bool:
        """Return whether a node certainly was a primary from one time to another."""
        return any(since <= begin and end <= until for since, until in self._terms.get(node, ()))

    def may_have(self, node: str, begin: int, end: int) -> bool:
        """Return whether a node may have been a primary at some time between two."""
        return not self._terms or any(
            since - MARGIN_NS <= end and begin <= until + 2 * MARGIN_NS
            for since, until in self._terms.get(node, ())
        )


class _ReportedRoles:
    """The roles that nodes reported. They also show primaries to which no client was routed, such
    as a stale primary, or one that was promoted long before the topology said so."""

    def __init__(self, said: Sequence[NodeRole]) -> None:
        self._by_node: dict[str, list[NodeRole]] = {}
        for each in said:
            self._by_node.setdefault(each.node, []).append(each)

    def was_replica(self, node: str, begin: int, end: int) -> bool:
        """Return whether no report suggests that a node was a primary between two times. While a
        node did not answer, it may have had the role that it reported before or afterwards."""
        reports = self._by_node.get(node, [])
        first = bisect_right(reports, begin, key=lambda each: each.since) - 1
        last = bisect_right(reports, end + MARGIN_NS, key=lambda each: each.since) - 1
        while first > 0 and reports[first].role is None:
            first -= 1
        while 0 <= last < len(reports) - 1 and reports[last].role is None:
            last += 1
        return all(each.role != "primary" for each in reports[max(first, 0) : last + 1])


def find_replicas(
    performed: Sequence[Performed],
    opened: Mapping[int, tuple[int, str]],
    primaries: Primaries,
    said: Sequence[NodeRole],
    since: Callable[[int], int],
    refused: Callable[[Performed], bool],
) -> None:
    """Find what replicas have answered. `opened`: when connections were opened, and the node at
    their end. `said`: see `RolesSeen`. `since`: returns a time as one of the history. `refused`:
    returns whether a replica would have refused a script, whatever its data."""
    terms = Terms(primaries, _written(performed, since))
    reported = _ReportedRoles(said)
    writers = {
        each.connection
        for each in performed
        if each.needs_primary and each.writes and each.type == "ok"
    }
    to_replicas = {
        number
        for number, (time, node) in opened.items()
        if primaries
        and number not in writers
        and not terms.has(node, since(time), since(time))
        and not _stayed_primary(node, since(time), primaries, said)
    }
    for each in performed:
        if each.connection in to_replicas and each.type == "ok" and refused(each):
            to_replicas.discard(each.connection)
    for each in performed:
        asked = each.by_replica or each.connection in to_replicas
        each.by_replica = False
        if each.needs_primary or not asked or each.words[0] == "WATCH":  # which tells no data
            continue
        called, returned = since(each.called), since(each.returned)
        if terms.has(each.node, called, returned):
            continue
        if not each.writes:
            each.by_replica = True
        elif not refused(each):
            if terms.may_have(each.node, called, returned) or not reported.was_replica(
                each.node, called, returned
            ):
                each.f = "other"  # a script may have changed the primary's data, or read old ones
            else:
                each.by_replica = True


def _stayed_primary(node: str, time: int, primaries: Primaries, said: Sequence[NodeRole]) -> bool:
    """Return whether clients were sent to a node at a time, and it called itself a primary from
    before then until `MARGIN_NS` later."""
    routed = {shard: its for since, shard, its in primaries if since <= time}
    if node not in routed.values():
        return False
    its = [each for each in said if each.node == node and each.since <= time + MARGIN_NS]
    last = bisect_right(its, time, key=lambda each: each.since) - 1
    return last >= 0 and all(each.role == "primary" for each in its[last:])


def _written(
    performed: Sequence[Performed], since: Callable[[int], int]
) -> Mapping[str, Sequence[int]]:
    """Return when nodes had accepted writes that a replica refuses."""
    found: dict[str, list[int]] = {}
    for each in performed:
        if each.needs_primary and each.writes and each.type == "ok":
            found.setdefault(each.node, []).append(since(each.returned))
    return {node: sorted(times) for node, times in found.items()}
