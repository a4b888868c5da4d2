"""The operations that built-in clients sent to the primary, and the outages that they show."""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import cache
from itertools import chain, takewhile

from harness.account.attempts import Attempts, Times, WaitOf, deliberate_waits, premature_timeouts
from harness.account.doomed_writes import DoomedPeriod
from harness.account.intervals import Window, clipped, long_gaps, uncovered_share
from harness.account.kept_writes import KeptWriteGap, gap_around, gaps_around_downtime
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, Downtime, OutageFinder
from harness.account.service import ServiceState
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages, program_finder
from harness.history.columns import OPEN
from harness.history.events import Doubt, Settled
from harness.history.operations import CRASHED, Op, Pair
from harness.history.recorded import Recorded
from harness.history.table import OperationTable, aspect_of
from harness.history.values.routine_failures import (
    CONFLICTS_IN_OUTAGE,
    is_conflict,
    is_declined,
    is_routine_failure,
)

# Some reads are sent as a write command that changes nothing. These errors spare all other reads.
_WRITE_REFUSALS = ("MISCONF", "NOREPLICAS", "OOM")
PartsOf = Callable[[Pair], Sequence[Pair]]


class PrimaryOperations:
    """The operations meant for the primary, without routine failures and bugs of the client.

    Attributes:
        with_final: All such operations. The other tables exclude the final operations.
        refused_as_writes: The number of reads that `reads` omits, because they were sent as write
            commands and refused for that reason.
        shows_writes: Whether the workload can tell which successes wrote. If not, all successes
            count, so that only the lower bounds of write outages hold.
    """

    def __init__(
        self,
        recorded: Recorded,
        reads: Collection[str],
        keys_of: Callable[[Op], Sequence[str]],
        parts_of: PartsOf | None,
        wrote: Callable[[Op], bool | None],
        wait_of: WaitOf | None,
        locked_out: Sequence[Window] = (),
    ) -> None:
        self._wait_of = wait_of
        self._recorded, self._keys_of, self._wrote = recorded, keys_of, wrote
        table = recorded.table.where(
            lambda p: p.invoke.node is None and not is_routine_failure(p.done or p.invoke)
        )
        if any(each.what.what.startswith(CRASHED) for each in recorded.events.of(Doubt)):
            table = table.where(lambda p: not (p.done and CRASHED in (p.done.error or "")))
        if parts_of is not None:
            table = OperationTable.of(
                [part for p in table for part in (parts_of(p) if recorded.on_primary(p) else [p])]
            )
        self.with_final, final = table, recorded.final_index
        self.all = table if final is None else table.between("call", high=final)
        by_is_read = self.all.groups(lambda p: p.invoke.f in reads)
        all_reads = by_is_read.get(True, table[:0])
        self.reads = all_reads.where(
            lambda p: not (p.done and (p.done.error or "").startswith(_WRITE_REFUSALS))
        )
        self.refused_as_writes = len(all_reads) - len(self.reads)
        self.writes = by_is_read.get(False, table[:0])
        ok = self.writes.succeeded()
        self.shows_writes = any(wrote(p.outcome) for p in ok) or all(
            wrote(p.outcome) is not None for p in ok
        )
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
        return Attempts.of_table(self._without_conflicts(table), self._recorded, self._wait_of)

    def count_waits(self) -> int:
        """Return the number of writes whose deliberate wait was long enough to be deducted."""
        return len(deliberate_waits(self.writes, self._wait_of))

    def unobserved_gap(self, limit_ns: int) -> Window | None:
        """Return a period above the limit in which writes only timed out during their waits."""
        if not premature_timeouts(self.writes, self._wait_of):
            return None
        for writes in (self.writes, *self.by_shard(self.writes).values()):
            timeouts = premature_timeouts(writes, self._wait_of)
            successes = self.attempts(writes).successes.ended
            for gap in long_gaps(successes, self._finder.begin, self._finder.end, limit_ns):
                if inside := list(clipped(timeouts, *gap)):
                    since, until = min(a for a, _ in inside), max(b for _, b in inside)
                    if until - since > limit_ns:
                        return since, until
        return None

    def _without_conflicts(
        self, table: OperationTable, is_harmless: Callable[[Op], bool] = is_conflict
    ) -> OperationTable:
        """Omit conflicts or other harmless failures, unless they persist or hang in a long gap."""
        by_is_conflict = table.groups(lambda p: is_harmless(p.done or p.invoke))
        if True not in by_is_conflict:
            return table
        conflicts, others = by_is_conflict[True], by_is_conflict.get(False, table[:0])
        successes, parts = others.succeeded().sorted_by("ended").column("ended"), [others.rows]
        for since, until in long_gaps(successes, 0, self._finder.end, MIN_OUTAGE_NS):
            inside = conflicts.between("ended", since).between("began", high=until)
            latencies = zip(inside, inside.column("began"), inside.column("ended"), strict=True)
            if len(inside) >= CONFLICTS_IN_OUTAGE or any(
                ended - began >= (self._wait_of(p.invoke) if self._wait_of else 0) + MIN_OUTAGE_NS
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
        """Omit the successes near a failed or slow write that are not known to have written.

        A server that refuses writes still completes a compare-and-set that finds another value.
        That shows only in the value, so just the neighbours of a sample of failures are decoded.
        """
        if not self.shows_writes:
            return writes
        failed = writes.where(lambda p: p.type != "ok").sorted_by("began")
        ok = writes.succeeded().sorted_by("ended")
        began, ended, failures = ok.column("began"), ok.column("ended"), failed.column("began")
        omitted, at = set[int](), 0

        @cache
        def wrote(row: int) -> bool:
            return bool(self._wrote(ok[row].outcome))

        while at < len(failures):
            first = end = bisect_left(ended, failures[at])
            while first > 0 and not wrote(first - 1):
                first -= 1
            while end < len(ok) and not wrote(end):
                end += 1
            omitted.update(range(first, end))
            at = bisect_left(failures, ended[end] + RESOLUTION_NS if end < len(ok) else OPEN)
        if ok and ok.latencies()[-1] > RESOLUTION_NS:
            for slow, (since, until) in enumerate(zip(began, ended, strict=True)):
                if until - since > RESOLUTION_NS and wrote(slow):
                    rows = range(bisect_left(ended, since), bisect_left(ended, until))
                    passed = takewhile(lambda row: not wrote(row), rows)
                    omitted.update(r for r in passed if ended[r] - began[r] <= RESOLUTION_NS)
        if not omitted:
            return writes
        kept = array("q", (row for at, row in enumerate(ok.rows) if at not in omitted))
        return OperationTable(writes.source, memoryview(b"".join([failed.rows, kept])).cast("q"))

    def discarded(self, periods: Sequence[DoomedPeriod]) -> set[int]:
        """Return the invocation indices of the successes in the periods whose writes are lost.

        These include the operations that changed nothing, which would otherwise hide the period.
        """
        calls, wrote = set[int](), self._wrote
        by_node = self.writes.succeeded().groups(lambda p: p.outcome.node) if periods else {}
        for node, since, until in periods:
            own = by_node.get(node, self.writes[:0])
            inside = own.between("began", since).between("ended", high=until)
            if any(wrote(pair.outcome) is not False for pair in inside):
                calls.update(inside.column("call"))
        return calls

    def downtime(self, table: OperationTable, shard: str = "") -> Downtime:
        """Return when some operations were not served.

        With a `shard`, the clients may have had nothing to send to it for a while.
        """
        table = self._without_conflicts(table, is_declined)
        finder = self._finder
        if shard:
            finder = replace(finder, clients="shard", state=ServiceState.of(self._recorded, shard))
        return finder.downtime(Attempts.of_table(table, self._recorded, self._wait_of))

    def write_downtime(self, writes: OperationTable, shard: str = "") -> Downtime:
        return self.downtime(self._without_no_ops(writes), shard)

    def retained_downtime(self, lost: Collection[int], changed: Callable[[Op], bool]) -> Downtime:
        """Return the downtime of writes, if those whose invocation index is `lost` had failed.

        Args:
            changed: Returns whether a success changed data. A read-only transaction between two
                lost writes must not end their outage. Only the successors of those are decoded.
        """
        return self._finder.downtime(self._retained_attempts(self.writes, lost, changed))

    def longest_without_kept_write(
        self, lost: Collection[int], changed: Callable[[Op], bool]
    ) -> KeptWriteGap | None:
        """Return the longest such period of any shard; None if there was no outage and no loss.

        The arguments are those of `retained_downtime`.
        """
        tables = self.by_shard(self.writes) or {"": self.writes}
        by_shard = {
            name: self._retained_attempts(own, lost, changed) for name, own in tables.items()
        }
        finder = replace(self._finder, slow_ns=RESOLUTION_NS)
        kept = next(iter(by_shard.values())).successes.ended
        if len(by_shard) > 1:
            finder = replace(finder, clients="shard")
            kept = sorted(chain.from_iterable(own.successes.ended for own in by_shard.values()))
        gaps: list[KeptWriteGap] = []
        period = finder.begin, finder.end
        for shard, own in by_shard.items():
            state = ServiceState.of(self._recorded, shard)
            outages = replace(finder, state=state).find(own)
            gaps += [gap_around(outage, shard, own, kept, *period) for outage in outages]
            gaps += gaps_around_downtime(state.down, shard, kept, *period)
        if not gaps:
            return None
        gap = max(gaps, key=lambda each: each.length)
        during = tables[gap.shard].between("ended", gap.since, gap.until)
        count = sum(call in lost for call in during.column("call"))
        return gap._replace(shard=gap.shard if len(tables) > 1 else "", lost=count)

    def has_unread_writes(self) -> bool:
        """Return whether a key with an acknowledged write has no successful final operation."""
        table, final = self._recorded.table, self._recorded.final_index

        def keys(operations: OperationTable) -> set[str]:
            examples = operations.succeeded().examples(aspect_of(self._keys_of))
            return {key for pair in examples for key in self._keys_of(pair.invoke)}

        return final is None or not keys(self.writes) <= keys(table.between("call", final))

    def _retained_attempts(
        self, writes: OperationTable, lost: Collection[int], changed: Callable[[Op], bool]
    ) -> Attempts:
        writes = self._without_conflicts(self._without_no_ops(writes), is_declined)
        attempts = Attempts.of_table(writes, self._recorded, self._wait_of)
        if not lost:
            return attempts
        on_primary = self._recorded.on_primary
        ok = writes.where(lambda p: p.type == "ok" and on_primary(p)).sorted_by("ended")
        kept, failed = list[Window](), list(zip(*attempts.failures, strict=True))
        is_after_loss = False
        rows = zip(ok.column("call"), *attempts.successes, strict=True)
        for at, (call, began, ended) in enumerate(rows):
            if call in lost or not is_after_loss or changed(ok[at].outcome):
                is_after_loss = call in lost
                (failed if is_after_loss else kept).append((began, ended))
        return attempts._replace(successes=Times.of(kept), failures=Times.of(sorted(failed)))

    def share_outside(self, windows: Sequence[Window]) -> float:
        """Return the share of the planned duration that no window covers."""
        return uncovered_share(windows, self._recorded.began_at, self._recorded.planned_end)
