"""Writes a counterexample as a transcript: times, faults, and commands with their replies.

    0.391 s  n1 was partitioned from n2 and n3
    0.410 s  n1 (primary)  SET k0 8 → OK; WAIT 2 500 → 0 of 2 replicas
    0.447 s  n1 (primary)  GET k0 → 8

Each line renders one event of the violation's story.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.failures import failures, unproven_failure
from harness.judging.story import Story, story_of
from harness.judging.story_wording import describe_event
from harness.judging.violations import Violation
from harness.printing import escape_unprintable
from harness.report.drawings.bars import Operation
from harness.report.explanations import Explainer
from harness.report.postmortem import postmortem_of
from harness.wording.details import timestamp_decimals
from harness.wording.names import use_naming
from harness.wording.sentences import format_count

MAX_OPERATIONS: Final = 8  # in a transcript of a run that was not minimized
MAX_LINE_CHARS: Final = 200
LONG_NS: Final = 100_000_000  # a longer step also has the time of its end
LOSS_WINDOW: Final = "loss-window"


class Line(NamedTuple):
    """An event of a transcript. `node` and `role` are empty unless a node received a command."""

    time: int
    node: str
    text: str
    role: str = ""


def with_transcripts(results: Results, recorded: Recorded, folder: Path | None = None) -> Results:
    """Return results in which each failed check has its first counterexample as a transcript.

    The post-mortem of each transcript quotes the logs in the run's `folder`.
    """
    has_failed = any(check.valid is False for check in results.gated_claims.values())
    found, claims = failures(results, recorded) if has_failed else [], dict(results.claims)
    unproven = unproven_failure(results, recorded)
    told = [*found, *filter(None, [unproven])]
    if not told:
        return results
    for violation in {each.claim: each for each in reversed(told)}.values():
        story = story_of(violation, recorded)
        if violation is unproven and not story.origins.faults:
            continue
        postmortem = postmortem_of(story, recorded, folder)
        claims[violation.claim] = replace(claims[violation.claim], postmortem=postmortem)
        if violation.reproduction or violation.difference:
            continue  # it has its own list of commands
        lines = story_lines(violation, story, recorded)
        operations = [each for each in lines if each.node]
        is_minimized = recorded.record is not None and recorded.record.minimized
        if is_minimized and violation.id == LOSS_WINDOW:  # `shrink` prints no check's reason
            lines.append(Line(lines[-1].time, "", results.gated_claims[violation.claim].why))
        omitted = [] if is_minimized else operations[:-MAX_OPERATIONS]
        text = format_lines([each for each in lines if each not in omitted], MAX_LINE_CHARS)
        if omitted:
            text.insert(0, f"({format_count(len(omitted), 'earlier operation')} omitted)")
        claims[violation.claim] = replace(claims[violation.claim], transcript=tuple(text))
    stored = {(each.claim, each.id) for each in results.violations}
    of_gate = [each.record() for each in found if (each.claim, each.id) not in stored]
    return replace(results, claims=claims, gate_violations=of_gate)


def story_lines(
    violation: Violation, story: Story, recorded: Recorded, *, literal: bool = False
) -> list[Line]:
    """Return a line for each event of a story. With `literal`, no command is left out."""
    with use_naming(recorded.naming):
        explainer = Explainer(recorded)
        explanation = explainer.violation(violation, story)
        # The counterexample's operations are labelled with their part in the violation.
        labelled = {each.index: each for each in explanation.operations}
        if violation.id == LOSS_WINDOW:  # no reply is wrong, so each write needs its remark
            for each in (each for each in violation.operations if each.index in labelled):
                labelled[each.index] = replace(labelled[each.index], remark=each.what)
        lines = []
        for event in story.events:
            if (pair := event.operation) is None:
                lines.append(Line(event.time, "", describe_event(event, story)))
            else:
                drawn = labelled.get(pair.invoke.index)
                if drawn is None or literal:
                    remark = drawn.remark if drawn else ""
                    drawn = replace(explainer.operation(pair, violation), remark=remark)
                lines.append(line_of(drawn, recorded)._replace(role=event.role))
    others = [
        Line(step.time, "", " ".join(filter(None, [step.who, step.what, step.then])))
        for step in explanation.steps
        if step.kind == "did" and not step.operations
    ]
    # The headline already states an outage in full.
    if not explanation.operations and lines and not others and violation.id != "availability":
        end = recorded.ended_at if violation.end_ns is None else violation.end_ns
        others.append(Line(end, "", violation.sentence.partition("; ")[0]))  # without statistics
    return sorted([*lines, *others], key=lambda line: line.time)


def line_of(operation: Operation, recorded: Recorded) -> Line:
    pair = recorded.by_index[operation.index]
    text = "; ".join(operation.lines).replace("; →", " →")
    variant = pair.invoke.how or ""
    notes = [
        variant if operation.meaning and variant not in re.split("[ ;,]", text) else "",
        _describe_end(operation.call, pair.done.time if pair.done else None),
        operation.remark or ("" if operation.meaning else operation.ending),
    ]
    note = "; ".join(filter(None, notes))
    return Line(operation.call, operation.at.removeprefix("at "), text + (note and f"  ({note})"))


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
        node = f"{line.node} ({line.role})" if line.role else line.node
        columns = filter(None, [time.rjust(width), node, text])
        formatted.append(escape_unprintable("  ".join(columns)))
    return formatted
