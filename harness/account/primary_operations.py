"""The operations that built-in clients sent to the primary, and the outages that they show."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import replace

from harness.account.attempts import Attempt, Attempts, intended_wait_ns
from harness.account.doomed_writes import DoomedPeriod
from harness.account.intervals import Window, long_gaps, uncovered_share
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, OutageFinder
from harness.account.service import ServiceState
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages, program_finder
from harness.history.columns import OPEN
from harness.history.events import Settled
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.routine_failures import CONFLICTS_IN_OUTAGE, is_conflict, is_routine_failure
from harness.history.table import OperationTable, aspect_of

# Some reads are sent as a write command that changes nothing. These errors spare all other reads.
_WRITE_REFUSALS = ("MISCONF", "NOREPLICAS", "OOM")


class PrimaryOperations:
    """The operations meant for the primary, without routine failures.

    Attributes:
        with_final: All such operations. The other tables exclude the final operations.
    """

    def __init__(
        self,
        recorded: Recorded,
        reads: Collection[str],
        keys_of: Callable[[Op], Sequence[str]],
        primary_part: Callable[[Pair], Pair | None] | None,
        wrote: Callable[[Op], bool | None] | None,
        waits_s: Mapping[str, float],
        locked_out: Sequence[Window] = (),
    ) -> None:
        self._waits_s = waits_s
        self._recorded, self._keys_of, self._wrote = recorded, keys_of, wrote
        table = recorded.table.where(
            lambda p: p.invoke.node is None and not is_routine_failure(p.done or p.invoke)
        )
        if primary_part is not None:
            parts = (primary_part(p) if recorded.on_primary(p) else p for p in table)
            table = OperationTable.of([part for part in parts if part is not None])
        self.with_final, final = table, recorded.final_index
        self.all = table if final is None else table.between("call", high=final)
        by_is_read = self.all.groups(lambda p: p.invoke.f in reads)
        self.reads = by_is_read.get(True, table[:0]).where(
            lambda p: not (p.done and (p.done.error or "").startswith(_WRITE_REFUSALS))
        )
        self.writes = by_is_read.get(False, table[:0])
        settled = (e.ended for e in recorded.events.of(Settled) if e.error is None)
        self._finder = OutageFinder(
            clients="steady",
            begin=recorded.began_at,
            end=min(self.all.latest("ended", recorded.began_at), program_finder(recorded).end),
            state=ServiceState.of(recorded),
            settled=next(settled, None),
            locked_out=locked_out,
        )

    def attempts(self, table: OperationTable) -> Attempts:
        return Attempts.of_table(self._without_conflicts(table), self._recorded, self._waits_s)

    def _without_conflicts(self, table: OperationTable) -> OperationTable:
        """Omit conflicts, unless they persist or hang while nothing succeeds."""
        by_is_conflict = table.groups(lambda p: is_conflict(p.done or p.invoke))
        if True not in by_is_conflict:
            return table
        conflicts, others = by_is_conflict[True], by_is_conflict.get(False, table[:0])
        successes, parts = others.succeeded().sorted_by("ended").column("ended"), [others.rows]
        for since, until in long_gaps(successes, 0, self._finder.end, MIN_OUTAGE_NS):
            inside = conflicts.between("ended", since).between("began", high=until)
            latencies = zip(inside, inside.column("began"), inside.column("ended"), strict=True)
            if len(inside) >= CONFLICTS_IN_OUTAGE or any(
                ended - began >= intended_wait_ns(p.invoke, self._waits_s) + MIN_OUTAGE_NS
                for p, began, ended in latencies
            ):
                parts.append(inside.rows)
        return OperationTable(table.source, memoryview(b"".join(parts)).cast("q"))

    def by_shard(self, table: OperationTable) -> dict[str, OperationTable]:
        """Group operations by shard, if there are shards. An unknown shard has the name ""."""
        shards, keys_of = Shards.of(self._recorded), self._keys_of
        if not shards.ranges:
            return {}
        groups = table.groups(
            lambda p: next(map(shards.of_key, keys_of(p.invoke)), ""), aspect_of(keys_of)
        )
        return {shard: groups[shard] for shard in sorted(groups)}

    def write_outages(self, slow_ns: int, *, steady: bool) -> WriteOutages:
        finder = self._finder if steady else program_finder(self._recorded)
        everything = self.attempts(self._without_no_ops(self.writes))
        by_shard = {
            shard: self.attempts(self._without_no_ops(own))
            for shard, own in self.by_shard(self.writes).items()
        }
        return WriteOutages(self._recorded, replace(finder, slow_ns=slow_ns), everything, by_shard)

    def _without_no_ops(self, writes: OperationTable) -> OperationTable:
        """Omit the successes around a failure that changed nothing, and so end no write outage.

        A server that refuses writes still completes a compare-and-set that finds another value.
        That shows only in the value, so just the neighbours of a sample of failures are decoded.
        """
        wrote, failed = self._wrote, writes.where(lambda p: p.type != "ok").sorted_by("began")
        if wrote is None or not failed:
            return writes
        ok = writes.succeeded().sorted_by("ended")
        ended, failures = ok.column("ended"), failed.column("began")
        parts, start, at = [failed.rows], 0, 0
        while at < len(failures):
            first = end = bisect_left(ended, failures[at])
            while first > start and wrote(ok[first - 1].outcome) is False:
                first -= 1
            while end < len(ok) and wrote(ok[end].outcome) is False:
                end += 1
            parts.append(ok.rows[start:first])
            start = end
            at = bisect_left(failures, ended[end] + RESOLUTION_NS if end < len(ok) else OPEN)
        rows = memoryview(b"".join([*parts, ok.rows[start:]])).cast("q")
        return OperationTable(writes.source, rows)

    def discarded(self, periods: Sequence[DoomedPeriod], lost: Sequence[Pair] | None) -> set[int]:
        """Return the invocation indices of the successes that do not show available writes.

        These are the `lost` writes, and the successes between them in each period. Otherwise an
        operation that changed nothing, such as a read-only transaction, would hide the period.

        Args:
            lost: None if the workload cannot list its lost writes.
        """
        listed = {pair.invoke.index for pair in lost or ()}
        calls, wrote = set(listed), self._wrote or (lambda op: None)
        by_node = self.writes.succeeded().groups(lambda p: p.outcome.node) if periods else {}
        for node, since, until in periods:
            own = by_node.get(node, self.writes[:0])
            inside = own.between("began", since).between("ended", high=until)
            if lost is None:
                if any(wrote(pair.outcome) is not False for pair in inside):
                    calls.update(inside.column("call"))
            elif known := listed.intersection(inside.column("call")):
                first, last = min(known), max(known)
                calls.update(call for call in inside.column("call") if first <= call <= last)
        return calls

    def retained_writes(self, lost: Container[int]) -> Attempts:
        """Return the attempts to write, with those whose invocation index is `lost` as failures."""
        on_primary = self._recorded.on_primary
        by_success = self._without_conflicts(self._without_no_ops(self.writes)).groups(
            lambda p: p.type == "ok" and on_primary(p)
        )
        return Attempts.of(
            Attempt(began, ended, ok and call not in lost)
            for ok, rows in by_success.items()
            for call, began, ended in zip(
                rows.column("call"), rows.column("began"), rows.column("ended"), strict=True
            )
        )

    def windows(self, attempts: Attempts) -> list[Window]:
        """Return the outages that reduce the share of available time."""
        return self._finder.windows(attempts)

    def share_outside(self, windows: Sequence[Window]) -> float:
        """Return the share of the planned duration that no window covers."""
        return uncovered_share(windows, self._recorded.began_at, self._recorded.planned_end)
