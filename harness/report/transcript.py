"""Writes a counterexample as a transcript: times, faults, and commands with their replies.

    0.391 s  n1 was partitioned from n2 and n3, until 1.376 s
    0.410 s  n1  SET k0 8 → OK; WAIT 2 500 → 0 of 2 replicas
    0.447 s  n1  GET k0 → 8

The operations and faults are those of the report's diagram.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.history.names import use_naming
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.sentences import format_count
from harness.history.wording import timestamp_decimals
from harness.judging.failures import failures
from harness.judging.violation_time import violation_interval
from harness.judging.violations import Violation
from harness.printing import escape_unprintable
from harness.report.drawings.bars import Operation
from harness.report.drawings.fault_markers import Mark, mark_of
from harness.report.explanations import Explainer

MAX_LINES: Final = 12
MAX_LINE_CHARS: Final = 200
MAX_FAULTS: Final = 3  # before a violation that no operation shows
LONG_NS: Final = 100_000_000  # a longer step also has the time of its end


class Line(NamedTuple):
    """An event of a transcript. `node` is empty unless a node received a command."""

    time: int
    node: str
    text: str


def with_transcripts(results: Results, recorded: Recorded) -> Results:
    """Return results in which each failed check has its first counterexample as a transcript."""
    if all(check.valid is not False for check in results.gated_claims.values()):
        return results
    found, claims = failures(results, recorded), dict(results.claims)
    for violation in {each.claim: each for each in reversed(found)}.values():
        lines = counterexample_lines(violation, results, recorded)
        text = format_lines(lines[-MAX_LINES:], MAX_LINE_CHARS)
        if omitted := lines[:-MAX_LINES]:
            text.insert(0, f"({format_count(len(omitted), 'earlier step')} omitted)")
        claims[violation.claim] = replace(claims[violation.claim], transcript=tuple(text))
    stored = {(each.claim, each.id) for each in results.violations}
    of_gate = [each.record() for each in found if (each.claim, each.id) not in stored]
    return replace(results, claims=claims, gate_violations=of_gate)


def counterexample_lines(violation: Violation, results: Results, recorded: Recorded) -> list[Line]:
    """Return the steps of a violation in time order; none if it has its own list of commands."""
    if violation.reproduction or violation.difference:
        return []
    only = replace(results, claims={violation.claim: results.gated_claims[violation.claim]})
    interval = violation_interval(only, recorded)
    with use_naming(recorded.naming):
        explanation = Explainer(recorded).violation(violation, interval and interval.loss)
    lines = [line_of(each, recorded) for each in explanation.operations]
    lines += [
        Line(step.time, "", " ".join(filter(None, [step.who, step.what, step.then])))
        for step in explanation.steps
        if step.kind == "did" and not step.operations
    ]
    marks = explanation.marks
    if not explanation.operations:
        end = recorded.ended_at if violation.end_ns is None else violation.end_ns
        earlier = Faults.of(recorded).effective().where(lambda each: each.began <= end)
        marks = [*map(mark_of, earlier)][-MAX_FAULTS:]
        if not lines and marks:
            lines.append(Line(end, "", violation.sentence))
    return sorted([*lines, *lines_of_marks(marks, recorded)], key=lambda line: line.time)


def line_of(operation: Operation, recorded: Recorded) -> Line:
    pair = recorded.by_index[operation.index]
    text = "; ".join(operation.lines).replace("; →", " →")
    notes = [
        pair.invoke.how if operation.meaning else "",
        _describe_end(operation.call, pair.done.time if pair.done else None),
        operation.remark or ("" if operation.meaning else operation.ending),
    ]
    note = "; ".join(filter(None, notes))
    return Line(operation.call, operation.at.removeprefix("at "), text + (note and f"  ({note})"))


def lines_of_marks(marks: Iterable[Mark], recorded: Recorded) -> Iterator[Line]:
    faults = {each.number: each for each in Faults.of(recorded) if each.promoted}
    for mark in marks:
        text = mark.label
        if mark.fault is not None and (fault := faults.get(mark.fault)):
            command, end = fault.details.get("how"), _describe_end(mark.time, mark.end)
            text += (f" with {command}" if command else "") + (end and f"  ({end})")
        elif mark.end is not None and mark.end - mark.time > 10**6 and not mark.is_election:
            text += f" by {mark.end / 1e9:.3f} s"  # the fault may not have acted before
        until = "" if mark.until is None else f", until {mark.until / 1e9:.3f} s"
        yield Line(mark.time, "", f"{text}{until}")


def _describe_end(start: int, end: int | None) -> str:
    return f"ended at {end / 1e9:.3f} s" if end is not None and end - start > LONG_NS else ""


def format_lines(lines: Sequence[Line], limit: int | None = None) -> list[str]:
    """Return the lines with aligned times. A text is cut after `limit` characters."""
    digits = max(3, timestamp_decimals([line.time for line in lines]))
    times = [f"{line.time / 1e9:.{digits}f} s" for line in lines]
    width = max(map(len, times), default=0)
    formatted = []
    for time, line in zip(times, lines, strict=True):
        text = line.text if limit is None or len(line.text) <= limit else f"{line.text[:limit]}…"
        columns = filter(None, [time.rjust(width), line.node, text])
        formatted.append(escape_unprintable("  ".join(columns)))
    return formatted
