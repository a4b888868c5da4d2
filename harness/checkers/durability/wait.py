"""Writes that every replica has, as WAIT said: no later read may show what was there before."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from functools import cache, partial
from itertools import accumulate

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN, freeze
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES

LOST = TYPES["replicated-write-lost"]
STALE = TYPES["replicated-write-stale-read"]


class KeptByReplicas:
    """The claim that a write, or an `append` to a list, survives a change of the primary if it was
    completed `everywhere`.

    That holds also with asynchronous replication, and at every node, as each had the write. A read
    violates it if it was invoked later, and returned nothing, the value of a write that was
    acknowledged before this one was invoked, or a list without the element. WAIT speaks of memory,
    not of disks: nothing is claimed of a write and a read if a fault ended a process in between,
    nor if slots moved meanwhile: the replicas of the shard that gets a key have it later.
    """

    def __init__(self, ending: Container[str], moving: Container[str] = ()) -> None:
        """`ending`: the kinds of fault that end processes; `moving`: that move slots."""
        self._ending = ending
        self._moving = moving

    def _breaks(self, recorded: Recorded) -> Iterator[tuple[int, int]]:
        for began, healed in recorded.events.faults():
            if began.happened and began.what.fault in self._moving:
                goes_on = healed is not None and healed.what.effect.get("goes_on")
                yield began.index, OPEN if healed is None or goes_on else healed.index
            elif began.happened and began.what.fault in self._ending:
                yield began.index, began.index

    def check(self, recorded: Recorded, /) -> Verdict:
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.pairs:
            by_key.setdefault(p.invoke.value[0], []).append(p)
        findings = Findings(recorded)
        breaks = _Breaks(self._breaks(recorded))
        writes = reads = 0
        for pairs in by_key.values():
            sure = [p for p in pairs if p.done is not None and p.done.everywhere]
            writes += len(sure)
            if sure:
                reads += _check_key(pairs, sure, breaks, findings)
        evidence = {"writes": writes, "reads": reads}
        if findings:
            return findings.verdict(evidence)
        if not reads:
            why = (
                "no read followed a write that WAIT had confirmed on every replica, so there was "
                "nothing to check"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"WAIT confirmed {counted(writes, 'write')} on every replica, and "
            f"{counted(reads, 'later read')} found none of them lost"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


class _Breaks:
    """The times across which nothing is claimed, each from one place in the history to another."""

    def __init__(self, spans: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(spans)
        self._begins = [begin for begin, _ in ordered]
        self._ends = list(accumulate((end for _, end in ordered), max))  # of all so far

    def between(self, write: Pair, read: Pair) -> bool:
        """Return whether there was one from the call of a write to the end of a read."""
        begun = bisect(self._begins, _done(read))
        return begun > 0 and self._ends[begun - 1] >= write.invoke.index


def _check_key(pairs: list[Pair], sure: list[Pair], breaks: _Breaks, findings: Findings) -> int:
    """Check the reads of a key; return how many were invoked after one of the `sure` writes."""
    acknowledged = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "write" and p.type == "ok"}
    reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"]
    sure = sorted(sure, key=_done)
    latest: Pair | None = None  # of the writes completed so far, the one that was invoked last
    appended: list[Pair] = []
    last_seen = cache(partial(_last_reads, reads))
    count = at = 0
    for read in sorted(reads, key=lambda p: p.invoke.index):
        while at < len(sure) and _done(sure[at]) < read.invoke.index:
            if latest is None or sure[at].invoke.index > latest.invoke.index:
                latest = sure[at]
            appended.append(sure[at])
            at += 1
        if latest is None or breaks.between(latest, read):
            continue
        count += 1
        value = read.value[1]
        if isinstance(value, list):
            known = [p for p in appended if not breaks.between(p, read)]
            lost = next((p for p in known if p.invoke.value[1] not in value), None)
            if lost is not None:
                _report(
                    findings,
                    read,
                    f"{counted(len(value), 'value')} without it",
                    None,
                    lost,
                    last_seen,
                )
            continue
        shown = acknowledged.get(value)
        if value is None or (shown is not None and _done(shown) < latest.invoke.index):
            seen = "nothing" if shown is None else str(value)
            _report(findings, read, seen, shown, latest, last_seen)
    return count


def _last_reads(reads: list[Pair]) -> dict[Hashable, int]:
    """Return for each value when the last read that returned it was invoked."""
    return {
        freeze(value): read.invoke.index
        for read in reads
        for value in (read.value[1] if isinstance(read.value[1], list) else [read.value[1]])
    }


def _report(
    findings: Findings,
    read: Pair,
    saw: str,
    older: Pair | None,
    write: Pair,
    last_seen: Callable[[], Mapping[Hashable, int]],
) -> None:
    """`saw`: what `read` returned instead of the value of `write`. `older`: the write of that, if
    it was acknowledged before. `last_seen`: returns `_last_reads` of the key."""
    key, value = write.invoke.value
    is_stale = last_seen().get(freeze(value), -1) > _done(read)
    rows = [
        *([] if older is None else [(older, f"write {saw}")]),
        (write, f"write {value}, on every replica"),
        (read, f"read {saw}"),
    ]
    findings.report(
        STALE if is_stale else LOST, rows, key=key, value=value, first=write, wrong=read, saw=saw,
        lost=[] if is_stale else [write],
    )  # fmt: skip


def _done(pair: Pair) -> int:
    assert pair.done is not None
    return pair.done.index
