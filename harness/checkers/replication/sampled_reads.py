"""Checks the sampled reads of registers at replicas: their values, staleness and convergence.

A register shows only one value, so the order of its versions comes from real time: a write is newer
than a value if it was invoked after that value had been written.
"""

from bisect import bisect_right
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from harness.account.doomed_writes import DoomedWrites
from harness.account.faults import Faults
from harness.checkers.finding_table import Row
from harness.checkers.findings import Findings, violation_count
from harness.checkers.replication.replica_reads import (
    Converged,
    FinalReads,
)
from harness.checkers.replication.staleness import MissedWrite, ReadStaleness, Staleness
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import OPEN
from harness.history.event_types.replica_samples import ReplicasSampled, SampledRead
from harness.history.operations import Op, OpType, Pair
from harness.history.recorded import Read, Recorded
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.values.keyed_values import key_of
from harness.violations import TYPES

NEVER_WRITTEN = TYPES["replica-value-never-written"]
NOT_CONVERGED = TYPES["replica-values-not-converged"]


def sampled_reads(recorded: Recorded) -> list[SampledRead]:
    """Return the run's sampled reads, including those that failed, in order of completion."""
    return [read for event in recorded.events.of(ReplicasSampled) for read in event.what.reads]


def sampled_read_checkers(recorded: Recorded, *, promised: bool) -> dict[str, Checker]:
    """Return the checks of the sampled reads by id.

    Args:
        promised: Whether the target guarantees that its replicas follow the primary.
    """
    nodes = sorted({read.node for read in sampled_reads(recorded) if read.final})
    return {
        # No kind of replication, however weak, allows a value that nobody wrote.
        "node-values": _RequiredIfPromised(SampledValues(), promised=True),
        "converged": _RequiredIfPromised(SampledConvergence(nodes), promised=promised),
        "staleness": SampledStaleness(),
    }


class _RequiredIfPromised:
    """Lets a check decide the verdict only if the target promises its property.

    An unknown result decides nothing, because a short run may sample too little.
    """

    def __init__(self, checker: Checker, *, promised: bool) -> None:
        self._checker = checker
        self._promised = promised

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._checker.check(recorded)
        if verdict.valid is False and not self._promised:
            excused = exempt(Excuse.REPLICA, "violated", violation_count(verdict), ANOMALY)
            verdict = replace(verdict, exemptions=excused)
        return replace(verdict, judged=self._promised and verdict.valid != UNKNOWN)


def completion_of(read: SampledRead) -> Op:
    """Return a sampled read as the completion of an operation. It has no index in the history."""
    type_: OpType = "ok" if read.error is None else "fail"
    return Op(-1, read.replied, type_, -1, "read", [read.key, read.value], read.error, read.node)


def row_of(read: SampledRead) -> Row:
    """Return a sampled read as a row of a violation's table."""
    return _row(read.node, read.sent, read.replied, read.error or _shown(read.value))


def _row(node: str, sent: int, replied: int, result: str) -> Row:
    who = f"the replica reader at {node}"
    return Row(begin_s=sent / 1e9, end_s=replied / 1e9, who=who, what=f"read {result}")


def _shown(value: int | None) -> str:
    return "nil" if value is None else str(value)


class _Write(NamedTuple):
    """A write that may have taken effect. Times are in ns.

    Attributes:
        acknowledged: None if the outcome is unknown.
        node: The node that replied.
    """

    value: int
    invoked: int
    acknowledged: int | None
    node: str | None


def _writes_by_key(recorded: Recorded) -> dict[Hashable, list[_Write]]:
    """Return the writes that may have taken effect on each sampled key."""
    writes: dict[Hashable, list[_Write]] = {read.key: [] for read in sampled_reads(recorded)}
    attempts = recorded.table.where(lambda p: p.invoke.f != "read" and p.type != "fail")
    for p in attempts.where(lambda p: key_of(p.invoke) in writes, "key"):
        if (value := _written_value(p)) is not None:
            acknowledged = p.outcome.time if p.type == "ok" else None
            write = _Write(value, p.invoke.time, acknowledged, p.outcome.node)
            writes[key_of(p.invoke)].append(write)
    return writes


def _written_value(pair: Pair) -> int | None:
    """Return the value of a write or a compare-and-set; None if the comparison failed."""
    _, argument = pair.value
    if pair.invoke.f == "write":
        written: int = argument
        return written
    expected, written, *found = argument
    return None if found and found[0] != expected else written


def _writes_shown_by(read: SampledRead, recorded: Recorded) -> list[_Write]:
    """Return the writes whose value a read may have returned. A plan may repeat a value."""
    writes = recorded.derived(_writes_by_key)[read.key]
    return [w for w in writes if w.value == read.value and w.invoked <= read.replied]


class SampledValues:
    """Checks that each sampled read returned nil, or a value that a client had already sent.

    If a write took effect although it failed, the primary's reply was wrong, and not the replica's.
    The checks of the primary and of the log report that.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        reads = sampled_reads(recorded)
        with_values = [read for read in reads if read.value is not None]
        failed = recorded.table.where(lambda p: p.invoke.f != "read" and p.type == "fail")
        # By key and value: when the first failed write was invoked.
        refused = {(key_of(p.invoke), _written_value(p)): p.invoke.time for p in reversed(failed)}
        wrong = [
            read
            for read in with_values
            if not _writes_shown_by(read, recorded)
            and refused.get((read.key, read.value), OPEN) > read.replied
        ]
        wrong += [read for read in reads if completion_of(read).is_wrong_reply]
        findings = Findings(recorded)
        for read in wrong:
            findings.report(
                NEVER_WRITTEN,
                key=read.key,
                nodes=[read.node],
                time=read.replied,
                value=read.value,
                more=[row_of(read)],
                read=read,
            )
        evidence = {"reads": len(reads), "with_values": len(with_values)}
        if findings:
            return findings.verdict(evidence)
        if all(read.role == "primary" for read in with_values):
            why = "no replica read returned a value, so there was nothing to check"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = "the replicas returned only values that clients had written"
        return Verdict(valid=True, why=why, evidence=evidence)


class SampledConvergence(Converged):
    """Checks that all nodes return the same value for each key in the final sampled reads."""

    def _final_reads(self, recorded: Recorded, start: int) -> FinalReads:
        final = [read for read in sampled_reads(recorded) if read.final]
        reads = [
            Read(
                key=read.key,
                node=read.node,
                value=() if read.value is None else (read.value,),
                call=position,
                ret=position,
                called=read.sent,
                time=read.replied,
                process="",
                role=read.role,
            )
            for position, read in enumerate(final)
            if read.error is None
        ]
        replied = {(read.node, read.key): read.error is None for read in final}
        keys = sorted({read.key for read in final})
        return FinalReads(keys, reads, [each for each, ok in replied.items() if not ok])

    def _report(
        self, findings: Findings, recorded: Recorded, reads: Sequence[Read], after_s: float
    ) -> None:
        values = {r.node: _shown(r.value[0] if r.value else None) for r in reads}
        findings.report(
            NOT_CONVERGED,
            key=reads[0].key,
            nodes=list(values),
            time=reads[-1].time,
            more=[_row(r.node, r.called, r.time, values[r.node]) for r in reads],
            after_s=after_s,
            moment=recorded.healing_clause,
            values=values,
        )


def measure_sampled_staleness(recorded: Recorded) -> tuple[list[ReadStaleness], int]:
    """Return what `measure_staleness` returns for lists. Registers give no count of lost writes."""
    reads = [read for read in sampled_reads(recorded) if read.error is None]
    acknowledged = _acknowledged_writes(reads, recorded)
    faults = Faults.of(recorded).effective()
    first_seen: dict[tuple[int, int | None], int] = {}
    # By node and key: when the write of the newest value was invoked, and the last read of it.
    newest: dict[tuple[str, int], tuple[int, SampledRead]] = {}
    measured = []
    for read in reads:
        seen_at = first_seen.setdefault((read.key, read.value), read.replied)
        shown = _writes_shown_by(read, recorded)
        if read.final or read.role == "primary" or (read.value is not None and not shown):
            continue
        # The value had been written by this time. Nil precedes every write.
        written_by = max((w.acknowledged or seen_at for w in shown), default=-1)
        missed = [
            fate
            for write, fate in acknowledged[read.key]
            if written_by < write.invoked and fate.acknowledged < read.sent
        ]
        staleness = ReadStaleness.of(read.node, read.sent, missed)
        newest_invoked, earlier = newest.get((read.node, read.key), (-1, read))
        if written_by < newest_invoked:
            overlapping = sorted(faults.possibly_active(earlier.sent, read.replied).names())
            staleness = staleness._replace(backwards=True, faults=overlapping)
        elif shown:
            newest[read.node, read.key] = shown[0].invoked, read
        measured.append(staleness)
    return measured, 0


class SampledStaleness(Staleness):
    """Measures how far the sampled reads lag behind acknowledged writes."""

    _measure = staticmethod(measure_sampled_staleness)

    @staticmethod
    def _failed_reads(recorded: Recorded) -> list[str]:
        return [read.node for read in sampled_reads(recorded) if read.error and not read.final]


def _acknowledged_writes(
    reads: Sequence[SampledRead], recorded: Recorded
) -> dict[Hashable, list[tuple[_Write, MissedWrite]]]:
    """Return the acknowledged writes by key, each with its fate.

    A write is lost if it was doomed, or if the final read of its key returns an older value.
    """
    retained, doomed = _retained_writes(reads, recorded), DoomedWrites.of(recorded).periods
    final_values = _final_values(recorded)
    found: dict[Hashable, list[tuple[_Write, MissedWrite]]] = {}
    for key, writes in recorded.derived(_writes_by_key).items():
        final_written_by = OPEN
        if key in final_values:
            shown = [w.acknowledged or OPEN for w in writes if w.value == final_values[key]]
            final_written_by = -1 if final_values[key] is None else max(shown, default=OPEN)
        lagging, found[key] = set(retained[key]), []
        for write in writes:
            if (time := write.acknowledged) is not None:
                is_lost = final_written_by < write.invoked or any(
                    each.node == write.node and each.since <= write.invoked and time <= each.until
                    for each in doomed
                )
                found[key].append(
                    (write, MissedWrite(key, write.value, time, write in lagging, is_lost))
                )
    return found


def _final_values(recorded: Recorded) -> dict[Hashable, int | None]:
    if (start := recorded.final_index) is None:
        return {}
    final = recorded.primary_table.between("call", start).succeeded()
    return {key_of(p.invoke): p.value[1] for p in final if p.invoke.f == "read"}


def _retained_writes(
    reads: Sequence[SampledRead], recorded: Recorded
) -> dict[Hashable, list[_Write]]:
    """Return the writes by key, without those that may be lost instead of late.

    A later write hides the loss of an earlier write to a register. But a node replicates its writes
    in order, so a write was retained if the same node's next writes reached another node or a final
    read, and no fault began in between.
    """
    writes = recorded.derived(_writes_by_key)
    if recorded.fenced:  # a replaced primary acknowledges nothing
        return writes
    fault_starts = sorted(fault.began for fault in Faults.of(recorded))

    def period(write: _Write) -> tuple[str | None, int]:
        return write.node, bisect_right(fault_starts, write.invoked)

    retained_until: dict[tuple[str | None, int], int] = {}
    for read in reads:
        for write in _writes_shown_by(read, recorded):
            if read.final or read.node != write.node:
                before = retained_until.get(period(write), -1)
                retained_until[period(write)] = max(before, write.invoked)
    return {
        key: [w for w in of_key if w.invoked <= retained_until.get(period(w), -1)]
        for key, of_key in writes.items()
    }
