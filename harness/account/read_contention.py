"""Which reads began while a write to the same key was in flight.

A database that hides uncommitted writes, as MemoryDB does, delays exactly those reads. They are
classified at their invocation, because a slow read would overlap more writes whatever delayed it.
"""

from array import array
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from harness.history.columns import OPEN
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.table import OperationTable, aspect_of
from harness.native import _core


class ReadContention(NamedTuple):
    """The primary's successful plain reads under load, by the state of their key."""

    write_in_flight: OperationTable
    no_write_in_flight: OperationTable

    @classmethod
    def of(
        cls, recorded: Recorded, reads: Collection[str], keys_of: Callable[[Op], Sequence[str]]
    ) -> ReadContention | None:
        """Classify the reads; return None unless `keys_of` is marked `depends_only_on_key`.

        A write with an unknown outcome is in flight until its client stops waiting.
        """
        if aspect_of(keys_of) != "key":
            return None
        table = recorded.primary_table.where(
            lambda p: p.type == "ok" or (p.done and p.type == "info" and p.invoke.f not in reads)
        ).between("began", high=recorded.planned_end)
        if recorded.final_index is not None:
            table = table.between("call", high=recorded.final_index)
        table = table.sorted_by("call")
        overlap = _core.subtract(_written_until(table, reads, keys_of), table.column("call"))
        forms = plain_forms(table.where(lambda p: p.invoke.f in reads))

        def reads_with_overlap(low: int, high: int) -> OperationTable:
            positions = _core.rows_between(overlap, _core.row_numbers(len(table)), low, high)
            selected = OperationTable(table.source, _core.take(table.rows, positions))
            return selected.where(lambda p: p.invoke.f in reads and p.invoke.how in forms)

        return cls(reads_with_overlap(1, OPEN), reads_with_overlap(-OPEN, 0))


def plain_forms(reads: OperationTable) -> Collection[str | None]:
    """Return the values of `Op.how` of the reads whose latency represents a client's read.

    Variants such as a read in MULTI test correctness, and their latency includes other work. They
    count only if none of the reads is plain.
    """
    forms = reads.groups(lambda p: p.invoke.how).keys()
    return {None} if None in forms else set(forms)


def _written_until(
    table: OperationTable, reads: Collection[str], keys_of: Callable[[Op], Sequence[str]]
) -> memoryview:
    """Return, for each operation, the last completion index of its key's writes invoked so far."""
    # The completions of reads become negative, so that they have no effect on the maximum.
    width = table.latest("ret", 0) + 1
    shifts, column = table.encode(lambda p: width if p.invoke.f in reads else 0)
    column = _core.take(array("q", shifts), column)
    column = _core.subtract(table.column("ret"), column)
    keys, key_ids = table.encode(lambda p: tuple(keys_of(p.invoke)), "key")
    return _core.running_max_in_groups(column, key_ids, len(keys))
