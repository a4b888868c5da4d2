"""Writes a counterexample as a transcript: times, faults, and commands with their replies.

    0.391 s  n1 was partitioned from n2 and n3
    0.410 s  n1 (primary)  SET k0 8 → OK; WAIT 2 500 → 0 of 2 replicas
    0.447 s  n1 (primary)  GET k0 → 8

Each line renders one step of the violation's story, which the report lists too.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.failures import failures, unproven_failure
from harness.judging.story import Story, story_of
from harness.judging.violations import Violation
from harness.printing import escape_unprintable
from harness.report.explanations import Explainer, Explanation
from harness.report.postmortem import postmortem_of
from harness.report.story_steps import LOSS_WINDOW, format_times
from harness.wording.names import use_naming
from harness.wording.sentences import format_count

MAX_LINE_CHARS: Final = 200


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
        explanation = _explain(violation, story, recorded)
        lines, omitted = _lines_of(explanation), explanation.before
        is_minimized = recorded.record is not None and recorded.record.minimized
        if is_minimized and violation.id == LOSS_WINDOW:  # `shrink` prints no check's reason
            lines.append(Line(lines[-1].time, "", results.gated_claims[violation.claim].why))
        text = format_lines(lines, MAX_LINE_CHARS)
        if omitted:
            text.insert(0, f"({format_count(len(omitted), 'earlier operation')} omitted)")
        claims[violation.claim] = replace(claims[violation.claim], transcript=tuple(text))
    stored = {(each.claim, each.id) for each in results.violations}
    of_gate = [each.record() for each in found if (each.claim, each.id) not in stored]
    return replace(results, claims=claims, gate_violations=of_gate)


def story_lines(
    violation: Violation, story: Story, recorded: Recorded, *, literal: bool = False
) -> list[Line]:
    """Return a line for each step of a story. With `literal`, no step or command is left out."""
    return _lines_of(_explain(violation, story, recorded, literal=literal))


def _explain(
    violation: Violation, story: Story, recorded: Recorded, *, literal: bool = False
) -> Explanation:
    with use_naming(recorded.naming):
        return Explainer(recorded).violation(violation, story, literal=literal)


def _lines_of(explanation: Explanation) -> list[Line]:
    return [Line(step.time, step.node, step.what, step.role) for step in explanation.steps]


def format_lines(lines: Sequence[Line], limit: int | None = None) -> list[str]:
    """Return the lines with aligned times. A text is cut after `limit` characters."""
    times = format_times([line.time for line in lines])
    width = max(map(len, times), default=0)
    formatted = []
    for time, line in zip(times, lines, strict=True):
        text = line.text if limit is None or len(line.text) <= limit else f"{line.text[:limit]}…"
        node = f"{line.node} ({line.role})" if line.role else line.node
        columns = filter(None, [time.rjust(width), node, text])
        formatted.append(escape_unprintable("  ".join(columns)))
    return formatted
