"""What is printed and written of finished runs: text or JSON, JUnit XML, a summary in Markdown."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any, Literal

import click
import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.cli.text import COLOUR, print_line, print_verdict, shown
from harness.errors import HarnessError, Interrupted, UsageError
from harness.history.record import Results, RunRecord
from harness.history.wording import named
from harness.inputs import code as users_code
from harness.judging.gate import Gate, Outcome, read_baseline
from harness.printing import echo, echo_json
from harness.report.junit import Suite, write_junit
from harness.report.summary import Row, append_summary
from harness.results import Run, is_replaceable
from harness.verdicts import PASSED, WORDS

Form = Literal["text", "line", "json"]


OPTIONS = [
    click.option(
        "--allow-unknown",
        is_flag=True,
        help="Exit with 0, not with 2, if the verdict is unknown.",
    ),
    click.option(
        "--baseline",
        type=click.Path(path_type=Path),
        default=None,
        help="A TOML file of known failures, which don't count: a table [[known]] with claim, "
        "target, workload and nemesis for each.",
    ),
    click.option(
        "--junit",
        type=click.Path(path_type=Path),
        default=None,
        help="Write JUnit XML with a test case for each judged claim.",
    ),
    click.option(
        "--summary",
        type=click.Path(path_type=Path),
        envvar="GITHUB_STEP_SUMMARY",
        show_envvar=True,
        default=None,
        help="Append a table of the runs in Markdown to a file.",
    ),
    click.option(
        "--json",
        "form",
        flag_value="json",
        help="Print a line of JSON for each run, and nothing else.",
    ),
    click.option(
        "--quiet", "form", flag_value="line", help="Print a line for each run, and no progress."
    ),
]


def output_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options about outputs to a command, which gets `outputs` for them. However it ends,
    JUnit and summary tell of the runs that did not finish."""

    @wraps(command)
    def with_outputs(
        *,
        allow_unknown: bool,
        baseline: Path | None,
        junit: Path | None,
        summary: Path | None,
        form: Form | None,
        **given: Any,
    ) -> int:
        for option, path in (("--junit", junit), ("--summary", summary)):
            if path is not None:
                _refuse_unwritable(option, path)
        outputs = Outputs(form=form or "text", junit=junit, summary=summary)
        try:
            known = [] if baseline is None else read_baseline(baseline)
            outputs.gate = Gate(allow_unknown=allow_unknown, baseline=known)
            return command(outputs=outputs, **given)
        except BaseException as e:
            expected = isinstance(e, HarnessError | Interrupted)
            outputs.give_up(str(e) if expected else users_code.place(e) or users_code.said(e))
            raise
        finally:
            outputs.end()

    for option in reversed(OPTIONS):
        with_outputs = option(with_outputs)
    return with_outputs


def _refuse_unwritable(option: str, path: Path) -> None:
    """Raise `UsageError` now for a file that could not be written after hours."""
    if not path.absolute().parent.is_dir():
        raise UsageError(f"{option}: no such folder: {path.parent}")
    if path.is_dir():
        raise UsageError(f"{option} {path}: give a file, not a folder")
    replaced = option == "--junit" and is_replaceable(path)
    if not os.access(path if path.exists() and not replaced else path.absolute().parent, os.W_OK):
        raise UsageError(f"{option}: can't write {path}: Permission denied")


@dataclass
class _Begun:
    """A run that was announced. `suite`: None until it has ended."""

    name: str
    at: datetime = field(default_factory=lambda: datetime.now(UTC))
    clock: float = field(default_factory=time.monotonic)
    suite: Suite | None = None

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.clock

    def written(self) -> Suite:
        return self.suite or _failed(self, "it did not finish")


@dataclass
class Outputs:
    """The outputs that a user asked for. `form`: what is printed of a run: everything, a line, or a
    line of JSON. Files are written after each run, so that they hold what there was if the next one
    fails; runs are announced first, so that a missing one is seen."""

    form: Form = "text"
    junit: Path | None = None
    summary: Path | None = None
    gate: Gate = field(default_factory=Gate)
    finished: list[Outcome] = field(default_factory=list)
    _results: list[Results] = field(default_factory=list)
    _runs: list[_Begun] = field(default_factory=list)
    _rows: int = 0

    def begin(self, *names: str) -> int:
        """Announce runs, by the names of their tests; return the place of the first one."""
        self._runs += [_Begun(name) for name in names]
        self._write_junit()
        return len(self._runs) - len(names)

    def started(self, place: int) -> None:
        """Note that an announced run begins now."""
        self._runs[place] = _Begun(self._runs[place].name)

    def failed(self, place: int, why: str) -> None:
        """Write that a run ended without a verdict."""
        run = self._runs[place]
        run.suite = _failed(run, why)
        self._write_junit()
        self._write_row(Row(run.name, None, "error", why, ""), [])
        if self.form == "json":
            echo_json({"test": run.name, "verdict": "error", "why": why})

    def give_up(self, why: str) -> None:
        """Write that the runs that have not ended never will."""
        if not self._runs:
            self.begin("harness")
        for place, run in enumerate(self._runs):
            if run.suite is None:
                self.failed(place, why)

    def add(self, place: int, results: Results, folder: Run) -> Outcome:
        """Print and write a run that has a verdict; return its outcome."""
        record, report, run = folder.read_record(), shown(folder.report), self._runs[place]
        spec = record.spec
        outcome = self.gate.outcome(spec, results)
        self.finished.append(outcome)
        self._results.append(results)
        properties = {
            "seed": str(spec.seed), "verdict": WORDS[results.valid], "report": report,
            "again": record.command, "version": record.target.version,
            "faults": named(spec.faults, results.tested),
        }  # fmt: skip
        run.suite = Suite(
            name=run.name, results=results, properties=properties, began=run.at,
            seconds=run.seconds, forgiven=outcome.known, allow_unknown=self.gate.allow_unknown,
        )  # fmt: skip
        self._write_junit()
        again = "" if results.valid is True else record.command
        passes = outcome.code == PASSED
        word = WORDS[results.valid]
        row = Row(run.name, spec.seed, word, outcome.headline, report, again, passes)
        self._write_row(row, [*_weaker(spec.faults, results), *outcome.notes])
        if self.form == "json":
            echo_json(_document(record, results, outcome, folder))
            return outcome
        if self.form == "line":
            print_line(results, record)
        else:
            print_verdict(results, folder, record)
        for note in outcome.notes:
            echo(f"  known     {note}")
        if outcome.known and outcome.code != PASSED:
            echo(f"  not known {outcome.headline}")
        return outcome

    def end(self) -> None:
        """Write JUnit where only the whole of it can be written, as to a pipe."""
        if self.junit is not None and not is_replaceable(self.junit):
            write_junit(self.junit, [run.written() for run in self._runs])

    def _write_junit(self) -> None:
        if self.junit is not None and is_replaceable(self.junit):
            write_junit(self.junit, [run.written() for run in self._runs])

    def _write_row(self, row: Row, notes: list[str]) -> None:
        if self.summary is not None:
            append_summary(self.summary, row, notes, header=not self._rows)
            self._rows += 1

    def summarize(self) -> None:
        """Print how many runs there were of each verdict."""
        if self.form == "json":
            return
        words = [WORDS[r.valid] for r in self._results]
        counted = ", ".join(f"{words.count(w)} {w}" for w in COLOUR if w in words)
        echo(f"{len(words)} runs: {counted}")


def _failed(run: _Begun, why: str) -> Suite:
    claim = Verdict(valid=UNKNOWN, why=why)
    results = Results(valid=UNKNOWN, why=why, expect="valid", claims={"run": claim})
    return Suite(name=run.name, results=results, began=run.at, seconds=run.seconds)


def _weaker(faults: str, results: Results) -> list[str]:
    """Return the faults by what they did, if that is less than their names say."""
    told = named(faults, results.tested)
    return [] if told == faults else [f"faults {told}"]


def _document(record: RunRecord, results: Results, outcome: Outcome, folder: Run) -> dict[str, Any]:
    """Return what `--json` prints of a run."""
    return {
        "test": record.spec.directory_name,
        "seed": record.spec.seed,
        "verdict": WORDS[results.valid],
        "headline": outcome.headline,
        "why": outcome.why,
        "exit_code": outcome.code,
        "claims": {
            name: {"verdict": WORDS[claim.valid], "judged": claim.judged, "why": claim.why}
            for name, claim in results.claims.items()
        },
        "tested": msgspec.to_builtins(results.tested),
        "violations": msgspec.to_builtins(results.violations),
        "known": outcome.notes,
        "warnings": results.warnings,
        "report": str(folder.report),
        "again": record.command,
    }
