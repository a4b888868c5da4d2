"""Identifies the reads that an application deliberately sent to replicas.

A reply does not show the role of its server. An application that wants replica reads sends READONLY
in a cluster, or connects to a node that is not a primary. Such reads may be stale. Each read is
classified by its own time: around a failover it counts as a replica read, and once the node is
certainly a primary it counts as a primary read. Transactions and scripts can be replica reads too.

An application has not opted into stale data if it stays connected to a replaced primary, or
connects to a primary just before its replacement and is never notified. Its reads then count as
primary reads.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from harness.history.events import NodeRole
from harness.plugins.applications.recording.records import RecordedOperation
from harness.plugins.applications.recording.scripts import ScriptRegistry
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.values import LongArgument
from harness.redis.history.recorded_commands import commands_in

# The time within which clients and the harness are assumed to notice a failover.
FAILOVER_MARGIN_NS: Final = 1_000_000_000
# Changes of primary: (history time in ns, shard, new primary).
Primaries = Sequence[tuple[int, str, str | None]]


class PrimaryTerms:
    """The intervals in which each node was certainly the primary of a shard.

    The harness observes a new primary only after its promotion. The end of the previous term is
    therefore uncertain by `FAILOVER_MARGIN_NS`, unless the old primary accepted a write in that
    period.
    """

    def __init__(self, primaries: Primaries, written: Mapping[str, Sequence[int]]) -> None:
        """Compute the terms of each node.

        Args:
            primaries: The observed changes of each shard's primary.
            written: The sorted times at which each node accepted writes that a replica would
                refuse.
        """
        self._terms: dict[str, list[tuple[float, float]]] = {}
        for number, (since, shard, node) in enumerate(primaries):
            has_predecessor = any(other_shard == shard for _, other_shard, _ in primaries[:number])
            later_changes = (
                time for time, other_shard, _ in primaries[number + 1 :] if other_shard == shard
            )
            begin = since if has_predecessor else -float("inf")
            end = next(later_changes, float("inf")) - FAILOVER_MARGIN_NS
            if node is not None:
                times = written.get(node, ())
                # A node that accepted a write was a primary at that time, so such writes extend its
                # interval as primary at either end.
                first, last = (
                    bisect_left(times, begin - FAILOVER_MARGIN_NS),
                    bisect_right(times, end),
                )
                if has_predecessor and first < len(times):
                    begin = min(begin, times[first])
                if last < (after := bisect_right(times, end + 2 * FAILOVER_MARGIN_NS)):
                    end = times[after - 1]
                self._terms.setdefault(node, []).append((begin, end))

    def was_primary_throughout(self, node: str, begin: int, end: int) -> bool:
        """Return whether a node was certainly a primary throughout an interval."""
        return any(since <= begin and end <= until for since, until in self._terms.get(node, ()))

    def may_have_been_primary(self, node: str, begin: int, end: int) -> bool:
        """Return whether a node may have been a primary at any time in an interval."""
        return not self._terms or any(
            since - FAILOVER_MARGIN_NS <= end and begin <= until + 2 * FAILOVER_MARGIN_NS
            for since, until in self._terms.get(node, ())
        )


class _ReportedRoles:
    """The roles that the nodes reported during the run.

    The reports also show primaries to which no client was routed, such as a stale primary, or a
    node that was promoted long before topology discovery reported it.
    """

    def __init__(self, role_reports: Sequence[NodeRole]) -> None:
        self._by_node: dict[str, list[NodeRole]] = {}
        for report in role_reports:
            self._by_node.setdefault(report.node, []).append(report)

    def was_replica(self, node: str, begin: int, end: int) -> bool:
        """Return whether the role reports are consistent with a node being a replica throughout an
        interval.

        An unreachable node may have had the role that it reported before or after the outage.
        """
        reports = self._by_node.get(node, [])
        first = bisect_right(reports, begin, key=lambda report: report.since) - 1
        last = bisect_right(reports, end + FAILOVER_MARGIN_NS, key=lambda report: report.since) - 1
        while first > 0 and reports[first].role is None:
            first -= 1
        while 0 <= last < len(reports) - 1 and reports[last].role is None:
            last += 1
        return all(report.role != "primary" for report in reports[max(first, 0) : last + 1])


def mark_replica_reads(
    performed: Sequence[RecordedOperation],
    opened: Mapping[int, tuple[int, str]],
    primaries: Primaries,
    said: Sequence[NodeRole],
    since: Callable[[int], int],
    refused: Callable[[RecordedOperation], bool],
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
    terms = PrimaryTerms(primaries, _write_times_by_node(performed, since))
    reported = _ReportedRoles(said)
    # A connection on which a write succeeded was meant for a primary, not for replica reads.
    writers = {
        op.connection for op in performed if op.needs_primary and op.writes and op.type == "ok"
    }
    replica_connections = {
        number
        for number, (time, node) in opened.items()
        if primaries
        and number not in writers
        and not terms.was_primary_throughout(node, since(time), since(time))
        and not _stayed_primary(node, since(time), primaries, said)
    }
    for op in performed:
        if op.connection in replica_connections and op.type == "ok" and refused(op):
            replica_connections.discard(op.connection)
    for op in performed:
        opted_into_replica = op.by_replica or op.connection in replica_connections
        op.by_replica = False
        # WATCH returns no data, so it cannot be stale.
        if op.needs_primary or not opted_into_replica or op.words[0] == "WATCH":
            continue
        called, returned = since(op.called), since(op.returned)
        if terms.was_primary_throughout(op.node, called, returned):
            continue
        if not op.writes:
            op.by_replica = True
        elif not refused(op):
            if terms.may_have_been_primary(op.node, called, returned) or not reported.was_replica(
                op.node, called, returned
            ):
                # The node's role is uncertain: the script may have written on a primary, or read
                # stale data on a replica. So its effect is unknown.
                op.f = "other"
            else:
                op.by_replica = True


def _stayed_primary(
    node: str, time: int, primaries: Primaries, role_reports: Sequence[NodeRole]
) -> bool:
    """Return whether a node was a stable primary at `time`.

    Clients must have been routed to it, and it must have reported the primary role from before
    `time` until `FAILOVER_MARGIN_NS` later.
    """
    routed = {shard: primary for since, shard, primary in primaries if since <= time}
    if node not in routed.values():
        return False
    node_reports = [
        report
        for report in role_reports
        if report.node == node and report.since <= time + FAILOVER_MARGIN_NS
    ]
    last = bisect_right(node_reports, time, key=lambda report: report.since) - 1
    return last >= 0 and all(report.role == "primary" for report in node_reports[last:])


def _write_times_by_node(
    operations: Sequence[RecordedOperation], to_history_time: Callable[[int], int]
) -> Mapping[str, Sequence[int]]:
    """Return, by node, the sorted times of accepted writes that a replica would refuse."""
    write_times: dict[str, list[int]] = {}
    for op in operations:
        if op.needs_primary and op.writes and op.type == "ok":
            write_times.setdefault(op.node, []).append(to_history_time(op.returned))
    return {node: sorted(times) for node, times in write_times.items()}


def replica_would_refuse(
    server: Server, registry: ScriptRegistry, operation: RecordedOperation
) -> bool:
    """Return whether a replica would have refused an operation, regardless of its data."""
    return operation.needs_primary or any(
        command[0] == "EVALSHA"
        and (text := registry.text(command[1])) is not None
        and server.begins_with_write(
            text, [arg.shown if type(arg) is LongArgument else arg for arg in command]
        )
        for command in commands_in(operation.words)
    )
