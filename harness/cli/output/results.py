"""Reports finished runs as text, JSON, JUnit XML or a Markdown summary."""

import contextlib
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any, Literal, NamedTuple

import click
import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.cli.gate_options import BASELINE_OPTION
from harness.cli.output import screen
from harness.cli.output.conclusion import explain_outcome, print_closing_line
from harness.cli.output.postmortem import story_text
from harness.cli.output.screen import VERBOSE_OPTION, closing_block, copyable_line
from harness.cli.output.verdict import (
    links,
    print_brief_verdict,
    print_verdict,
)
from harness.cli.output_files import JUNIT, STEP_SUMMARY_VARIABLE, SUMMARY, OutputFile
from harness.errors import HarnessError, Interrupted
from harness.history.record import RunRecord
from harness.history.results import Results
from harness.inputs import user_errors as users_code
from harness.judging.baseline import BaselineOutcome, Gate, read_baseline
from harness.judging.headline import accepted_losses
from harness.printing import COLOUR, command_line, display_path, echo, echo_json
from harness.report.junit import Suite, write_junit
from harness.report.pass_rule import describe_gate, describe_requirements
from harness.report.run_summary import Summary, summarize
from harness.report.summary import Row, append_fold, append_summary
from harness.results import Run, is_replaceable
from harness.verdicts import INTERRUPTED, PASSED, VERDICT_NAMES, worst_code
from harness.wording.conclusion import format_result_counts
from harness.wording.details import label_faults
from harness.wording.sentences import format_count, join_with_and
from harness.wording.simulation import name_simulation, simulated_versions

# How each run is printed. `brief`, which `harness matrix` uses, shows only progress, because a
# table follows.
Form = Literal["text", "brief", "line", "json"]
MAX_LISTED_SEEDS = 8  # invalid seeds named in the summary of several runs

OPTIONS = [
    VERBOSE_OPTION,
    click.option(
        "--allow-unknown",
        is_flag=True,
        help="Exit with code 0 instead of 2 if the verdict is unknown.",
    ),
    BASELINE_OPTION,
    click.option(
        "--junit",
        type=OutputFile(JUNIT),
        default=None,
        help="Write the results as JUnit XML. Each check is a test case.",
    ),
    click.option(
        "--summary",
        type=OutputFile(SUMMARY),
        envvar=STEP_SUMMARY_VARIABLE,
        show_envvar=True,
        default=None,
        help="Append a Markdown table of the runs to this file.",
    ),
    click.option(
        "--json",
        "form",
        flag_value="json",
        help="Print only one line of JSON per run.",
    ),
    click.option(
        "--quiet", "form", flag_value="line", help="Print one line per run and no progress."
    ),
]


def output_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the output options to a command, which receives them as one `outputs` argument.

    Unfinished runs appear in the JUnit file and the summary even if the command raises.
    """

    @wraps(command)
    def with_outputs(
        *,
        allow_unknown: bool,
        baseline: Path | None,
        junit: Path | None,
        summary: Path | None,
        form: Form | None,
        **params: Any,
    ) -> int:
        outputs = Outputs(form=form or "text", junit=junit, summary=summary)
        try:
            known = [] if baseline is None else read_baseline(baseline)
            outputs.gate = Gate(allow_unknown=allow_unknown, baseline=known)
            code = command(outputs=outputs, **params)
        except BaseException as e:
            expected = isinstance(e, HarnessError | Interrupted)
            outputs.fail_unfinished_runs(
                str(e)
                if expected
                else users_code.locate_user_error(e) or users_code.describe_exception(e)
            )
            if isinstance(e, Interrupted) and outputs.explained_interruption:
                return INTERRUPTED  # print no error message, so that the verdict stays last
            raise
        else:
            outputs.print_closing_line(code)
            return code
        finally:
            outputs.end()

    for option in reversed(OPTIONS):
        with_outputs = option(with_outputs)
    return with_outputs


@dataclass
class _AnnouncedRun:
    """A planned or running run. `suite`, its JUnit test suite, is None until the run ends."""

    name: str
    started_at: datetime = field(default_factory=lambda: datetime.now(UTC))
    started_monotonic: float = field(default_factory=time.monotonic)
    suite: Suite | None = None

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.started_monotonic

    def junit_suite(self) -> Suite:
        return self.suite or _junit_error_suite(self, "the run did not finish")


class _CheckedRun(NamedTuple):
    results: Results
    folder: Run
    record: RunRecord
    summary: Summary
    again: str = ""

    @property
    def name(self) -> str:
        return f"{self.record.spec.directory_name}, seed {self.record.spec.seed}"


@dataclass
class Outputs:
    """Writes the results of runs in the formats that the user requested.

    Files are updated after each run, so they survive a failure of the next run. Runs are registered
    before they start, so a run that never finishes appears as an error.

    Attributes:
        form: What to print for each run: full text, one line, or JSON.
        lists_runs: False collapses the runs in the summary, because a table will describe them.
    """

    form: Form = "text"
    junit: Path | None = None
    summary: Path | None = None
    gate: Gate = field(default_factory=Gate)
    finished: list[BaselineOutcome] = field(default_factory=list)
    explained_interruption: bool = False
    lists_runs: bool = True
    _checked_runs: list[_CheckedRun] = field(default_factory=list)
    _runs: list[_AnnouncedRun] = field(default_factory=list)
    _summary_rows_written: int = 0
    _is_summary_folded: bool = False

    def announce_runs(self, *names: str) -> int:
        """Register upcoming runs by their test names, and return the index of the first."""
        self._runs += [_AnnouncedRun(name) for name in names]
        self._write_junit()
        return len(self._runs) - len(names)

    def mark_started(self, index: int) -> None:
        """Record the start time of a registered run."""
        self._runs[index] = _AnnouncedRun(self._runs[index].name)

    def mark_failed(self, index: int, why: str) -> None:
        """Record that a run ended with an error instead of a verdict."""
        run = self._runs[index]
        run.suite = _junit_error_suite(run, why)
        self._write_junit()
        self._append_summary_row(Row(name=run.name, error=why))
        if self.form == "json":
            echo_json({"test": run.name, "verdict": "error", "why": why})

    def fail_unfinished_runs(self, why: str) -> None:
        """Report every unfinished run as an error."""
        if not self._runs:
            self.announce_runs("harness")
        for index, run in enumerate(self._runs):
            if run.suite is None:
                self.mark_failed(index, why)

    def add(self, index: int, results: Results, folder: Run, *, again: str = "") -> BaselineOutcome:
        """Print and write a run that has a verdict; return its outcome.

        `again` repeats the run in the user's own words. Files and JSON keep the expanded command,
        which does not depend on a test file that may change.
        """
        record, report, run = folder.read_record(), display_path(folder.report), self._runs[index]
        spec = record.spec
        outcome = self.gate.outcome(spec, results)
        record = self._with_applied_rule(record, results, folder)
        summary = summarize(record, results, folder.path)
        self.finished.append(outcome)
        self._checked_runs.append(_CheckedRun(results, folder, record, summary, again))
        public = record.for_publication()
        public_summary = summary if public is record else summarize(public, results, folder.path)
        properties = {
            "seed": str(spec.seed),
            "verdict": summary.verdict,
            "report": report,
            "outcome": summary.outcome,
            "again": public.command,
            "version": record.target.version,
            "faults": label_faults(spec.faults, results.tested),
            "required": describe_requirements(results),
        }
        application = results.application
        if application is not None:
            properties["application"] = application.result
        if results.simulation:
            properties["simulation"] = results.simulation
        run.suite = Suite(
            name=run.name,
            results=results,
            properties=properties,
            began=run.started_at,
            seconds=run.seconds,
            forgiven=outcome.known,
            allow_unknown=self.gate.allow_unknown,
            summary=public_summary,
        )
        self._write_junit()
        row = Row(
            name=run.name,
            seed=spec.seed,
            summary=public_summary,
            report=report,
            again="" if results.is_all_valid and outcome.code == PASSED else public.command,
            application=application,
            notes=[*_weakened_fault_notes(spec.faults, results), *outcome.notes],
            simulation=results.simulation or "",
            findings=_application_findings(results),
            required=describe_requirements(results),
            gate=describe_gate(results, outcome.code),
        )
        self._append_summary_row(row)
        if self.form == "json":
            echo_json(_json_summary(record, results, outcome, summary, folder))
        else:
            self._print_run(results, folder, record, outcome, again)
        return outcome

    def _with_applied_rule(self, record: RunRecord, results: Results, folder: Run) -> RunRecord:
        """Return the record with the options that decided the exit code, and update the page."""
        rule = self.gate.applied_to(record, results)
        if rule != record.applied:
            from harness import pipeline

            try:
                pipeline.store_applied_rule(folder, rule)
            except HarnessError as e:  # the exit code must not depend on the page
                echo(f"warning: the report does not show the outcome: {e}", err=True)
        return msgspec.structs.replace(record, applied=rule)

    def _print_run(
        self, results: Results, folder: Run, record: RunRecord, outcome: BaselineOutcome, again: str
    ) -> None:
        gate = describe_gate(results, outcome.code)
        if self.form == "text":
            if len(self._checked_runs) > 1 and screen.is_terminal():
                echo()
            print_verdict(results, folder, record, known=outcome.notes, gate=gate, again=again)
        elif self.form == "line":
            print_brief_verdict(results, record, gate=gate)
            for note in outcome.notes:
                echo(f"  known     {note}")
        _print_repair(results)

    def interrupted(self, folder: Run, *, again: str = "") -> Interrupted:
        """Print the verdict of an interrupted run, if it has one, and return the error to raise.

        The verdict covers the recorded part of the run. JSON, JUnit and the summary still report
        the run as an error.
        """
        if not folder.report.exists():
            advice = (
                f" before a verdict; check the history with `harness check {_quoted_path(folder)}`"
            )
            return Interrupted(f"interrupted{advice if folder.history.exists() else ''}")
        if self.form == "text":
            earlier = (
                [f"Earlier runs: {self._verdict_counts()}. {self._invalid_seeds()}"]
                if self._checked_runs
                else []
            )
            with contextlib.suppress(HarnessError):
                results, record = folder.read_results(), folder.read_record()
                print_verdict(
                    results, folder, record, remarks=earlier, interrupted=True, again=again
                )
                _print_repair(results)
        return Interrupted(
            f"interrupted; the report of the partial run is {display_path(folder.report)}"
        )

    def interrupted_between_runs(self) -> Interrupted:
        """Summarize the finished runs of a series on a terminal, and return the error to raise."""
        runs = format_count(len(self._checked_runs), "run")
        if self.form == "text" and screen.is_terminal():
            echo()
            self.close(f"{runs} finished", with_links=True, interrupted=True)
            self.explained_interruption = True
        return Interrupted(f"interrupted after {runs}; the remaining runs were not started")

    def end(self) -> None:
        """Complete the summary, and write a JUnit file that can be written only once."""
        self.end_summary_rows()
        if self.junit is not None and not is_replaceable(self.junit):
            write_junit(self.junit, [run.junit_suite() for run in self._runs])

    def _write_junit(self) -> None:
        if self.junit is not None and is_replaceable(self.junit):
            write_junit(self.junit, [run.junit_suite() for run in self._runs])

    def _append_summary_row(self, row: Row) -> None:
        if self.summary is not None:
            if not self._summary_rows_written and not self.lists_runs:
                append_fold(self.summary, format_count(len(self._runs), "run"))
                self._is_summary_folded = True
            append_summary(self.summary, row, header=not self._summary_rows_written)
            self._summary_rows_written += 1

    def end_summary_rows(self) -> None:
        """End the collapsed part of the summary, if the runs are in one."""
        if self.summary is not None and self._is_summary_folded:
            self._is_summary_folded = False
            append_fold(self.summary, None)

    def print_closing_line(self, code: int) -> None:
        """End the output with the command's outcome, which a reader of a CI log sees first."""
        is_single = len(self._runs) == len(self._checked_runs) == 1
        servers = self._simulation_suffix()
        if is_single and self.form == "text":
            print_closing_line(code, _describe_printed_outcome(self._checked_runs[0]) + servers)
            return
        if self.form not in ("text", "brief") or screen.is_terminal():
            return  # on a terminal, several runs end with the block that `close` prints
        if is_single:
            print_closing_line(code, _describe_outcome(self._checked_runs[0]) + servers)
            return
        passed = sum(run.summary.code == PASSED for run in self._checked_runs)
        text = f"{passed} of {format_count(len(self._runs), 'run')} passed"
        text += f" ({self._verdict_counts()})" if self._checked_runs else ""
        if (cited := self._worst_run()) is not None:
            text += f". {cited.name}: {_describe_outcome(cited)}"
        elif len(limits := {tuple(run.summary.untested[:1]) for run in self._checked_runs}) == 1:
            text += "".join(f"; {limit}" for limit in limits.pop())
        print_closing_line(code, text + servers)

    def _simulation_suffix(self) -> str:
        """Return a text such as ` (Redis 7.0.15 in the simulator)`, if any run was of that kind."""
        environments = (run.record.environment for run in self._checked_runs)
        name = name_simulation(v for each in environments for v in simulated_versions(each))
        return name and f" ({name})"

    def summarize(self) -> None:
        """Print the number of runs with each verdict."""
        if self.form == "json":
            return
        runs = f"{len(self._checked_runs)} runs"
        if self.form == "line" or not screen.is_terminal():
            echo(f"{runs}: {self._verdict_counts()}")
            return
        echo()
        self.close(runs, with_links=True)

    def close(
        self,
        runs: str,
        *,
        errors: int = 0,
        with_links: bool = False,
        interrupted: bool = False,
        cites_worst: bool = True,
    ) -> None:
        """Print the outcome of several runs on a terminal, citing the worst run.

        Args:
            runs: The text that introduces the totals, such as `5 runs`.
            errors: The number of runs that ended without a verdict.
            with_links: Also print that run's report path and the command that repeats it.
            interrupted: The series was interrupted, so its verdict is at best unknown.
            cites_worst: False omits that run, because a table has already shown the failures.
        """
        reasons = [f"{format_count(errors, 'run')} ended with an error."] if errors else []
        cited = self._worst_run()
        label, tone = (
            ("valid", "valid") if cited is None else (cited.summary.label, cited.summary.tone)
        )
        if cited is not None and cites_worst:
            if with_links:
                paths = links(cited.folder, cited.record)
                paths["again"] = cited.again or paths["again"]
                screen.show(*(copyable_line(name, paths[name]) for name in ("report", "again")))
            reasons.append(f"Worst run ({cited.name}): {cited.summary.reason}")
        elif cited is not None:
            reasons += [f"{cited.name}: {text}" for text in explain_outcome(cited.summary)]
        is_one_test = len({run.record.spec.directory_name for run in self._checked_runs}) == 1
        if is_one_test and sum(run.results.valid is False for run in self._checked_runs) > 1:
            reasons.append(self._invalid_seeds())
        if interrupted:
            reasons.insert(0, "Interrupted.")
            is_invalid = any(run.results.valid is False for run in self._checked_runs)
            label = tone = "invalid" if is_invalid else "unknown"
        elif any(run.results.gate for run in self._checked_runs):
            passed = sum(each.code == PASSED for each in self.finished)
            reasons.append(f"--gate passed {passed} of {format_count(len(self.finished), 'run')}.")
        if errors:
            label, tone = "error", "invalid"
        totals = ": ".join(filter(None, (runs, self._verdict_counts()))) + self._simulation_suffix()
        screen.show(closing_block(label, totals, *reasons, colour=COLOUR[tone]))

    def _worst_run(self) -> _CheckedRun | None:
        """Return the first run with the worst exit code; None if all runs are simply valid."""
        notable = [
            run
            for run in self._checked_runs
            if run.summary.label != "valid" or not run.results.is_all_valid
        ]
        if not notable:
            return None
        code = worst_code(run.summary.code for run in notable)
        with_code = [run for run in notable if run.summary.code == code]
        return next((run for run in with_code if run.summary.label != "valid"), with_code[0])

    def _verdict_counts(self) -> str:
        verdicts = [run.summary.verdict for run in self._checked_runs]
        counts = ", ".join(f"{verdicts.count(word)} {word}" for word in COLOUR if word in verdicts)
        labels = Counter(
            each.label for run in self._checked_runs for each in run.results.side_results
        )
        return counts + format_result_counts(labels)

    def _invalid_seeds(self) -> str:
        invalid = (run for run in self._checked_runs if run.results.valid is False)
        seeds = [str(run.record.spec.seed) for run in invalid]
        return f"Invalid seeds: {join_with_and(seeds, MAX_LISTED_SEEDS)}." if seeds else ""


def _describe_printed_outcome(run: _CheckedRun) -> str:
    """Return the outcome of a run whose headline stands a few lines above, and what limits it."""
    summary, results = run.summary, run.results
    losses = accepted_losses(results) if results.valid is True else ""
    unreached = (each.summary for each in results.unreached_limits)
    return "; ".join(filter(None, [summary.short_outcome, summary.failovers, losses, *unreached]))


def _describe_outcome(run: _CheckedRun) -> str:
    """Return the outcome and the failovers, and the headline unless the run is simply valid."""
    summary = run.summary
    text = "; ".join(filter(None, [summary.short_outcome, summary.failovers]))
    unreached = [each.summary for each in run.results.unreached_limits]
    if summary.label == "valid" and not summary.check and not accepted_losses(run.results):
        return "; ".join([text, *unreached])
    if (
        summary.verdict == "valid"
        and summary.untested[:1] == [summary.failovers]
        and not summary.check
    ):
        text = summary.outcome  # the headline ends with that limit
    text += "".join(f"; {each}" for each in unreached if each not in summary.headline)
    return f"{text}. {summary.headline}"


def _quoted_path(folder: Run) -> str:
    return command_line([display_path(folder.path)])


def _junit_error_suite(run: _AnnouncedRun, why: str) -> Suite:
    claim = Verdict(valid=UNKNOWN, why=why)
    results = Results(valid=UNKNOWN, why=why, expect="valid", claims={"run": claim})
    return Suite(name=run.name, results=results, began=run.started_at, seconds=run.seconds)


def _weakened_fault_notes(faults: str, results: Results) -> list[str]:
    """Return a note that names the faults that affected only client links, if there are any."""
    actual = label_faults(faults, results.tested)
    return [] if actual == faults else [f"faults {actual}"]


def _application_findings(results: Results) -> list[str]:
    """Return the application's failed checks and possible problems, each with its guide."""
    failed = [
        check.with_guide(f"{name}: {check.why}")
        for name, check in results.claims.items()
        if check.of_application and check.valid is not True and check.guide
    ]
    return failed + (results.application.possible if results.application else [])


def _print_repair(results: Results) -> None:
    """Print the commands that restore a deployment, one per line so that they can be pasted."""
    if repair := results.deployment and results.deployment.repair:
        echo(f"repair  {repair.text}")
        for command in repair.commands:
            echo(f"{'':8}{command}")


def _json_summary(
    record: RunRecord, results: Results, outcome: BaselineOutcome, summary: Summary, folder: Run
) -> dict[str, Any]:
    """Return the JSON object that `--json` prints for a run."""
    return {
        "test": record.spec.directory_name,
        "seed": record.spec.seed,
        "server": record.target.version,
        "verdict": VERDICT_NAMES[results.valid],
        "principal": msgspec.to_builtins(results.principal),
        "outcome": summary.outcome,
        "headline": summary.headline,
        "story": story_text(results.told_check(summary.check), folder.path),
        "untested": summary.untested,
        "next": summary.next and msgspec.to_builtins(summary.next),
        "why": outcome.why,
        "exit_code": outcome.code,
        "requirements": msgspec.to_builtins(results.requirements),
        "application": msgspec.to_builtins(results.application),
        "claims": {name: _json_check(claim) for name, claim in results.claims.items()},
        "tested": msgspec.to_builtins(results.tested),
        "violations": msgspec.to_builtins(results.violations),
        "gate_violations": msgspec.to_builtins(results.gate_violations),
        "known": outcome.notes,
        "warnings": results.warnings,
        "deployment": msgspec.to_builtins(results.deployment),
        "guarantees": results.guarantees,
        "measurements": msgspec.to_builtins(results.measurements),
        "simulation": results.simulation,
        "report": str(folder.report),
        "again": record.command,
    }


def _json_check(check: Verdict) -> dict[str, Any]:
    fields = {"verdict": VERDICT_NAMES[check.valid], "judged": check.judged, "why": check.why}
    if check.of_application:
        fields |= {"of_application": True, "guide": check.guide or None}
    if check.occasion:
        fields |= {"occasion": check.occasion, "occasions": check.occasions}
    if check.unreached_limit is not None:
        fields["unreached_limit"] = msgspec.structs.asdict(check.unreached_limit)
    if check.valid == UNKNOWN:
        fields["reasons"] = [str(each) for each in check.reasons]
    if check.basis:
        fields["basis"] = check.basis
    return fields
