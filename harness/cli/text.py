"""Printing of runs and verdicts."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import threading
from pathlib import Path
from time import monotonic
from unicodedata import combining, east_asian_width

import click

from harness.cli.stdout import Lasting as Lasting  # was made here
from harness.history.record import Results, RunRecord
from harness.history.sentences import counted
from harness.history.wording import named
from harness.printing import Styled, as_line, command_line, echo
from harness.results import Run
from harness.spec import APPLICATION
from harness.verdicts import WORDS

COLOUR = {"valid": "green", "invalid": "red", "unknown": "yellow"}

RESULTS = click.option(
    "--results",
    "results_dir",
    type=click.Path(path_type=Path),
    default=Path("results"),
    show_default=True,
    help="Folder for the files of runs.",
)


TERMS = 5  # of primaries, of which it is told what was lost
PLAIN_EVERY_S = 10.0
QUIET_S = 2.0  # what takes less needs no word
ERASE = "\r\x1b[2K"


class LiveLine:
    """The progress line: overwritten on a terminal; elsewhere, as in the log of a CI job, a plain
    line now and then. What stands for a while gets the seconds that it has taken so far.

    The code that erases it is no colour: it is written also where colours are not wanted.

    It is a context manager, which removes the line at the end.
    """

    def __init__(self, *, quiet: bool = False) -> None:
        self._on_terminal = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._quiet = quiet
        self._told = self._since = monotonic()
        self._text = ""
        self._lock = threading.Lock()
        # Neither an Event nor time.sleep works while a simulation runs, which has its own time.
        self._running = threading.Lock()
        self._running.acquire()
        threading.Thread(target=self._count, daemon=True).start()

    def __enter__(self) -> LiveLine:
        return self

    def __exit__(self, *error: object) -> None:
        self._running.release()
        self("")

    def __call__(self, text: str) -> None:
        """Show a text until the next one; one that ends with a line break stays."""
        with self._lock:
            if self._quiet and not text.endswith("\n"):
                return
            self._text, self._since = text, monotonic()
            self._show(text)

    def _count(self) -> None:
        while not self._running.acquire(timeout=1):
            with self._lock:
                stands_s = monotonic() - self._since
                if self._text and not self._text.endswith("\n") and stands_s >= QUIET_S:
                    self._show(f"{self._text}  {stands_s:.0f} s")

    def _show(self, text: str) -> None:
        line = as_line(text.removesuffix("\n"))
        if self._on_terminal and not text.endswith("\n"):
            click.echo(f"{ERASE}{_fitting(line)}", nl=False, err=True, color=True)
        elif self._on_terminal:
            click.echo(f"{ERASE}{line}", err=True, color=True)
        elif text.endswith("\n"):
            click.echo(line, err=True)
        elif text and monotonic() - self._told >= PLAIN_EVERY_S:
            self._told = monotonic()
            click.echo(line.strip(), err=True)


def _fitting(line: str) -> str:
    """Return as much of a line as the terminal has room for: a second row would not be erased."""
    room = shutil.get_terminal_size().columns - 1
    for place, character in enumerate(line):
        room -= 0 if combining(character) else 1 + (east_asian_width(character) in "WF")
        if room < 0:
            return line[:place]
    return line


def print_verdict(results: Results, folder: Run, record: RunRecord) -> None:
    """Print the verdict, its reason, the path of the report, the commands that repeat the run."""
    from harness.report.data import lost_writes  # here, as `harness check` has no need of it
    from harness.report.scope import lines

    spec = record.spec
    _print_run(results, record)
    if results.headline is not None:
        echo(f"  {results.headline}")
    claims = dict(results.claims)
    if spec.application is not None and APPLICATION in claims:
        echo(f"  program   {spec.application}: {claims.pop(APPLICATION).why}")
    if spec.world is not None:
        echo(f"  drawn     {spec.node_count} nodes, faults {','.join(record.faults)}")
    for line in [] if results.tested is None else lines(results.tested):
        echo(f"  tested    {line}")
    terms = lost_writes(results)
    for term in terms[:TERMS]:
        echo(f"  lost      {term}")
    if terms[TERMS:]:
        others = counted(len(terms) - TERMS, "other term")
        echo(f"  lost      and more, in {others}: the report has all")
    for name, claim in claims.items():
        mark = WORDS[claim.valid] if claim.judged else "measured"
        echo(f"  {mark:8}  {name}: {claim.why}")
    for warning in results.warnings:
        echo(f"  warning   {warning}")
    echo(f"report  {shown(folder.report)}")
    echo("again   ", command_line(shlex.split(record.command)))
    if folder.hashes.exists():
        echo("replay  ", command_line(["harness", "replay", shown(folder.path)]))


def print_line(results: Results, record: RunRecord) -> None:
    """Print the verdict, of what run, and its reason."""
    told = results.valid is not True and results.headline is not None
    _print_run(results, record, f": {results.headline}" if told else "")


def _print_run(results: Results, record: RunRecord, more: str = "") -> None:
    word, spec = WORDS[results.valid], record.spec
    by = "" if spec.driver is None else f" through {spec.driver}"
    echo(
        Styled(word, COLOUR[word], bold=True),
        f"  {spec.system} {spec.workload}{by}, faults {_faults(record, results)}, seed {spec.seed}",
        f", {record.target.version}" if record.target.version else "",
        " (expected to be invalid)" if spec.expect == "invalid" else "",
        more,
    )


def _faults(record: RunRecord, results: Results) -> str:
    if record.spec.plan is None:
        return named(record.spec.nemesis, results.tested)
    return f"{named(','.join(record.faults), results.tested) or 'none'} of {record.spec.plan}"


def shown(path: Path) -> str:
    """Return a path relative to the working directory, if it is inside it."""
    try:
        return str(path.resolve().relative_to(Path.cwd()))
    except ValueError:
        return str(path)
