"""Describes a minimized failure in Markdown, for a reader who has only the database.

The page goes to a maintainer or into an issue, so it uses no term of the harness without explaining
it, and names no path of this machine.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from harness.account.faults import Faults
from harness.errors import UsageError
from harness.history.names import use_naming
from harness.history.record import RunRecord
from harness.history.results import Design
from harness.history.sentences import join_with_and
from harness.judging.attribution import Attribution, attribute
from harness.judging.checked_run import CheckedRun
from harness.judging.headline import violation_headline
from harness.judging.story import story_of
from harness.judging.violations import Violation
from harness.printing import escape_unprintable
from harness.registry import load
from harness.report import transcript
from harness.report.logs import lines_near
from harness.report.summary import escape_markdown
from harness.report.transcript import Line
from harness.results.runs import OWN_FILES
from harness.spec import NONE
from harness.violations.checks import CHECKS

MAX_LOG_LINES: Final = 70
LOG_MARGIN_NS: Final = 50_000_000
EMPTY_VALUE: Final = '""'
_DESIGN_NOTES: Final = {
    Design.ALLOWED: ["This is no bug: the server's design or its settings allow it."],
    Design.UNDECIDED: [
        "This may be a bug: several events may have caused it, and the server's design allows only "
        "some of them to."
    ],
    Design.BUG: [],
}
_ABSOLUTE_PATH: Final = re.compile(r"(?<![\w/.])(?:/[^\s/'\"]+)+/(?=[^\s/])")


def reproduction_page(checked: CheckedRun, violation: Violation) -> str:
    """Return the page about one violation of a run, which the server's design may allow."""
    record, recorded = checked.record, checked.recorded
    with use_naming(recorded.naming):
        story = story_of(violation, recorded)
        steps = transcript.story_lines(violation, story, recorded, literal=True)
        headline = violation_headline(violation, recorded)
    attribution = attribute(violation, checked.results, recorded)
    blocks = [
        f"# {escape_markdown(headline)}",
        *_DESIGN_NOTES[attribution.design],
        "## Setup",
        *_setup(record),
        "## Steps",
        "Each line begins with the time since the servers were ready. A client's line then has the "
        "node that received the commands, and a reply follows each arrow. The time is that of "
        "sending, and operations that overlap use different connections.",
        _code(transcript.format_lines(steps)),
        *_fault_descriptions(checked),
        "## Expected and observed",
        *_expectation(checked, violation, attribution),
        *_logs(checked, violation, steps),
        "## With the harness",
        "The Python package `consistency-harness` found this failure, and wrote this page. If you "
        "have it, run this in the page's folder:",
        _code(["harness replay ." if record.environment.simulated else _command(record)]),
    ]
    return "\n\n".join(blocks) + "\n"


def _command(record: RunRecord) -> str:
    return _ABSOLUTE_PATH.sub("", record.command)


def _code(lines: Sequence[str]) -> str:
    """Return an indented block, which no text of a user can end."""
    return "\n".join(f"    {escape_unprintable(line)}" for line in lines)


def _setup(record: RunRecord) -> Iterator[str]:
    spec, target = record.spec, record.target
    about = _description("harness.targets", spec.target).partition(". ")[0].rstrip(".")
    items = [f"Server: {target.version or spec.system}.", f"Topology: {about or spec.system}."]
    if record.environment.binaries is not None:
        items.append("It ran unmodified in a simulator, which models the network and the clocks.")
    if spec.bug:
        items.append(f"The deliberate bug `{spec.bug}` was enabled.")
    shards = record.found.shards if record.found else ()
    is_cluster = "cluster-node-timeout" in target.common_settings
    for shard in shards:
        followers = [node for node in shard.nodes if node != shard.primary]
        text = f"Nodes: {join_with_and(shard.nodes)}."
        if shard.primary is not None:
            replicas = f", replicated by {join_with_and(followers)}" if followers else ""
            slots = ", ".join(f"{first}-{last}" for first, last in shard.slots)
            scope = f" of the slots {slots}, with `cluster-enabled yes`" if is_cluster else ""
            text = f"{shard.primary} starts as the primary{scope}{replicas}."
        items.append(text)
    if spec.write_concern != NONE:
        items.append("A write counts as acknowledged only if its WAIT or WAITAOF succeeds.")
    settings = {s.name: s.value for s in target.settings if s.origin != "server default"}
    options = {**spec.options, **spec.env_options}.items()
    if others := [f"`{name}={value}`" for name, value in options if name not in settings]:
        items.append(f"Other conditions of the test: {join_with_and(others)}.")
    yield "\n".join(f"- {escape_unprintable(_ABSOLUTE_PATH.sub('', each))}" for each in items)
    if settings:
        yield "The servers had these settings:"
        lines = [f"{name} {value or EMPTY_VALUE}" for name, value in settings.items()]
        yield _code([_ABSOLUTE_PATH.sub("", line) for line in lines])
    if files := [OWN_FILES[field] for field in target.config_files]:
        yield f"The whole configuration is beside this page, in {join_with_and(files)}."


def _fault_descriptions(checked: CheckedRun) -> Iterator[str]:
    names = sorted(Faults.of(checked.recorded).effective().names())
    if names:
        yield "The other lines are faults of these kinds:"
        yield "\n".join(f"- `{name}`: {_description('harness.faults', name)}" for name in names)


def _description(group: str, name: str) -> str:
    """Return the text that `harness list` has about a target or a fault; empty for a user's own."""
    try:
        return " ".join((load(group, name).__doc__ or "").split())
    except UsageError:
        return ""


def _expectation(checked: CheckedRun, violation: Violation, found: Attribution) -> Iterator[str]:
    definition = CHECKS.get(violation.claim)
    limit = (
        getattr(checked.record.spec, definition.limit, None)
        if definition and definition.limit
        else None
    )
    if definition and limit is not None:
        yield f"The test asked: {definition.question} Its limit was {limit:g} s."
        yield f"Result: {escape_markdown(checked.results.claims[violation.claim].why)}."
    elif definition:
        yield f"The test required the answer yes to this question: {definition.question}"
    if found.design is Design.BUG and (changes := found.broken_promises):
        yield (
            f"{changes[0].command} pauses writes until the replica has caught up, so it must lose "
            "no acknowledged write. No fault interfered with it."
        )
    yield f"Observed: {escape_markdown(violation.sentence)}."
    if found.design is Design.ALLOWED and checked.results.guarantees:
        yield "The server guarantees only this:"
        yield "\n".join(f"- {escape_markdown(each)}." for each in checked.results.guarantees)


def _logs(checked: CheckedRun, violation: Violation, steps: Sequence[Line]) -> Iterator[str]:
    """Yield the log lines that are closest in time to the counterexample."""
    period = 0, max((each.time for each in steps), default=0) + LOG_MARGIN_NS
    pairs = [checked.recorded.by_index[each.index] for each in violation.operations]
    moments = [pair.outcome.time for pair in pairs] or [violation.end_ns or period[1]]
    found = lines_near(checked.run.path, checked.record, period, moments, MAX_LOG_LINES)
    if found:
        lines = [Line(time, name, _ABSOLUTE_PATH.sub("", text)) for time, name, text in found]
        yield "## Server logs"
        yield _code(transcript.format_lines(lines, transcript.MAX_LINE_CHARS))
