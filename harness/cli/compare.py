"""`harness compare`: compares the results of two runs, or of two folders of runs."""

from __future__ import annotations

from pathlib import Path

import click

from harness.cli.output import screen
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.history.sentences import format_count, join_with_and
from harness.report.overview import Test, differences, tests
from harness.results.listing import entries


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
    matched by name, and their measurements are compared by the median over their runs. The exit
    code is 1 if a verdict got worse or is missing, or if a new test is not valid.
    """
    with LiveLine() as line:
        line("reading the results")
        old, new = ({test.name: test for test in _load_tests(path)} for path in (before, after))
    if len(old) == len(new) == 1:  # compare two single tests even if their names differ
        old = dict(zip(new, old.values(), strict=True))
    names, worse = sorted(old.keys() | new.keys()), []
    for name in names:
        if name not in old or name not in new:
            changed = [f"only in {before if name in old else after}"]
            is_worse = name in old or new[name].verdict != "valid"
        else:
            changed, is_worse = differences(old[name], new[name])
        screen.echo_prose(f"{name}: {'; '.join(changed) or 'same verdicts'}")
        worse += [name] * is_worse
    if screen.is_terminal():
        subject = f"{format_count(len(names), 'test')} compared"
        if worse:
            reason = f"Worse, missing, or new and not valid: {join_with_and(worse, 5)}."
            screen.show(screen.closing_block("worse", subject, reason))
        else:
            screen.show(screen.closing_block("not worse", subject, colour="green"))
    return int(bool(worse))


def _load_tests(path: Path) -> list[Test]:
    found = tests(entries(path.resolve()))
    if not found:
        raise UsageError(f"{path} contains no runs")
    return found
