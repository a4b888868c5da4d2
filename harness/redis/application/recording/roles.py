"""Identifies the reads that an application deliberately sent to replicas.

A reply does not show the role of its server. An application that wants replica reads sends READONLY
in a cluster, or connects to a node that is not a primary. Such reads may be stale. Around a
failover they count as replica reads, and once the node is certainly a primary they count as primary
reads; each read is classified by its own time. Transactions and scripts can be replica reads too.

An application has not opted into stale data if it stays connected to a replaced primary, or
connects to a primary just before its replacement and is never notified. Those reads count as
primary reads.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from harness.history.events import NodeRole
from harness.redis.application.recording.performed import Performed

MARGIN_NS: Final = 1_000_000_000  # time within which everyone is assumed to notice a failover
# Changes of primary: (history time in ns, shard, new primary).
Primaries = Sequence[tuple[int, str, str | None]]


class Terms:
    """The intervals in which each node was certainly the primary of a shard.

    The harness observes a new primary only after its promotion. The end of the previous term is
    uncertain by `MARGIN_NS`, unless the old primary accepted a write in that period. `written` has
    the times at which each node accepted writes.
    """

    def __init__(self, primaries: Primaries, written: Mapping[str, Sequence[int]]) -> None:
        self._terms: dict[str, list[tuple[float, float]]] = {}
        for number, (since, shard, node) in enumerate(primaries):
            before = any(node_reports == shard for _, node_reports, _ in primaries[:number])
            until = (
                time for time, node_reports, _ in primaries[number + 1 :] if node_reports == shard
            )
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
        """Return whether a node was certainly a primary throughout an interval."""
        return any(since <= begin and end <= until for since, until in self._terms.get(node, ()))

    def may_have(self, node: str, begin: int, end: int) -> bool:
        """Return whether a node may have been a primary at any time in an interval."""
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
    """Set `by_replica` on the operations that count as replica reads.

    Args:
        performed: The operations, which are updated in place.
        opened: When each connection was opened, and to which node.
        primaries: The changes of each shard's primary.
        said: The roles that the nodes reported, see `RolesSeen`.
        since: Converts a time of the recorder's clock to history time.
        refused: Returns whether a replica would have refused an operation, regardless of its data.
    """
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
        opted_into_replica = each.by_replica or each.connection in to_replicas
        each.by_replica = False
        if (
            each.needs_primary or not opted_into_replica or each.words[0] == "WATCH"
        ):  # WATCH returns no data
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
                each.f = "other"  # a script may have written on a primary, or read stale data
            else:
                each.by_replica = True


def _stayed_primary(node: str, time: int, primaries: Primaries, said: Sequence[NodeRole]) -> bool:
    """Return whether a node was a stable primary at `time`.

    Clients must have been routed to it, and it must have reported the primary role from before
    `time` until `MARGIN_NS` later.
    """
    routed = {shard: node_reports for since, shard, node_reports in primaries if since <= time}
    if node not in routed.values():
        return False
    node_reports = [each for each in said if each.node == node and each.since <= time + MARGIN_NS]
    last = bisect_right(node_reports, time, key=lambda each: each.since) - 1
    return last >= 0 and all(each.role == "primary" for each in node_reports[last:])


def _written(
    performed: Sequence[Performed], since: Callable[[int], int]
) -> Mapping[str, Sequence[int]]:
    """Return, by node, the sorted times of accepted writes that a replica would refuse."""
    found: dict[str, list[int]] = {}
    for each in performed:
        if each.needs_primary and each.writes and each.type == "ok":
            found.setdefault(each.node, []).append(since(each.returned))
    return {node: sorted(times) for node, times in found.items()}
