"""`harness compare`: compares the results of two runs, or of two folders of runs."""

from __future__ import annotations

from pathlib import Path

import click

from harness.cli.output import screen
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.report.overview import differences, new_test_problems, simulation_note
from harness.report.pairing import pair_tests
from harness.results.listing import Entry, entries
from harness.wording.sentences import format_count, join_with_and


@click.command(
    name="compare",
    cls=Command,
    examples={
        "Compare two matrices, such as before and after an upgrade": (
            "harness compare results/matrix/BEFORE results/matrix/AFTER"
        ),
        "Compare two tests": "harness compare results/redis-set-kill results/valkey-set-kill",
    },
)
@click.argument("before", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.argument("after", type=click.Path(path_type=Path, exists=True, file_okay=False))
def command(before: Path, after: Path) -> int:
    """Compare the results of two runs or two folders of runs.

    BEFORE and AFTER are folders under `results`, each of a run, a test or a matrix. Tests are
    matched by name, or else by their stored options, and their measurements are compared by the
    median over their runs. The exit code is 1 if a verdict got worse or is missing, if a new test
    is not valid, or if a test newly fails or becomes unknown under the pass rule, as with --gate.
    """
    with LiveLine() as line:
        line("reading the results")
        old_runs, new_runs = _load_runs(before), _load_runs(after)
        pairs = pair_tests(before, old_runs, after, new_runs)
    worse = []
    for name, old, new in pairs:
        if new is None:
            changed, is_worse = [f"only in {before}"], True
        elif old is None:
            problems = new_test_problems(new)
            changed, is_worse = [f"only in {after}", *problems], bool(problems)
        else:
            changed, is_worse = differences(old, new)
        screen.echo_prose(f"{name}: {'; '.join(changed) or 'same verdicts'}")
        if is_worse:
            worse.append(name)
    for side, runs in (("before", old_runs), ("after", new_runs)):
        if note := simulation_note(runs):
            screen.echo_prose(f"note ({side}): {note}")
    if screen.is_terminal():
        subject = f"{format_count(len(pairs), 'test')} compared"
        if worse:
            reason = f"Worse, missing, or new and not passing: {join_with_and(worse, 5)}."
            screen.show(screen.closing_block("worse", subject, reason))
        else:
            screen.show(screen.closing_block("not worse", subject, colour="green"))
    return int(bool(worse))


def _load_runs(path: Path) -> list[Entry]:
    found = entries(path.resolve())
    if not found:
        raise UsageError(f"{path} contains no runs")
    return found
