"""Checks that writes which every replica has confirmed are never lost."""

from bisect import bisect, bisect_left
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.replica_lag import ReplicaLag
from harness.checkers.durability.ledger import Ledger
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN, freeze
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import Excuse, Exemption, exempt, with_exemptions
from harness.history.values.keyed_values import elements_of, key_of, number_of, payload_of
from harness.topology import Shard
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

REPLICATED_WRITE_LOST = TYPES["replicated-write-lost"]
STALE_READ = TYPES["replicated-write-stale-read"]
NOT_GUARANTEED = "outside the guarantee of WAIT, "


class WaitDurability:
    """Checks that a `write` or `append` survives failovers if all replicas confirmed it.

    The completion of such a write is marked `everywhere`. The guarantee holds even with
    asynchronous replication, and at every node. A later read violates it by returning nothing, a
    value that the write had replaced, or a list without the element.

    The primary must have the write after any fault. Other nodes may be catching up. Replicas
    confirm writes in memory, so they may lack one if a fault stopped a process between the write
    and a read. The same goes for a slot migration, because the replicas of the receiving shard get
    a key later than its primary. WAIT confirms only the replicas of one shard. In another shard,
    replicas and replaced primaries can lag for any time after a migration. So can a replica that
    has left its shard, until it is seen to have caught up. Such reads are evaluated too, but their
    violations count only if the user names the check.
    """

    def __init__(self, stopping: Container[str], migrating: Container[str] = ()) -> None:
        """Name the fault kinds after which a replica may lack a confirmed write.

        Args:
            stopping: The fault kinds that stop processes.
            migrating: The fault kinds that migrate slots.
        """
        self._stopping = stopping
        self._migrating = migrating

    def check(self, recorded: Recorded, /) -> Verdict:
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.pairs:
            by_key.setdefault(key_of(p.invoke), []).append(p)
        comparison = _Comparison(recorded, _Excuses(recorded, self._stopping, self._migrating))
        writes = 0
        for pairs in by_key.values():
            ledger = Ledger.by_kind(pairs, reads={"read"})
            if replicated := sum(write.op.everywhere for write in ledger.acknowledged):
                writes += replicated
                ok_reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"]
                comparison.check_key(ledger, ok_reads)
        reads, skipped = comparison.guaranteed_reads, comparison.excused_reads.total()
        evidence = {"writes": writes, "reads": reads}
        if skipped:
            evidence["skipped_reads"] = skipped
        exemptions = comparison.exemptions()
        if comparison.findings:
            verdict = comparison.findings.verdict(evidence)
            return replace(verdict, exemptions=exemptions)
        excused = comparison.excused_findings
        return Verdict(
            valid=True if reads else UNKNOWN,
            judged=bool(reads),
            why=with_exemptions(_summarize(writes, reads, skipped, exemptions), exemptions),
            evidence=evidence,
            exemptions=exemptions,
            strict=StrictResult.of(excused.verdict({}, NOT_GUARANTEED)) if excused else None,
        )


def _summarize(writes: int, reads: int, skipped: int, exemptions: Sequence[Exemption]) -> str:
    """Describe the reads that the guarantee covers, if they show no violation."""
    confirmed = f"WAIT confirmed {format_count(writes, 'write')} on every replica"
    if reads and exemptions:
        return f"{confirmed}, and its guarantee held in {format_count(reads, 'later read')}"
    if reads:
        return f"{confirmed}, and {format_count(reads, 'later read')} found none of them lost"
    if skipped:
        return f"{confirmed}, but its guarantee covers no later read"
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
        routes = Primaries.of(recorded).routes
        self._last_primaries = first_primary | {e.shard: e.node for e in routes if e.node}
        # The time of a failover is ignored, because clients learn of it after an unknown delay.
        self._permanent_primaries = set(first_primary.values()) - {
            first_primary.get(route.shard)
            for route in routes
            if route.node not in (None, first_primary.get(route.shard))
        }

    def was_replaced(self, node: str | None) -> bool:
        """Return whether the shards are known, and none of them ended with this primary."""
        return bool(self._shard_of) and node not in self._last_primaries.values()

    def may_lag(self, write: Op, read: Op) -> bool:
        """Return whether the read's node may be a replica or stale primary of another shard.

        A node that joined during the run may belong to any shard.
        """
        shard = self._shard_of.get(read.node)
        if read.node == write.node or (shard and shard == self._shard_of.get(write.node)):
            return False
        return read.role != "primary" or read.node not in self._permanent_primaries


class _Spans:
    """Ranges of history indices."""

    def __init__(self, spans: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(spans)
        self.first = ordered[0][0] if ordered else OPEN
        self._begins = [begin for begin, _ in ordered]
        self._ends = list(accumulate((end for _, end in ordered), max))  # running maximum

    def lie_between(self, write: Pair, read: Pair) -> bool:
        """Return whether a range overlaps the time from a write's invocation to a read's end."""
        begun = bisect(self._begins, _completion_index(read))
        return begun > 0 and self._ends[begun - 1] >= write.invoke.index


class _Absence(NamedTuple):
    """The time that a replica spent in another shard.

    Attributes:
        caught_up_by: When it certainly had its shard's data again, in ns; inf if that is unknown.
    """

    indices: _Spans
    caught_up_by: float

    @classmethod
    def of(cls, node: str, fault: FaultSpan, recorded: Recorded) -> _Absence:
        if fault.healed is None:
            return cls(_Spans([(fault.index, OPEN)]), float("inf"))
        end = bisect_left(recorded.history, fault.healed, key=attrgetter("time"))
        caught_up_by = ReplicaLag.of(recorded).caught_up_by(node, fault.healed)
        return cls(_Spans([(fault.index, end)]), caught_up_by)

    def explains(self, write: Pair, read: Pair) -> bool:
        return read.invoke.time <= self.caught_up_by and self.indices.lie_between(write, read)


class _Excuses:
    """The process stops and slot migrations, after which nodes besides the primary may lag."""

    def __init__(
        self, recorded: Recorded, stopping: Container[str], migrating: Container[str]
    ) -> None:
        stops, migrations = [], []
        self._absences: dict[str | None, list[_Absence]] = {}
        for each in Faults.of(recorded).injected():
            if each.facts.has("reshards") and isinstance(node := each.details.get("node"), str):
                self._absences.setdefault(node, []).append(_Absence.of(node, each, recorded))
            if each.fault in migrating:
                end = None if each.effect.get("goes_on") else each.healing_index
                migrations.append((each.index, OPEN if end is None else end))
            elif each.fault in stopping:
                # The process may confirm writes until the injection is complete.
                after = bisect_left(recorded.history, each.injected, key=attrgetter("time"))
                stops.append((each.index, max(each.index, after - 1)))
        self._stops, self._migrations = _Spans(stops), _Spans(migrations)
        self._members = _ShardMembers(recorded)
        self._at_primary = {
            p.invoke.index for p in recorded.at_the_only_primary if p.outcome.role != "replica"
        }

    def between(self, write: Pair, read: Pair) -> Excuse | None:
        """Return why a read need not show a confirmed write; None if it must."""
        # A replaced primary of another shard may still claim its role.
        may_be_stale = self._members.was_replaced(read.outcome.node) and self._may_lag(write, read)
        if read.invoke.index in self._at_primary and not may_be_stale:
            return None
        if self._stops.lie_between(write, read):
            return Excuse.PROCESS_EXIT
        if self._migrations.lie_between(write, read) or self._may_lag(write, read):
            return Excuse.SLOT_MIGRATION
        absences = self._absences.get(read.outcome.node, ())
        if read.outcome.role == "replica" and any(each.explains(write, read) for each in absences):
            return Excuse.MOVED_REPLICA
        return None

    def _may_lag(self, write: Pair, read: Pair) -> bool:
        """Return whether a read's node may have missed an earlier migration of the key."""
        reply = read.outcome
        return reply.index > self._migrations.first and self._members.may_lag(write.outcome, reply)


class _Miss(NamedTuple):
    """A read that lacks a confirmed write.

    Attributes:
        saw: A description of the read's result.
        older: The earlier acknowledged write whose value the read returned, if any.
    """

    write: Pair
    read: Pair
    saw: str
    older: Pair | None = None


class _Comparison:
    """Compares reads with the writes that every replica had confirmed before them.

    Attributes:
        findings: The violations of the guarantee.
        excused_findings: The violations that the guarantee does not cover.
        guaranteed_reads: The number of reads that the guarantee covers.
        excused_reads: The number of other reads.
    """

    def __init__(self, recorded: Recorded, excuses: _Excuses) -> None:
        self._excuses = excuses
        self.findings, self.excused_findings = Findings(recorded), Findings(recorded)
        self.guaranteed_reads = 0
        self.excused_reads = Counter[Excuse]()
        self._excused_stale_reads = Counter[Excuse]()
        # Many reads may show one loss, so this holds the invocation indices of the reported writes.
        self._lost: set[int] = set()

    def exemptions(self) -> tuple[Exemption, ...]:
        found: tuple[Exemption, ...] = ()
        for excuse in (Excuse.PROCESS_EXIT, Excuse.SLOT_MIGRATION, Excuse.MOVED_REPLICA):
            stale = exempt(excuse, "violated", self._excused_stale_reads[excuse], "stale read")
            found += stale or exempt(excuse, "held", self.excused_reads[excuse], "read")
        return found

    def check_key(self, ledger: Ledger, reads: list[Pair]) -> None:
        """Check the reads of a key that follow a write which every replica confirmed."""
        acknowledged = ledger.acknowledged
        by_value = {number_of(w.pair.invoke): w.pair for w in acknowledged if w.op.f == "write"}
        replicated = sorted(
            (w.pair for w in acknowledged if w.op.everywhere), key=_completion_index
        )
        # Among the confirmed writes that completed before this read, the last to be invoked.
        latest: Pair | None = None
        last_seen = cache(partial(_last_read_by_value, reads))
        at = 0
        for read in reads:
            while at < len(replicated) and _completion_index(replicated[at]) < read.invoke.index:
                if latest is None or replicated[at].invoke.index > latest.invoke.index:
                    latest = replicated[at]
                at += 1
            if latest is None:
                continue
            if excuse := self._excuses.between(latest, read):
                self.excused_reads[excuse] += 1
            else:
                self.guaranteed_reads += 1
            if isinstance(payload_of(read), list):
                misses = _missing_elements(read, replicated[:at])
            else:
                misses = _missing_value(read, latest, by_value)
            self._report_misses(misses, last_seen)

    def _report_misses(
        self, misses: Iterable[_Miss], last_seen: Callable[[], Mapping[Hashable, int]]
    ) -> None:
        """Report the writes that one read lacks: each loss once, and the read once if it is stale.

        Args:
            last_seen: Returns the result of `_last_read_by_value` for the key.
        """
        reported_as_stale: set[Excuse | None] = set()
        for miss in misses:
            write, read = miss.write, miss.read
            excuse = self._excuses.between(write, read)
            last_read = last_seen().get(freeze(number_of(write.invoke)), -1)
            # A node that may be catching up proves no loss.
            is_stale = excuse is not None or last_read > _completion_index(read)
            if is_stale and excuse not in reported_as_stale:
                reported_as_stale.add(excuse)
                _report(self.excused_findings if excuse else self.findings, STALE_READ, miss)
                if excuse:
                    self._excused_stale_reads[excuse] += 1
            elif not is_stale and write.invoke.index not in self._lost:
                self._lost.add(write.invoke.index)
                _report(self.findings, REPLICATED_WRITE_LOST, miss)


def _missing_elements(read: Pair, confirmed: Iterable[Pair]) -> Iterator[_Miss]:
    """Yield the confirmed appends that the read of a list lacks."""
    elements = elements_of(read)
    present = set(map(freeze, elements))
    saw = f"{format_count(len(elements), 'value')} without it"
    return (_Miss(p, read, saw) for p in confirmed if number_of(p.invoke) not in present)


def _missing_value(read: Pair, latest: Pair, by_value: Mapping[int, Pair]) -> Iterator[_Miss]:
    """Yield the latest confirmed write if a read returned nothing, or a value that it replaced."""
    if payload_of(read) is None:
        yield _Miss(latest, read, "nothing")
        return
    shown = by_value.get(number_of(read))
    if shown is not None and _completion_index(shown) < latest.invoke.index:
        yield _Miss(latest, read, str(payload_of(read)), shown)


def _last_read_by_value(reads: list[Pair]) -> dict[Hashable, int]:
    """Return, for each value, the invocation index of the last read that returned it."""
    return {
        freeze(value): read.invoke.index
        for read in reads
        for value in (
            elements_of(read) if isinstance(payload_of(read), list) else [number_of(read)]
        )
    }


def _report(findings: Findings, type: ViolationType, miss: _Miss) -> None:
    write, read, saw, older = miss
    key, value = key_of(write.invoke), number_of(write.invoke)
    rows = [
        *([] if older is None else [(older, f"write {saw}")]),
        (write, f"write {value}, on every replica"),
        (read, f"read {saw}"),
    ]
    findings.report(
        type,
        rows,
        key=key,
        value=value,
        first=write,
        wrong=read,
        saw=saw,
        lost=[write] if type is REPLICATED_WRITE_LOST else [],
    )


def _completion_index(pair: Pair) -> int:
    assert pair.done is not None
    return pair.done.index
