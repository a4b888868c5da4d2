"""Describes a minimized failure in Markdown, for a reader who has only the database.

The page goes to a maintainer or into an issue, so it uses no term of the harness without explaining
it, and names no path of this machine.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from harness.checkers.durability.reloaded_files import RELOAD_CHECK
from harness.history.event_types.reloads import FileReloaded
from harness.history.fault_timeline import FaultSpan
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Design
from harness.judging.attribution import Attribution, attribute
from harness.judging.checked_run import CheckedRun
from harness.judging.headline import violation_headline
from harness.judging.story import Kind, Story, story_of
from harness.judging.violations import Violation
from harness.printing import escape_unprintable
from harness.report import transcript
from harness.report.drawings.commands import CommandLabels
from harness.report.logs import process_logs
from harness.report.script import (
    MISSING,
    SCRIPT_FILE,
    built_in_definition,
    plain_servers_of,
    script_of,
)
from harness.report.summary import escape_markdown
from harness.report.transcript import Line
from harness.results.runs import OWN_FILES
from harness.spec import NONE
from harness.violations.checks import CHECKS
from harness.wording.by_hand import PlainServers
from harness.wording.names import use_naming
from harness.wording.sentences import format_count, join_with_and
from harness.workloads.values import LONG_PAYLOAD_LENGTH, Values

CRASH_LOG_LINES: Final = 30
LOG_MARGIN_NS: Final = 50_000_000
LOG_REACH_NS: Final = 5 * 10**9  # a line that is further from an event is about another one
SECURITY_WARNING: Final = "SECURITY.md#received-run-folders"
_DESIGN_NOTES: Final = {
    Design.ALLOWED: ["This is no bug: the server's design or its settings allow it."],
    Design.UNDECIDED: [
        "This may be a bug: the run does not show whether the server's design allows it."
    ],
    Design.BUG: [],
}
_RELOAD: Final = "DEBUG LOADAOF  (loads the append-only file, as a restart would)"
_ABSOLUTE_PATH: Final = re.compile(r"(?<![\w/.])(?:/[^\s/'\"]+)+/(?=[^\s/])")


def reproduction_page(checked: CheckedRun, violation: Violation) -> str:
    """Return the page about one violation of a run, which the server's design may allow."""
    record, recorded = checked.record, checked.recorded
    with use_naming(recorded.naming):
        story = story_of(violation, recorded)
        steps = transcript.story_lines(violation, story, recorded, literal=True)
        reloads = [Line(recorded.ended_at, n, _RELOAD) for n in _reloaded(violation, recorded)]
        steps = sorted([*reloads, *steps], key=lambda line: line.time)
        headline = violation_headline(violation, recorded)
        servers = plain_servers_of(record)
        instructions = (
            [] if servers is None else [*_instructions(checked, violation, story, servers)]
        )
        abbreviations = [*_abbreviations(story, record), *_padding(story, record)]
    attribution = attribute(violation, checked.results, recorded, checked.workload)
    blocks = [
        f"# {escape_markdown(headline)}",
        *_DESIGN_NOTES[attribution.design],
        "## Setup",
        *_setup(record, servers),
        "## Steps",
        *_steps(steps, story, recorded),
        *abbreviations,
        *_faults_by_hand(story),
        "## Expected and observed",
        *_expectation(checked, violation, attribution),
        *instructions,
        *_logs(checked, violation, story, servers.log_patterns if servers else None),
        "## With the harness",
        "The Python package `consistency-harness` found this failure, and wrote this page. A run's "
        f"folder can execute code, so read `{SECURITY_WARNING}` in the package's source before "
        "you use one that you received. Then run this in the page's folder:",
        _code(["harness replay ." if record.environment.simulated else _command(record)]),
    ]
    return "\n\n".join(blocks) + "\n"


def _command(record: RunRecord) -> str:
    return _ABSOLUTE_PATH.sub("", record.command)


def _code(lines: Sequence[str]) -> str:
    """Return an indented block, which no text of a user can end."""
    return "\n".join(f"    {escape_unprintable(line)}".rstrip() for line in lines)


def _settings_block(lines: Sequence[str]) -> str:
    return _code([_ABSOLUTE_PATH.sub("", line) for line in lines])


def _setup(record: RunRecord, servers: PlainServers | None) -> Iterator[str]:
    spec, target = record.spec, record.target
    simulated = ", unmodified, in a simulator of the network and the clocks"
    place = "" if record.environment.binaries is None else simulated
    items = [f"Server: {target.version or spec.system}{place}."]
    if spec.bug:
        items.append(f"The deliberate bug {spec.bug} was enabled.")
    shards = record.found.shards if record.found else []
    for shard in shards:
        text = f"Nodes: {join_with_and(shard.nodes)}."
        if shard.primary is not None:
            replicas = f", replicated by {join_with_and(shard.replicas)}" if shard.replicas else ""
            slots = ", ".join(f"{first}-{last}" for first, last in shard.slots)
            scope = f" of the slots {slots}" if shards[1:] else ""
            text = f"{shard.primary} starts as the primary{scope}{replicas}."
        items.append(text)
    nodes = [node for shard in shards for node in shard.nodes]
    if servers and (helpers := [each for each in servers.processes if each not in nodes]):
        items.append(f"Further processes: {join_with_and(helpers)}.")
    if spec.write_concern != NONE:
        items.append("A write counts as acknowledged only if its WAIT or WAITAOF succeeds.")
    yield "\n".join(f"- {escape_markdown(_ABSOLUTE_PATH.sub('', each))}" for each in items)
    conditions = {**spec.options, **spec.env_options}
    if servers is None:
        settings = {s.name: s.value for s in target.settings if s.origin != "server default"}
        conditions = settings | conditions
    else:
        conditions = {name: v for name, v in conditions.items() if name not in servers.options}
    if conditions:
        omitted = ", which the script below does not reproduce" if servers else ""
        yield f"The test had these options{omitted}:"
        yield _settings_block([f"{name}={value}" for name, value in conditions.items()])
    if servers is None and (files := [OWN_FILES[field] for field in target.config_files]):
        yield f"The whole configuration is beside this page, in {join_with_and(files)}."


def _untold_operations(story: Story, recorded: Recorded) -> int:
    """Count the operations before the final reads that are too many for the story."""
    listed = {each.operation.invoke.index for each in story.events if each.operation}
    indices, final = (each.invoke.index for each in recorded.pairs), recorded.final_index
    return sum(index not in listed and (final is None or index < final) for index in indices)


def _steps(steps: Sequence[Line], story: Story, recorded: Recorded) -> Iterator[str]:
    untold = _untold_operations(story, recorded)
    if steps:
        yield (
            "Each line begins with the time since the servers were ready. A client's line has the "
            "node that received the commands over one connection, and a reply follows each arrow."
        )
        yield _code(transcript.format_lines(steps))
    elif not untold:
        yield "Start the servers. The failure occurred without any fault or planned operation."
    if untold:
        yield f"The run had {format_count(untold, 'operation')} that this page does not list."


def _abbreviations(story: Story, record: RunRecord) -> Iterator[str]:
    labels, found = CommandLabels(record), dict[str, tuple[str, ...]]()
    for pair in (each.operation for each in story.events if each.operation):
        found |= labels.abbreviations(pair)
    if found:
        yield "The steps abbreviate these commands:"
        yield _code(
            [e for label, sent in found.items() for e in (f"{label}:", *(f"  {c}" for c in sent))]
        )


def _reloaded(violation: Violation, recorded: Recorded) -> Sequence[str]:
    """Return the nodes whose reload at the end of the run showed the violation."""
    is_reload = violation.claim == RELOAD_CHECK and recorded.events.of(FileReloaded)
    return violation.nodes if is_reload else ()


def _padding(story: Story, record: RunRecord) -> Iterator[str]:
    """Yield how the stored values differ from the numbers in the steps, if they may."""
    size, labels = record.spec.value_size, CommandLabels(record)
    pairs = [each.operation for each in story.events if each.operation]
    shown = "The steps show each value as a number. Except in counters and balances, the run padded"
    if size and pairs:
        yield f"{shown} each value to {size:,} bytes."
    elif size is None:
        sent = " ".join(e for pair in pairs for e in labels.commands(pair, with_real_key=False))
        values, numbers = Values(record.spec.seed), re.findall(r"(?<= )-?\d+\b", sent)
        if any(values.padding(int(each)) for each in numbers):
            yield f"{shown} some values with up to {LONG_PAYLOAD_LENGTH[1]:,} bytes."


def _faults_by_hand(story: Story) -> Iterator[str]:
    """Yield a sentence for each kind of fault in the story."""
    faults = [each.fault for each in story.events if each.fault is not None]
    items = dict.fromkeys(f"- {escape_markdown(each.fault)}: {_hint(each)}" for each in faults)
    if items:
        yield "To cause the faults by hand:"
        yield "\n".join(items)


def _hint(fault: FaultSpan) -> str:
    definition = built_in_definition(fault)
    hint: str = definition.hint_by_hand(fault) if hasattr(definition, "hint_by_hand") else ""
    return hint or "No way to cause it by hand is documented; its step states what it did."


def _instructions(
    checked: CheckedRun, violation: Violation, story: Story, servers: PlainServers
) -> Iterator[str]:
    is_outage = violation.id == "availability"
    end = violation.end_ns or checked.recorded.ended_at
    reloaded = _reloaded(violation, checked.recorded)
    script = script_of(story, servers, checked.recorded, end if is_outage else None, reloaded)
    programs = join_with_and([f"`{each}`" for each in (*servers.programs, "ip", "iptables")])
    yield "## Reproduce it with plain servers"
    yield (
        f"You need Linux, with {programs} on your `PATH`. Save the following blocks in an empty "
        f"folder, and run `bash {SCRIPT_FILE}`, with `sudo` if your system forbids user "
        "namespaces. The script uses a private network, and its servers exit with it. It prints "
        "each command and reply, which you can compare with the steps. The servers' files and logs "
        "remain in the folder `run.XXXX`."
    )
    if script.has_mounts:
        yield "The data of a node whose disk fills up is on a tmpfs, which ends with the script."
    if any(_padding(story, checked.record)):
        yield "The script pads a value, with underscores, only where it calls `printf` for that."
    if servers.routes_by_key:
        yield "The steps abbreviate the keys. The script has their names, which decide the slots."
    if not script.is_complete:
        yield (
            f"**The script is incomplete.** Replace each `echo {MISSING}` with the step of that "
            "time, for which no literal command is known."
        )
    if is_outage:
        yield "The script also writes continuously to the primary, and prints each outage."
    elif _untold_operations(story, checked.recorded):
        yield "**The script is incomplete.** It lacks the operations that the steps do not list."
    for name, lines in servers.files.items():
        yield f"`{name}`:"
        yield _settings_block(lines)
    yield f"`{SCRIPT_FILE}`:"
    yield _code(script.lines)


def _expectation(checked: CheckedRun, violation: Violation, found: Attribution) -> Iterator[str]:
    definition = CHECKS.get(violation.claim)
    limits = definition.limits_set_in(checked.record.spec) if definition else []
    if definition:
        yield f"The test asked: {definition.question}"
    if limits:
        why = checked.results.claims[violation.claim].why
        amounts = [f"{getattr(checked.record.spec, each.field):g} s" for each in limits]
        stated = [f"Its limit was {each}." for each in amounts if f" {each}" not in why]
        result = [] if why == violation.sentence else [f"Result: {escape_markdown(why)}."]
        if stated or result:
            yield " ".join([*stated, *result])
    if found.design is Design.BUG and (changes := found.broken_promises):
        yield (
            f"{changes[0].command} pauses writes until the replica has caught up, so it must lose "
            "no acknowledged write. No fault interfered with it."
        )
    yield f"Observed: {escape_markdown(violation.sentence)}."
    if found.design is Design.ALLOWED and checked.results.guarantees and violation.rank != "time":
        yield "The server guarantees only this:"
        yield "\n".join(f"- {escape_markdown(each)}." for each in checked.results.guarantees)


def _logs(
    checked: CheckedRun,
    violation: Violation,
    story: Story,
    patterns: Mapping[str, Sequence[str]] | None,
) -> Iterator[str]:
    """Yield the log lines that show the story's events, and a crash.

    Args:
        patterns: See `PlainServers.log_patterns`. Without them, an event has its nearest line.
    """
    record, last = checked.record, max((each.time for each in story.events), default=0)
    is_crash = violation.rank == "crash"
    end = checked.recorded.ended_at if is_crash else max(last, violation.end_ns or 0)
    logs = process_logs(checked.run.path, record, end + LOG_MARGIN_NS)
    found: list[Line] = []
    for event in story.of_kind(Kind.PROMOTION, Kind.DEMOTION, Kind.HEALING):
        names = {event.node} if event.node else event.fault.victims if event.fault else set()
        if patterns and event.kind is Kind.PROMOTION:  # monitors take part in a failover
            names |= logs.keys() - set(record.nodes)
        near = [
            Line(time, name, text)
            for name in sorted(names)
            for time, text in logs.get(name, ())
            if abs(time - event.time) <= (LOG_REACH_NS if patterns else LOG_MARGIN_NS)
        ]
        near.sort(key=lambda line: abs(line.time - event.time))
        for pattern in [""] if patterns is None else patterns.get(event.kind, ()):
            found += [line for line in near if re.search(pattern, line.text)][:1]
    if is_crash:
        moment = end if violation.start_ns is None else violation.start_ns
        names = {*violation.nodes} or {*logs}
        near = [Line(t, name, text) for name in sorted(names) for t, text in logs.get(name, ())]
        found += sorted(near, key=lambda line: abs(line.time - moment))[:CRASH_LOG_LINES]
    if found:
        lines = sorted(dict.fromkeys(found), key=lambda line: line.time)
        lines = [line._replace(text=_ABSOLUTE_PATH.sub("", line.text)) for line in lines]
        yield "## Server logs"
        yield "These lines of the original run show the events. They have that run's addresses."
        yield _code(transcript.format_lines(lines, transcript.MAX_LINE_CHARS))
