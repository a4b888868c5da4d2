"""Which reads began while a write to the same key was in flight.

A database that hides uncommitted writes, as MemoryDB does, delays exactly those reads. They are
classified at their invocation, because a slow read would overlap more writes whatever delayed it.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.table import OperationTable, aspect_of
from harness.native import _core


class ReadContention(NamedTuple):
    """The primary's successful reads under load, by the state of their key."""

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
        # Moving each key to its own range of indices lets one running maximum serve all keys.
        width = table.latest("ret", 0) + 1
        keys, key_ids = table.encode(lambda p: tuple(keys_of(p.invoke)), "key")
        offsets = _core.take(array("q", range(0, -width * len(keys), -width)), key_ids)
        calls = _core.subtract(table.column("call"), offsets)
        returns = _core.subtract(table.column("ret"), offsets)
        # The completions of reads move below their key's range, where they have no effect.
        kinds, kind_ids = table.encode(lambda p: p.invoke.f in reads)
        returns = _core.subtract(
            returns, _core.take(array("q", [width * is_read for is_read in kinds]), kind_ids)
        )
        positions = _core.row_numbers(len(table))
        order = _core.sort_rows(calls, positions)
        written_until = _core.running_max(_core.take(returns, order))
        overlap = _core.subtract(written_until, _core.take(calls, order))
        rows = _core.take(table.rows, order)

        def reads_with_overlap(low: int, high: int) -> OperationTable:
            selected = _core.take(rows, _core.rows_between(overlap, positions, low, high))
            return OperationTable(table.source, selected).where(lambda p: p.invoke.f in reads)

        return cls(reads_with_overlap(1, width), reads_with_overlap(-width, 0))
