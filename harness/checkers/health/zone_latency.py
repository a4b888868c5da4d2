"""Groups operations by the zone of their client, relative to the primary that served them."""

import math
from array import array
from collections.abc import Collection, Iterator
from itertools import chain

from harness.account.read_contention import plain_forms
from harness.history.operations import Pair
from harness.history.record import Zones
from harness.history.recorded import Recorded
from harness.history.table import OperationTable


def operations_by_zone(
    recorded: Recorded, zones: Zones, reads: Collection[str]
) -> dict[str, dict[str, OperationTable]]:
    """Return the successes outside faults, by `write` or `read`, and then by the client's zone.

    That is `primary_zone` or `other_zones`. Empty groups are omitted.
    """
    table = _outside_faults(recorded, recorded.primary_table.succeeded())
    all_reads = table.where(lambda p: p.invoke.f in reads)
    forms = plain_forms(all_reads)
    kinds = {
        "write": table.where(lambda p: p.invoke.f not in reads),
        "read": all_reads.where(lambda p: p.invoke.how in forms),
    }
    found = {kind: _by_client_zone(operations, zones) for kind, operations in kinds.items()}
    return {kind: groups for kind, groups in found.items() if groups}


def _by_client_zone(operations: OperationTable, zones: Zones) -> dict[str, OperationTable]:
    def node_zone(pair: Pair) -> int | None:
        return zones.hosts.get(pair.outcome.node or "")

    def client_zone(pair: Pair) -> int | None:
        return zones.of_process(pair.invoke.process)

    parts: dict[str, list[OperationTable]] = {"primary_zone": [], "other_zones": []}
    for served_in, served in operations.groups(node_zone).items():
        for sent_from, sent in served.groups(client_zone, "process").items():
            if served_in is not None and sent_from is not None:
                parts["primary_zone" if served_in == sent_from else "other_zones"].append(sent)
    return {name: _joined(operations, tables) for name, tables in parts.items() if tables}


def _outside_faults(recorded: Recorded, table: OperationTable) -> OperationTable:
    """Return the operations before the final reads that overlap no fault."""
    if recorded.final_index is not None:
        table = table.between("call", high=recorded.final_index)
    parts = [
        table.between("began", since).between("ended", high=until)
        for since, until in _fault_free_intervals(recorded)
    ]
    return _joined(table, parts)


def _fault_free_intervals(recorded: Recorded) -> Iterator[tuple[int, int]]:
    since = recorded.began_at
    for fault in sorted(recorded.faults, key=lambda each: each.began):
        yield since, fault.began - 1
        if math.isinf(fault.possibly_until):
            return
        since = max(since, int(fault.possibly_until) + 1)
    yield since, recorded.ended_at


def _joined(whole: OperationTable, parts: list[OperationTable]) -> OperationTable:
    """Return the union of disjoint selections from a table."""
    rows = array("q", sorted(chain.from_iterable(part.rows for part in parts)))
    return OperationTable(whole.source, memoryview(rows))
