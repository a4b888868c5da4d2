"""Prints the progress, failures and verdict of `harness hunt` and `harness selftest`."""

import contextlib
import shlex
from collections.abc import Sequence
from pathlib import Path

from harness.campaigns.hunt.campaign import CitedRun, HuntState, facts_of
from harness.campaigns.hunt.groups import CRASHED, FOUND, PROGRESS, SHRUNK, Group, repeat_report
from harness.campaigns.hunt.next_step import next_step
from harness.campaigns.hunt.page import PAGE
from harness.campaigns.selftest import NO_BUG, SearchResult
from harness.cli.output import screen
from harness.cli.output.check_results import check_lines, print_checks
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
from harness.errors import HarnessError
from harness.judging.baseline import bug_name
from harness.printing import Styled, command_line, display_path, echo
from harness.results import Run
from harness.violations.harm import format_harm_counts, harm_label
from harness.wording.sentences import format_count, join_with_and

MAX_LISTED = 4  # names or runs of each kind; the page lists all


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
        """Announce a failure as progress, so that standard output begins with the answer."""
        if group.accepted or group.shrunk:
            return
        self._line("")
        label = Styled("found", "red", bold=True)
        echo(label, f"     {group.what}; see {display_path(report)}", err=True)


def _format_hunt_totals(state: HuntState) -> str:
    runs = format_count(state.runs, "run")
    if state.simulated_server:
        runs = f"{format_count(state.runs, 'simulated run')} of {state.simulated_server}"
    return f"{runs} in {state.spent_s:.0f} s: {_format_verdicts(state)}"


def _format_verdicts(state: HuntState) -> str:
    verdicts = ", ".join(f"{count} {word}" for word, count in state.verdicts.items() if count)
    return f"{verdicts or 'no verdict yet'}{state.result_counts}"


def print_hunt(state: HuntState, folder: Path, *, interrupted: bool = False) -> None:
    """Print the answer, the failures, the limits of the hunt, the next step and the page's path.

    The page and --verbose also have the bookkeeping, which does not affect the exit code.
    """
    label, is_terminal = state.label(interrupted=interrupted), screen.is_terminal()
    totals = f"{state.asked.spec.system}, {_format_hunt_totals(state)}"
    _print_rows(label, ["; ".join(state.answer), *([] if is_terminal else [totals])])
    for position, group in enumerate(state.groups):
        if screen.is_verbose() or not group.accepted:
            _print_group(group, state, position, folder)
    _print_cited_runs(state, folder)
    echo()
    if screen.is_verbose():
        _print_bookkeeping(state)
    else:
        _print_brief_bookkeeping(state)
    _print_limits(state, folder)
    step = next_step(state, folder)
    _print_rows("next", [step.text])
    _print_command(step.command, label="")
    _print_rows("report", [display_path(folder / PAGE)], copyable=True)
    if is_terminal:
        reason = f"Interrupted. {_reason(state)}" if interrupted else _reason(state)
        colour = "green" if label == "passed" else None
        screen.show(closing_block(label, totals, reason, colour=colour))
    elif not interrupted:
        lead = "" if label == "passed" else f"{label}. "  # the closing line begins with `passed`
        print_closing_line(state.exit_code, lead + _reason(state))


def _reason(state: HuntState) -> str:
    answer = "; ".join(state.answer)
    if state.failing_groups:
        first = state.failing_groups[0]
        lead = "The worst new failure" if first.is_new else "Not accepted"
        return f"{answer}. {lead}: {first.what}"
    if state.lack_of_evidence:
        return f"{state.lack_of_evidence}. {state.commonest_cause}".rstrip()
    return f"{answer}."


def _print_rows(label: str, rows: Sequence[str], *, copyable: bool = False) -> None:
    """Print rows of text, the first with a label."""
    screen.show(labelled_rows(label, rows, copyable=copyable))


def _print_command(command: str, label: str = "again") -> None:
    """Print a command for pasting. In a pipe, it continues on further lines after a backslash."""
    if not command:
        return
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
    _print_rows(label, rows, copyable=True)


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
    if state.asked.baseline or screen.is_verbose():
        _print_rows(group.status, [group.baseline_note])
    _print_rows("warning", [group.replay_note] if group.replays is False else [])
    if not is_detailed(position):
        return
    _print_rows("logged", [] if group.error in group.cause else [group.error])
    screen.show(script_lines(group.reproduction))
    others = [what for what in dict.fromkeys(group.merged.values()) if what != group.what]
    notes = [*(group.difference.notes if group.difference else ())]
    notes += [str(group.rate)] if group.rate else []
    notes += [group.replay_note] if group.replays and screen.is_verbose() else []
    _print_rows("note", [*notes, *(f"also seen as {what}" for what in others)])
    run = Run(folder / group.folder / (SHRUNK if group.shrunk else FOUND))
    if screen.is_verbose():
        with contextlib.suppress(HarnessError):
            checks = run.read_results().claims
            screen.show(check_lines(checks)) if screen.is_terminal() else print_checks(checks)
    if run.report.exists():
        label = "minimal" if group.shrunk else "run"
        _print_rows(label, [display_path(run.report)], copyable=True)
    if position and group.command == state.groups[position - 1].command:
        _print_rows("note", ["from the same run as the previous failure"])
    else:
        _print_command(group.command)


def _print_experiment(group: Group, folder: Path) -> None:
    if group.experiment_note:
        _print_rows(group.naming or "tested", [group.experiment_note])
    if report := repeat_report(group, folder):
        _print_rows("repeat", [display_path(report)], copyable=True)


def _print_cited_runs(state: HuntState, folder: Path) -> None:
    """Print the runs that were not judged, and the first run with each reason to be unknown."""
    unjudged = [("", run) for run in state.unjudged_runs]
    unknown = [(f"{format_count(n, 'run')}, first with ", run) for n, run in state.unknown_samples]
    # Unknown runs affect the exit code only if the hunt lacks evidence.
    max_unknown = MAX_LISTED if state.lack_of_evidence and not state.failing_groups else 1
    for label, runs, limit, noun in (
        ("not judged", unjudged, MAX_LISTED, "more run"),
        ("unknown", unknown, max_unknown, "more reason"),
    ):
        listed = runs if screen.is_verbose() else runs[:limit]
        for lead, run in listed:
            _print_cited_run(label, lead, run, folder)
        if more := len(runs) - len(listed):
            _print_rows("", [f"The report lists {format_count(more, noun)}."])


def _print_cited_run(label: str, lead: str, run: CitedRun, folder: Path) -> None:
    echo()
    _print_rows(label, [f"{lead}seed {run.seed}: {run.headline}"])
    _print_rows("run", [display_path(folder / run.report)] if run.report else [], copyable=True)
    _print_command(run.command)


def _print_limits(state: HuntState, folder: Path) -> None:
    """Print the problems and gaps that qualify the answer."""
    if state.crashed:
        runs = format_count(state.crashed, "run")
        _print_rows("crashed", [f"a process exited unexpectedly in {runs}"])
        _print_rows("", [display_path(folder / CRASHED)], copyable=True)
    _print_rows("error", [f"most recent: {state.further_error}"] if state.further_error else [])
    _print_facts(state, details=False)
    _print_rows("untested", [*state.untested, *state.refused.values()])


def _print_brief_bookkeeping(state: HuntState) -> None:
    """Print the accepted failures in one row each, and only count the rest."""
    accepted = [
        f"{bug_name(group.bug) or group.what} "
        f"({', '.join(filter(None, [group.naming, format_count(group.times, 'run')]))})"
        for group in state.groups
        if group.accepted
    ]
    _print_rows("accepted", accepted)
    # A misspelt entry may be the reason why a failure was not accepted.
    if state.failing_groups and (unused := sum(map(len, state.unused_entries.values()))):
        entries = format_count(unused, "baseline entry", "baseline entries")
        _print_rows("unused", [f"{entries} accepted nothing (-v lists them)"])
    by_status = state.known_labels_by_status().items()
    known = [f"{format_count(len(labels), 'bug')} {status}" for status, labels in by_status]
    _print_rows("known", ["; ".join(known)] if known else [])
    untried = [format_count(len(v), kind) for kind, v in state.unexercised.by_kind().items()]
    _print_rows("untried", [f"{join_with_and(untried)} (-v names some)"] if untried else [])


def _print_bookkeeping(state: HuntState) -> None:
    if len(state.failing_groups) > 1:
        _print_rows("failures", [format_harm_counts(g.harm for g in state.failing_groups)])
    _print_rows("judged", [state.judgement] if state.judgement else [])
    _print_rows("rules", state.rule_counts)
    entries = [f"{why}: {', '.join(names)}" for why, names in state.unused_entries.items()]
    _print_rows("unused", [f"baseline entries {each}" for each in entries])
    if state.jobs and state.cpu_s and not state.asked.simulated:
        jobs = format_count(state.jobs, "parallel job")
        _print_rows("cpu", [f"{state.cpu_s:,.0f} s including local servers, with up to {jobs}"])
    untried = [
        f"{format_count(len(names), kind)}: {join_with_and(names, MAX_LISTED)}"
        for kind, names in state.unexercised.by_kind().items()
    ]
    _print_rows("untried", untried)
    for status, bugs in state.known_bugs_by_status().items():
        count = format_count(len(bugs), "bug")
        _print_rows("known", [f"{count} {status}:", *(f"- {bug}" for bug in bugs)])
    _print_facts(state, details=True)


def _print_facts(state: HuntState, *, details: bool) -> None:
    for fact in facts_of(state, details=details):
        _print_rows(fact.label, [fact.text] if fact.text else [])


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
