"""Prints the progress, failures and verdict of `harness hunt` and `harness selftest`."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Sequence
from pathlib import Path

from harness.campaigns.hunt.baseline_file import BASELINE
from harness.campaigns.hunt.campaign import LOG, HuntState, RunEntry, latest_unknown
from harness.campaigns.hunt.generator import could_simulate_binaries
from harness.campaigns.hunt.groups import CRASHED, PROGRESS, Group, repeat_report
from harness.campaigns.hunt.page import PAGE
from harness.campaigns.journal import read_entries
from harness.campaigns.selftest import NO_BUG, SearchResult
from harness.cli.output import screen
from harness.cli.output.conclusion import print_closing_line
from harness.cli.output.differences import (
    MAX_DETAILED,
    MORE_DETAILS,
    is_detailed,
    script_lines,
    value_lines,
)
from harness.cli.output.screen import closing_block, copyable_line, labelled_rows, paragraph
from harness.cli.output.text import LiveLine
from harness.cli.output.verdict import check_lines, print_checks
from harness.errors import HarnessError
from harness.judging.application_result import format_result_counts
from harness.printing import Styled, command_line, display_path, echo
from harness.results import Run
from harness.violations.harm import format_harm_counts, harm_label
from harness.wording.sentences import format_count, join_with_and

MAX_LISTED = 4  # names or reasons of each kind; the page lists all
SIMULATION_HINT = (
    "to search failovers under varied network delays, with failures that replay exactly, also hunt "
    "with --env simulated"
)


class HuntProgress:
    """Shows the progress of `harness hunt`, and prints each new kind of failure that it finds."""

    def __init__(self, line: LiveLine, folder: Path) -> None:
        self._line, self._folder = line, folder
        line("waiting for the first result")

    def on_progress(self, state: HuntState, shrinking: int) -> None:
        # The line appends the time since this call, so it ends with the current activity.
        totals = f"{format_count(state.runs, 'run')}: {_format_verdicts(state)}"
        if shrinking:
            failures = format_count(shrinking, "failure")
            self._line(f"{totals}; minimizing {failures}", self._minimization_progress)
        else:
            self._line(f"{totals}; waiting for the next result")

    def _minimization_progress(self) -> str:
        """Return the current attempt number of each running minimization, for the progress line.

        Each worker process writes its progress to a file in the results folder of `harness hunt`.
        """
        trials = []
        for path in sorted(self._folder.glob(f"*/{PROGRESS}")):
            with contextlib.suppress(OSError):  # the file is gone if the worker has just finished
                trials += path.read_text().partition(":")[0].splitlines()[:1]
        return f" ({', '.join(trials)})" if any(trials) else ""

    def on_group(self, group: Group, report: Path) -> None:
        if group.accepted:  # only the summary lists it
            return
        self._line("")
        label = Styled("found", "red", bold=True)
        text = group.what if group.difference else f"{group.what}: {group.headline}"
        if screen.is_terminal():
            screen.show(
                copyable_line("minimal", display_path(report))
                if group.shrunk
                else paragraph(label, text)
            )
        elif group.shrunk:
            echo(f"minimal  {display_path(report)}")
        else:
            screen.show(screen.piped_rows(f"found    {text}"))
        if screen.is_verbose() and not group.shrunk:
            with contextlib.suppress(HarnessError):
                checks = Run(report.parent).read_results().claims
                screen.show(check_lines(checks)) if screen.is_terminal() else print_checks(checks)


def _format_hunt_totals(state: HuntState) -> str:
    runs = format_count(state.runs, "run")
    if state.simulated_server:
        runs = f"{format_count(state.runs, 'simulated run')} of {state.simulated_server}"
    return f"{runs} in {state.spent_s:.0f} s: {_format_verdicts(state)}"


def _format_verdicts(state: HuntState) -> str:
    verdicts = ", ".join(f"{count} {word}" for word, count in state.verdicts.items() if count)
    return f"{verdicts or 'no verdict yet'}{format_result_counts(state.applications)}"


def print_hunt(state: HuntState, folder: Path, *, interrupted: bool = False) -> None:
    """Print the answer, the new failures and the known bugs, then totals and the report's path."""
    crashes = f"a process exited unexpectedly in {format_count(state.crashed, 'run')}"
    echo()
    _print_rows("summary", state.answer)
    for position, group in enumerate(state.groups):
        _print_group(group, state, position, folder)
    for run in state.unjudged_runs:
        echo()
        _print_rows("not judged", [run.headline])
        if run.report:
            _print_rows("report", [display_path(folder / run.report)], copyable=True)
        _print_command(run.command)
    echo()
    if len(state.failing_groups) > 1:
        _print_rows("failures", [format_harm_counts(g.harm for g in state.failing_groups)])
    if any(g.bug or g.signature for g in state.failing_groups) and (folder / BASELINE).exists():
        _print_rows("baseline", [display_path(folder / BASELINE)], copyable=True)
    if screen.is_terminal():
        _print_for_terminal(state, folder, crashes, interrupted=interrupted)
        return
    echo(_format_hunt_totals(state))
    if state.crashed:
        _print_rows("crashed", [crashes, display_path(folder / CRASHED)], copyable=True)
    _print_cost_and_gaps(state)
    _print_unknown_and_error(state, folder)
    if state.lack_of_evidence and not state.failing_groups:
        _print_rows("verdict", [f"unknown: {_why_unknown(state)}"])
    echo(f"report      {display_path(folder / PAGE)}")
    if not interrupted:
        label = "" if state.label() == "passed" else f"{state.label()}. "  # the line begins with it
        print_closing_line(state.exit_code, label + _reason(state))


def _reason(state: HuntState) -> str:
    findings = _describe_findings(state)
    return f"{findings.rstrip('.')}. {state.judgement}" if state.judgement else findings


def _describe_findings(state: HuntState) -> str:
    answer = "; ".join(state.answer)
    if state.failing_groups:
        first = state.failing_groups[0]
        lead = "The worst new failure" if first.is_new else "Not accepted"
        return f"{answer}. {lead}: {first.what if first.difference else first.headline}"
    return _why_unknown(state) if state.lack_of_evidence else f"{answer}."


def _why_unknown(state: HuntState) -> str:
    return f"{state.lack_of_evidence}. {state.commonest_cause}".rstrip()


def _print_rows(label: str, rows: Sequence[str], *, copyable: bool = False) -> None:
    """Print rows of text, the first with a label."""
    screen.show(labelled_rows(label, rows, copyable=copyable))


def _print_command(command: str) -> None:
    """Print a command for pasting. In a pipe, it continues on further lines after a backslash."""
    options: list[list[str]] = [[]]
    for argument in shlex.split(command):
        if argument.startswith("--"):
            options.append([])
        options[-1].append(argument)
    rows = [command_line(options[0])]
    for option in map(command_line, options[1:]):
        width = screen.PIPED_INDENT + len(f"{rows[-1]} {option} \\")
        fits = screen.is_terminal() or width <= screen.PIPED_WIDTH
        rows[-1:] = [f"{rows[-1]} {option}"] if fits else [f"{rows[-1]} \\", option]
    _print_rows("again", rows, copyable=True)


def _print_group(group: Group, state: HuntState, position: int, folder: Path) -> None:
    echo()
    if position == MAX_DETAILED and not is_detailed(position):
        screen.show(labelled_rows("", [MORE_DETAILS]), [()])
    heading = f"{group.what} [{harm_label(group.harm)}, {format_count(group.times, 'run')}]"
    if group.accepted:
        bug = state.describe_bug(group.bug) if group.bug else ""
        _print_rows("accepted", [*filter(None, [heading, bug, group.why])])
        _print_experiment(group, folder)
        return
    if screen.is_terminal():
        screen.show(paragraph(Styled("failed", "red"), Styled(heading, bold=True)))
    else:
        _print_rows("failed", [heading])
    screen.show(value_lines(group.difference) or labelled_rows("", [group.headline]))
    _print_rows("matches", [state.describe_bug(group.bug)] if group.bug else [])
    _print_experiment(group, folder)
    _print_rows(group.status, [group.baseline_note])
    _print_rows("warning", [group.replay_note] if group.replays is False else [])
    if not is_detailed(position):
        return
    _print_rows("logged", [] if group.error in group.cause else [group.error])
    screen.show(script_lines(group.reproduction))
    others = [what for what in dict.fromkeys(group.merged.values()) if what != group.what]
    notes = [*(group.difference.notes if group.difference else ())]
    notes += [str(group.rate)] if group.rate else []
    notes += [group.replay_note] if group.replays else []
    _print_rows("note", [*notes, *(f"also seen as {what}" for what in others)])
    if position and group.command == state.groups[position - 1].command:
        _print_rows("note", ["from the same run as the previous failure"])
    else:
        _print_command(group.command)


def _print_experiment(group: Group, folder: Path) -> None:
    if group.experiment_note:
        _print_rows(group.naming or "tested", [group.experiment_note])
    if report := repeat_report(group, folder):
        _print_rows("repeat", [display_path(report)], copyable=True)


def _print_known_bugs(state: HuntState) -> None:
    """Name the known bugs by their fixing release. The page and --verbose describe each bug."""
    for status, labels in state.known_labels_by_status().items():
        by_fix: dict[str, list[str]] = {}
        for label in labels:
            by_fix.setdefault(state.describe_fix(label), []).append(label.partition(" ")[0])
        rows = [f"{fix}: {join_with_and(ids, MAX_LISTED)}" for fix, ids in sorted(by_fix.items())]
        if screen.is_verbose() or len(state.known_bugs) <= MAX_LISTED:
            rows = [*map(state.describe_bug, labels)]
        count = format_count(len(labels), "bug")
        _print_rows("known", [f"{count} {status}:", *(f"- {row}" for row in rows)])


def _print_cost_and_gaps(state: HuntState) -> None:
    if state.by_design:
        runs = format_count(state.by_design, "invalid run")
        _print_rows("ignored", [f"{runs} with only failures that the target has by design"])
    if state.unjudged:
        runs = format_count(state.unjudged, "invalid run")
        _print_rows("not judged", [f"{runs} in which several events may have caused a loss"])
    _print_rows("rules", state.rule_counts)
    entries = [f"{why}: {', '.join(names)}" for why, names in state.unused_entries.items()]
    _print_rows("unused", [f"baseline entries {each}" for each in entries])
    if state.jobs and state.cpu_s and not state.asked.simulated:
        jobs = format_count(state.jobs, "parallel job")
        _print_rows("cpu", [f"{state.cpu_s:,.0f} s including local servers, with up to {jobs}"])
    unused = [
        f"{format_count(len(names), kind)}: {join_with_and(names, MAX_LISTED)}"
        for kind, names in state.unexercised.by_kind().items()
    ]
    _print_rows("sweep", [state.sweep_summary] if state.sweep else [])
    _print_rows("untried", unused)
    _print_rows("untested", state.untested)
    _print_rows("hint", [SIMULATION_HINT] if could_simulate_binaries(state.asked.spec) else [])
    _print_rows("refused", list(state.refused.values()))
    _print_known_bugs(state)
    avoided = [f"{trigger} in {format_count(n, 'run')}" for trigger, n in state.avoided.items()]
    _print_rows("avoided", [f"triggers of failures: {', '.join(avoided)}"] if avoided else [])
    reasons = [
        f"{format_count(n, 'run')}: {state.describe_reason(why)}"
        for why, n in state.unknown_reasons.items()
    ]
    if more := reasons[MAX_LISTED:]:
        reasons[MAX_LISTED:] = [f"and {format_count(len(more), 'more reason')}"]
    if sum(state.unknown_reasons.values()) > 1:  # the latest unknown run is printed in full
        _print_rows("unknown", reasons)


def _print_unknown_and_error(state: HuntState, folder: Path) -> None:
    """Print the latest error, and the reason and command of the latest unknown run."""
    unknown = latest_unknown(read_entries(folder / LOG, RunEntry))
    if state.error and screen.is_terminal():
        screen.show(paragraph("error", f"most recent: {state.error}"))
    elif state.error:
        _print_rows("last error", [state.error])
    if unknown is None:
        return
    reason = "ended with the error above" if unknown.reason == state.error else unknown.reason
    _print_rows("unknown", [f"most recent: {reason}"])
    _print_command(unknown.spec.command())


def _print_for_terminal(state: HuntState, folder: Path, crashes: str, *, interrupted: bool) -> None:
    if state.crashed:
        screen.show(paragraph("crashed", crashes, display_path(folder / CRASHED)))
    _print_cost_and_gaps(state)
    _print_unknown_and_error(state, folder)
    verdict = state.label(interrupted=interrupted)
    reason = f"Interrupted. {_reason(state)}" if interrupted else _reason(state)
    subject = f"{state.asked.spec.system}, {_format_hunt_totals(state)}"
    screen.show(
        copyable_line("report", display_path(folder / PAGE)),
        closing_block(verdict, subject, reason, colour="green" if verdict == "passed" else None),
    )


def print_bug(result: SearchResult) -> None:
    """Print the outcome of the search for one deliberate bug on a terminal."""
    effort = (
        f"{format_count(result.runs, 'run')} ({result.unknown} unknown), "
        f"{result.cpu_s:g} s of CPU time"
    )
    checks = ", ".join(result.claims)
    if result.accused:
        label, text = Styled("failed", "red"), f"a failure of {checks} has another cause"
    elif result.bug == NO_BUG and result.found:
        label, text = Styled("failed", "red"), f"{checks} failed without a deliberate bug"
    elif result.bug == NO_BUG:
        label, text = Styled("passed", "green"), "no violation without a deliberate bug"
    elif result.found:
        label, text = Styled("found", "green"), f"detected by {checks}"
    else:
        label, text = Styled("missed", "red"), f"triggered {format_count(result.hits, 'time')}"
    errors = [f"most recent error: {result.error}"] if result.error and not result.claims else []
    screen.show(paragraph(label, f"{result.bug}: {text}; {effort}", *errors))
    if label.text == "failed":
        screen.show(copyable_line("again", result.command))


def print_selftest(target: str, results: Sequence[SearchResult]) -> None:
    """Print the closing verdict of a self-test on a terminal."""
    deliberate = [result for result in results if result.bug != NO_BUG]
    missed = [result.bug for result in deliberate if not result.found]
    without_bug = [result.found for result in results if result.bug == NO_BUG]
    found = (
        f"found {len(deliberate) - len(missed)} of "
        f"{format_count(len(deliberate), 'deliberate bug')}"
    )
    reasons = [f"Not found: {join_with_and(missed, 5)}."] if missed else []
    for each in without_bug:
        reasons.append(f"{'A' if each else 'No'} violation was found with all bugs disabled.")
    verdict, colour = ("failed", "red") if missed or any(without_bug) else ("passed", "green")
    subject = f"{target}: {found}" if deliberate else target
    screen.show(closing_block(verdict, subject, *reasons, colour=colour))
