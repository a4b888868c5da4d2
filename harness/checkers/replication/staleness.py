"""Measures how many replica reads missed acknowledged writes, and what became of those writes.

This is only a measurement, because asynchronous replication does not bound staleness.
"""

import math
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.read_roles import node_reads_with_roles, role_during
from harness.checkers.health.performance import quantiles
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Read, Recorded
from harness.wording.sentences import format_count, format_ms, join_with_and


class MissedWrite(NamedTuple):
    """An acknowledged write that a replica's read may lack.

    Attributes:
        acknowledged: The time, in ns.
        is_lag: The write reached the replicas, or is present at the end.
        is_lost: The write is known to be lost. The fate of a write may also be unknown.
    """

    key: Hashable
    value: Any
    acknowledged: int
    is_lag: bool
    is_lost: bool


class ReadStaleness(NamedTuple):
    """How far a replica's read, invoked at `time`, lagged behind; see `Staleness`.

    Attributes:
        ms, versions: The age and the number of the missed writes that are known to be retained.
        backwards: The read went backwards. `ms` and `versions` then do not measure lag.
        faults: The kinds of fault that overlap the step backwards.
        missed: All acknowledged writes that the read lacks, whatever became of them.
    """

    node: str
    time: int
    ms: float
    versions: int
    backwards: bool = False
    faults: Sequence[str] = ()
    missed: Sequence[MissedWrite] = ()

    @property
    def lag_ms(self) -> float:
        """The replica's lag behind retained writes; 0 for a read that went backwards."""
        return 0.0 if self.backwards else self.ms

    @property
    def missed_ms(self) -> float:
        """The age of the oldest missed write."""
        return age_ms(self.time, self.missed)

    @classmethod
    def of(cls, node: str, time: int, missed: Sequence[MissedWrite]) -> ReadStaleness:
        retained = [each for each in missed if each.is_lag]
        return cls(node, time, age_ms(time, retained), len(retained), missed=missed)


def age_ms(time: int, writes: Iterable[MissedWrite]) -> float:
    return (time - min((each.acknowledged for each in writes), default=time)) // 1000 / 1000


def measure_staleness(recorded: Recorded) -> tuple[list[ReadStaleness], int]:
    """Return the staleness of each replica read, and the number of lost appends."""
    acknowledged: dict[Hashable, list[MissedWrite]] = {}
    last_states = _last_states(recorded)
    lost = 0
    for p in recorded.pairs:
        if p.invoke.f == "append" and p.type == "ok":
            assert p.done is not None
            key, (value, _) = p.done.value
            read_at, values = last_states.get(key, (-1, set()))
            is_lost = p.done.index < read_at and value not in values
            lost += is_lost
            write = MissedWrite(key, value, p.done.time, is_lag=not is_lost, is_lost=is_lost)
            acknowledged.setdefault(key, []).append(write)
    backwards = dict(_backward_reads(recorded, last_states))
    reads = []
    for r in node_reads_with_roles(recorded):
        if r.role == "primary":
            continue
        seen = set(r.value)
        writes = acknowledged.get(r.key, ())
        missed = [
            each for each in writes if each.acknowledged < r.called and each.value not in seen
        ]
        read = ReadStaleness.of(r.node, r.called, missed)
        reads.append(read._replace(backwards=r.call in backwards, faults=backwards.get(r.call, ())))
    return reads, lost


LastStates = dict[Hashable, tuple[int, set[Any]]]


def _last_states(recorded: Recorded) -> LastStates:
    """Return the index and the values of each key's last read that shows which writes were kept.

    Earlier final reads may come from a node that had not yet discarded its lost writes.
    """
    start = math.inf if recorded.final_index is None else recorded.final_index
    reads = [r for r in recorded.primary_reads if r.call < start]
    everything = node_reads_with_roles(recorded) + recorded.primary_reads
    reads += [r for r in everything if r.call >= start]
    last = {r.key: r for r in reads if r.role != "replica"}
    return {key: (r.call, set(r.value)) for key, r in last.items()}


def _backward_reads(recorded: Recorded, last: LastStates) -> Iterator[tuple[int, list[str]]]:
    """Yield (index, overlapping faults) for each read that lacks a value its node had returned.

    A discarded lost write counts once, because its absence would otherwise hide all later lag.
    """
    groups: dict[tuple[str, str | None, Hashable], list[Read]] = {}
    for r in recorded.node_reads:
        groups.setdefault((r.node, r.server, r.key), []).append(r)
    faults = Faults.of(recorded).effective()
    for (_, _, key), by_return in groups.items():
        returned, intact_at = 0, 0
        shown: set[Any] = set()
        overlapping: list[str] | None = None  # the faults of the current step backwards
        for r in sorted(by_return, key=lambda r: r.call):
            while by_return[returned].ret < r.call:
                earlier = by_return[returned]
                shown.update(earlier.value)
                if len(shown) <= len(earlier.value):
                    intact_at = earlier.called
                returned += 1
            if not (lacking := shown.difference(r.value)):
                overlapping = None
                continue
            if overlapping is None:
                overlapping = sorted(faults.possibly_active(intact_at, r.time).names())
            yield r.call, overlapping
            if key in last:
                shown -= lacking - last[key][1]


def lag_clause(lag_ms: float) -> str:
    """Describe the worst lag that stale reads showed, which is a lower bound."""
    if not lag_ms:
        return "no lag behind retained writes was observed"
    return f"worst lag behind retained writes at least {format_ms(lag_ms, math.floor)}"


def backwards_clause(evidence: Mapping[str, Any]) -> str:
    """Describe the backward reads in the evidence of `Staleness`; "" if there are none."""
    count = sum(node.get("backwards", 0) for node in evidence.values())
    faults = {name for node in evidence.values() for name in node.get("backwards_faults", ())}
    overlap = f", overlapping {join_with_and(sorted(faults))}" if faults else ""
    return f"{format_count(count, 'read')} went backwards{overlap}" if count else ""


def failed_replica_reads(recorded: Recorded) -> list[str]:
    """Return the node of each read that a replica refused or did not answer."""
    primaries, final = Primaries.of(recorded), recorded.final_index
    failed = recorded.table.where(lambda p: p.invoke.f == "read" and p.type != "ok")
    return [
        node
        for p in (failed if final is None else failed.between("call", high=final))
        if (node := p.invoke.node) is not None
        if role_during(primaries, node, p.invoke.time, p.invoke.time) != "primary"
    ]


def describe_missed_writes(evidence: Mapping[str, Any]) -> list[str]:
    """Return clauses on the lost writes and failed reads in the evidence of `Staleness`."""
    missed, lost, undetermined, failed = (
        sum(node.get(name, 0) for node in evidence.values())
        for name in ("missed_writes", "lost_writes", "undetermined_writes", "refused")
    )
    clauses = []
    if lost:
        bound, verb = "at least " if undetermined else "", "was" if lost == 1 else "were"
        clauses.append(
            f"{bound}{lost:,} of {format_count(missed, 'missed write')} {verb} later lost"
        )
    elif missed:
        clauses.append(f"no missed write {'is known to be' if undetermined else 'was'} lost")
    if failed:
        clauses.append(
            f"{format_count(failed, 'more read was', 'more reads were')} refused or unanswered"
        )
    return clauses


class Staleness:
    """Measures how many replica reads missed an acknowledged append, and by how much.

    The staleness of a read runs from the acknowledgement of the first append that the read misses
    to the read's invocation, which is a lower bound. Messages count every such read, but the only
    age that they state is the lag. It leaves out appends that are absent at the end, and reads that
    lack a value that their node had already returned, whose ages grow with the length of the run.
    """

    _measure = staticmethod(measure_staleness)
    _failed_reads = staticmethod(failed_replica_reads)

    def check(self, recorded: Recorded, /) -> Verdict:
        (reads, _), failed = self._measure(recorded), Counter(self._failed_reads(recorded))
        if not reads:
            why = "no read was served by a replica, so staleness could not be measured"
            if count := failed.total():
                why += f"; {format_count(count, 'read was', 'reads were')} refused or unanswered"
            return Verdict(valid=UNKNOWN, why=why, judged=False)
        # Each write counts for the first node that missed it, so that the nodes' counts add up.
        first_missed_by = {write: read.node for read in reversed(reads) for write in read.missed}
        evidence = {
            node: _node_staleness(
                [read for read in reads if read.node == node],
                [write for write, first in first_missed_by.items() if first == node],
                failed[node],
            )
            for node in sorted({read.node for read in reads} | failed.keys())
        }
        stale = [read for read in reads if read.missed]
        why = f"{len(stale):,} of {len(reads):,} replica reads were stale"
        if stale:
            why += f"; {lag_clause(max(read.lag_ms for read in stale))}"
        clauses = [why, backwards_clause(evidence), *describe_missed_writes(evidence)]
        return Verdict(
            valid=True, judged=False, evidence=evidence, why="; ".join(filter(None, clauses))
        )


def _node_staleness(
    reads: Sequence[ReadStaleness], writes: Sequence[MissedWrite], refused: int
) -> dict[str, Any]:
    forwards = [read for read in reads if not read.backwards]
    return {
        "reads": len(reads),
        "missed": sum(bool(read.missed) for read in reads),
        "missed_ms": quantiles([read.missed_ms for read in reads] or [0.0]),
        "missed_writes": len(writes),
        "lost_writes": sum(write.is_lost for write in writes),
        "undetermined_writes": sum(not (write.is_lost or write.is_lag) for write in writes),
        "refused": refused,
        "stale": sum(read.versions > 0 for read in reads),
        "ms": quantiles([read.ms for read in reads] or [0.0]),
        "versions": quantiles([read.versions for read in reads] or [0]),
        "lagging": sum(read.versions > 0 for read in forwards),
        "lag_ms": quantiles([read.ms for read in forwards] or [0.0]),
        "backwards": len(reads) - len(forwards),
        "backwards_faults": sorted({name for read in reads for name in read.faults}),
    }
