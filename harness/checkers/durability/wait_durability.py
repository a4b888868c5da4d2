"""Checks that writes which every replica has confirmed are never lost."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import accumulate

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.durability.ledger import Ledger
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN, freeze
from harness.history.keyed_values import elements_of, key_of, number_of, payload_of
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_count, join_with_and
from harness.topology import Shard
from harness.violations import TYPES

REPLICATED_WRITE_LOST = TYPES["replicated-write-lost"]
STALE_READ = TYPES["replicated-write-stale-read"]


class WaitDurability:
    """Checks that a `write` or `append` survives failovers if all replicas confirmed it.

    The completion of such a write is marked `everywhere`. The guarantee holds even with
    asynchronous replication, and at every node. A later read violates it by returning nothing, a
    value that the write had replaced, or a list without the element.

    Replicas confirm writes in memory, so a write and a read are not compared if a fault stopped a
    process in between. The same goes for a slot migration, because the replicas of the receiving
    shard get a key later than its primary. WAIT confirms only the replicas of one shard. In
    another shard, replicas and replaced primaries can lag for any time. After a migration, their
    reads are not compared either.
    """

    def __init__(self, stopping: Container[str], migrating: Container[str] = ()) -> None:
        """Name the fault kinds across which a write and a read are not compared.

        Args:
            stopping: The fault kinds that stop processes.
            migrating: The fault kinds that migrate slots.
        """
        self._stopping = stopping
        self._migrating = migrating

    def _exempt_spans(self, recorded: Recorded) -> Iterator[tuple[int, int]]:
        """Yield the range of history indices of each slot migration and each process stop."""
        for each in Faults.of(recorded).injected():
            if each.fault in self._migrating:
                end = None if each.effect.get("goes_on") else each.healing_index
                yield each.index, OPEN if end is None else end
            elif each.fault in self._stopping:
                yield each.index, each.index

    def _exemption_causes(self, recorded: Recorded) -> str:
        """Name the kinds of exempting faults that occurred."""
        faults = Faults.of(recorded).injected().names()
        causes = {"process exits": self._stopping, "slot migrations": self._migrating}
        return join_with_and(
            [cause for cause, kinds in causes.items() if any(fault in kinds for fault in faults)]
        )

    def check(self, recorded: Recorded, /) -> Verdict:
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.pairs:
            by_key.setdefault(key_of(p.invoke), []).append(p)
        findings = Findings(recorded)
        migrations = (f.index for f in Faults.of(recorded).injected() if f.fault in self._migrating)
        exempt = _ExemptSpans(
            self._exempt_spans(recorded), min(migrations, default=OPEN), _ShardMembers(recorded)
        )
        writes = reads = skipped = 0
        for pairs in by_key.values():
            ledger = Ledger.by_kind(pairs, reads={"read"})
            if replicated := sum(write.op.everywhere for write in ledger.acknowledged):
                writes += replicated
                ok_reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"]
                compared, exempted = _check_reads_of_key(ledger, ok_reads, exempt, findings)
                reads, skipped = reads + compared, skipped + exempted
        evidence = {"writes": writes, "reads": reads}
        if skipped:
            evidence["skipped_reads"] = skipped
        if findings:
            return findings.verdict(evidence)
        why = _summarize(writes, reads, skipped, self._exemption_causes(recorded))
        if not reads:
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        return Verdict(valid=True, why=why, evidence=evidence)


def _summarize(writes: int, reads: int, skipped: int, causes: str) -> str:
    """Return the message of a check that found no violation."""
    confirmed = f"WAIT confirmed {format_count(writes, 'write')} on every replica"
    if reads:
        checked = f"{confirmed}, and {format_count(reads, 'later read')} found none of them lost"
        unchecked = f"; the check skipped {format_count(skipped, 'other read')} because of {causes}"
        return checked + unchecked if skipped else checked
    if skipped:
        return f"{confirmed}, but the check skipped every later read because of {causes}"
    return (
        "no read followed a write that WAIT had confirmed on every replica, so there was nothing "
        "to check"
    )


class _ShardMembers:
    """The shards that the nodes had at the start of the run, and the permanent primaries."""

    def __init__(self, recorded: Recorded) -> None:
        found = recorded.record and recorded.record.found
        shards: Sequence[Shard] = found.shards if found else ()
        self._shard_of: dict[str | None, str] = {n: s.name for s in shards for n in s.nodes}
        first_primary = {shard.name: shard.primary for shard in shards}
        # The time of a failover is ignored, because clients learn of it after an unknown delay.
        self._permanent_primaries = set(first_primary.values()) - {
            first_primary.get(route.shard)
            for route in Primaries.of(recorded).routes
            if route.node not in (None, first_primary.get(route.shard))
        }

    def may_lag(self, write: Op, read: Op) -> bool:
        """Return whether the read's node may be a replica or stale primary of another shard.

        A node that joined during the run may belong to any shard.
        """
        shard = self._shard_of.get(read.node)
        if read.node == write.node or (shard and shard == self._shard_of.get(write.node)):
            return False
        return read.role != "primary" or read.node not in self._permanent_primaries


class _ExemptSpans:
    """The ranges of history indices during which a process stopped or slots migrated.

    Writes and reads are not compared across such a range.
    """

    def __init__(
        self, spans: Iterable[tuple[int, int]], first_migration: int, members: _ShardMembers
    ) -> None:
        """Create the ranges.

        Args:
            first_migration: The history index at which the first slot migration began.
        """
        self._first_migration = first_migration
        self._members = members
        ordered = sorted(spans)
        self._begins = [begin for begin, _ in ordered]
        self._ends = list(accumulate((end for _, end in ordered), max))  # running maximum

    def between(self, write: Pair, read: Pair) -> bool:
        """Return whether a process stop or slot migration lies between a write and a read.

        The interval runs from the invocation of the write to the end of the read. For a node of
        another shard that may lag, it includes all earlier migrations, which that node may have
        missed.
        """
        reply = read.outcome
        if reply.index > self._first_migration and self._members.may_lag(write.outcome, reply):
            return True
        begun = bisect(self._begins, _completion_index(read))
        return begun > 0 and self._ends[begun - 1] >= write.invoke.index


def _check_reads_of_key(
    ledger: Ledger, reads: list[Pair], exempt: _ExemptSpans, findings: Findings
) -> tuple[int, int]:
    """Check the reads of a key that follow a write which every replica confirmed.

    Returns how many of these reads were compared, and how many were exempt.
    """
    by_value = {number_of(w.pair.invoke): w.pair for w in ledger.acknowledged if w.op.f == "write"}
    replicated = sorted(
        (w.pair for w in ledger.acknowledged if w.op.everywhere), key=_completion_index
    )
    # Among the confirmed writes that completed before this read, the last to be invoked.
    latest: Pair | None = None
    appended: list[Pair] = []
    last_seen = cache(partial(_last_read_by_value, reads))
    count = skipped = at = 0
    for read in reads:
        while at < len(replicated) and _completion_index(replicated[at]) < read.invoke.index:
            if latest is None or replicated[at].invoke.index > latest.invoke.index:
                latest = replicated[at]
            appended.append(replicated[at])
            at += 1
        if latest is None:
            continue
        if exempt.between(latest, read):
            skipped += 1
            continue
        count += 1
        value = payload_of(read)
        if isinstance(value, list):
            known = [p for p in appended if not exempt.between(p, read)]
            lost = next((p for p in known if number_of(p.invoke) not in value), None)
            if lost is not None:
                saw = f"{format_count(len(value), 'value')} without it"
                _report_missed_write(findings, read, saw, None, lost, last_seen)
            continue
        shown = None if value is None else by_value.get(number_of(read))
        if value is None or (shown is not None and _completion_index(shown) < latest.invoke.index):
            seen = "nothing" if shown is None else str(value)
            _report_missed_write(findings, read, seen, shown, latest, last_seen)
    return count, skipped


def _last_read_by_value(reads: list[Pair]) -> dict[Hashable, int]:
    """Return, for each value, the invocation index of the last read that returned it."""
    return {
        freeze(value): read.invoke.index
        for read in reads
        for value in (
            elements_of(read) if isinstance(payload_of(read), list) else [number_of(read)]
        )
    }


def _report_missed_write(
    findings: Findings,
    read: Pair,
    saw: str,
    older: Pair | None,
    write: Pair,
    last_seen: Callable[[], Mapping[Hashable, int]],
) -> None:
    """Report a read that missed a confirmed write, as a stale read or as a lost write.

    It is a stale read if a later read returned the write's value.

    Args:
        findings: Receives the violation.
        read: The incorrect read.
        saw: A description of the read's result.
        older: The earlier acknowledged write whose value the read returned, if any.
        write: The confirmed write that the read missed.
        last_seen: Returns the result of `_last_read_by_value` for the key.
    """
    key, value = key_of(write.invoke), number_of(write.invoke)
    is_stale = last_seen().get(freeze(value), -1) > _completion_index(read)
    rows = [
        *([] if older is None else [(older, f"write {saw}")]),
        (write, f"write {value}, on every replica"),
        (read, f"read {saw}"),
    ]
    findings.report(
        STALE_READ if is_stale else REPLICATED_WRITE_LOST,
        rows,
        key=key,
        value=value,
        first=write,
        wrong=read,
        saw=saw,
        lost=[] if is_stale else [write],
    )


def _completion_index(pair: Pair) -> int:
    assert pair.done is not None
    return pair.done.index
