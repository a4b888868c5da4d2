"""The verdict on the ordered logs of a run or a history file, with counterexamples."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, Final

from harness.checkers.findings import MAX_DETAILED_FINDINGS, Findings
from harness.checkers.log.analysis import LogAnalysis, Source, Violation
from harness.checkers.log.events import Operation, Value
from harness.checkers.log.operations import BEGINNING, Append, Logs, Poll
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.files import gc_disabled
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_count, format_value
from harness.violations import TYPES

SHOWN_NEIGHBOURS: Final = 2  # the records shown on each side of a violation in a poll


class OrderedLog:
    """Checks that all readers receive the same records in the same order, and that none is lost.

    Args:
        acknowledged_only: Ignore the records of indeterminate appends. With asynchronous
            replication, readers receive records that the write concern does not protect yet.
            An explicit --consistency overrides this.
    """

    def __init__(self, *, acknowledged_only: bool = False) -> None:
        self._acknowledged_only = acknowledged_only

    def check(self, recorded: Recorded, /) -> Verdict:
        is_strict = recorded.record is not None and recorded.record.spec.consistency
        with gc_disabled():
            return check_logs(
                Logs(operations_of(recorded.primary_pairs)),
                recorded,
                lambda call: recorded.by_index[call],
                is_run=True,
                acknowledged_only=self._acknowledged_only and not is_strict,
            )


def operations_of(pairs: Iterable[Pair]) -> Iterator[Operation]:
    return ((p.invoke.index, (p.done or p.invoke).index, p.invoke, p.done) for p in pairs)


def check_logs(
    logs: Logs,
    recorded: Recorded,
    pair_at: Callable[[int], Pair],
    *,
    is_run: bool,
    acknowledged_only: bool = False,
) -> Verdict:
    """Return the verdict on some logs.

    Args:
        recorded: Provides the faults that counterexamples show.
        pair_at: Returns the operation with an invocation index.
        is_run: Whether every log with an acknowledged record needs a final read. A run repeats
            that read until the nodes agree, which `copies` checks, so earlier reads may lag.
        acknowledged_only: See `OrderedLog`.
    """
    counts, found = Counter[str](), list[tuple[Hashable, Violation]]()
    for key, log in logs.by_key.items():
        analysis = LogAnalysis(log, acknowledged_only=acknowledged_only)
        found += [(key, each) for each in analysis.violations(real_time=logs.real_time)]
        if not is_run:
            found += [(key, each) for each in analysis.stale_reads()]
        elif any(analysis.stale_reads()):
            logs.limits.add("whether the nodes with stale reads caught up (see the check `copies`)")
        counts.update(own := analysis.counts())
        counts["polls"] += len([p for p in log.polls if p.records and not p.is_whole])
        counts["unread_logs"] += is_run and own["acknowledged"] > 0 and not log.reads
    evidence: dict[str, Any] = {"logs": len(logs.by_key), **counts}
    if found:
        findings, reported = Findings(recorded), Counter[str]()
        for key, each in sorted(found, key=lambda item: item[1].id != "log-record-lost"):
            reported[each.id] += 1
            # Describing a poll takes as long as the poll is, and only a run's logs are short.
            if is_run or reported[each.id] <= MAX_DETAILED_FINDINGS:
                _report(findings, key, each, pair_at)
            else:
                findings.count(TYPES[each.id], 1)
        return findings.verdict(evidence)
    received = counts["acknowledged"] - counts["trimmed_unread"]
    if why := _why_unknown(counts, received):
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    why = (
        f"{format_count(received, 'acknowledged record was', 'acknowledged records were')} read in "
        f"order, and {format_count(counts['polls'], 'poll')} had no gap or duplicate"
    )
    if counts["trimmed_unread"]:
        why += f"; {counts['trimmed_unread']:,} more were trimmed before any reader received them"
    if logs.limits:
        why += f"; not checked: {', and '.join(sorted(logs.limits))}"
    return Verdict(valid=True, why=why, evidence=evidence)


def _why_unknown(counts: Counter[str], received: int) -> str:
    undecided = "so it is unknown whether records were lost"
    if unread := counts["unread_logs"]:
        return f"no final read succeeded for {format_count(unread, 'log')}, {undecided}"
    if unread := counts["unread"]:
        records = format_count(unread, "acknowledged record was", "acknowledged records were")
        return f"{records} never read, {undecided}"
    if not received:
        return "no acknowledged record was read, so there was nothing to check"
    return "" if counts["polls"] else "no poll returned a record, so delivery was not tested"


def _report(
    findings: Findings, key: Hashable, violation: Violation, pair_at: Callable[[int], Pair]
) -> None:
    id, record, wrong, first, other = violation
    wrong_pair, first_pair = pair_at(wrong.call), pair_at(first.call) if first else None
    rows = [(wrong_pair, _describe(wrong, *record))]
    if first and first_pair and first is not wrong:
        rows.insert(0, (first_pair, _describe(first, *(other or record))))
    is_lost_write = id == "log-record-lost" and isinstance(first, Append)
    findings.report(
        TYPES[id], rows, key=key, value=record[1], first=first_pair, wrong=wrong_pair,
        lost=[first_pair] if first_pair and is_lost_write else [], position=record[0], other=other,
        first_did=_verb(first), wrong_did=_verb(wrong),
        after=wrong.after if isinstance(wrong, Poll) else None,
    )  # fmt: skip


def _verb(source: Source | None) -> str:
    return "appended" if isinstance(source, Append) else "received"


def _describe(source: Source, position: int | None, value: Value) -> str:
    """Describe an append of `value`, or the part of a poll around `position`."""
    if isinstance(source, Append):
        where = "" if source.position is None else f" at position {source.position}"
        return f"append {format_value(value)}{where}"
    records = source.records
    if (position, value) in records:
        at = max(i for i, each in enumerate(records) if each == (position, value))
    else:
        at = sum(position is None or each[0] < position for each in records)
    low, high = max(0, at - SHOWN_NEIGHBOURS), at + SHOWN_NEIGHBOURS
    shown = [f"{format_value(v)} at {p}" for p, v in records[low:high]]
    excerpt = ", ".join(["…"] * (low > 0) + shown + ["…"] * (high < len(records)))
    actions = {None: "poll", BEGINNING: "read" if source.is_whole else "poll from the start"}
    action = actions.get(source.after, f"poll after position {source.after}")
    trimmed = "" if source.start in (BEGINNING, 0) else f" (trimmed before {source.start})"
    missing = "" if (position, value) in records else f", without {format_value(value)}"
    return f"{action}{trimmed}{missing}: {excerpt or 'no records'}"
