"""`harness compare`: compares the results of two runs, or of two folders of runs."""

from pathlib import Path

import click

from harness.cli.output import screen
from harness.cli.output.pooled_table import print_pooled_table
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.printing import echo
from harness.report.pairing import Pair, pair_tests
from harness.report.pooled.table import Scenario, Table, pool_row
from harness.report.regressions import differences, new_test_problems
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
    matched by name, or else by their stored options, and a table pools their runs. The exit code is
    1 if a check fails only now, if more runs fail than chance explains (Fisher's exact test,
    p < 0.05), if a test is missing or no longer has a verdict, or if a new test is not valid.
    """
    with LiveLine() as line:
        line("reading the results")
        old_runs, new_runs = _load_runs(before), _load_runs(after)
        pairs = pair_tests(before, old_runs, after, new_runs)
        table = Table([_scenario(pair, before, after) for pair in pairs])
    print_pooled_table(table)
    echo()
    worse = []
    for (name, old, new), scenario in zip(pairs, table.scenarios, strict=True):
        if new is None:
            changed, is_worse = [f"only in {before}"], True
        elif old is None:
            problems = new_test_problems(new.runs)
            changed, is_worse = [f"only in {after}", *problems], bool(problems)
        else:
            changed, is_worse = differences(*(row.samples for row in scenario.rows))
        screen.echo_prose(f"{name}: {'; '.join(changed) or 'same verdicts'}")
        if is_worse:
            worse.append(name)
    if screen.is_terminal():
        subject = f"{format_count(len(pairs), 'test')} compared"
        if worse:
            reason = f"Worse, missing, or new and not passing: {join_with_and(worse, 5)}."
            screen.show(screen.closing_block("worse", subject, reason))
        else:
            screen.show(screen.closing_block("not worse", subject, colour="green"))
    return int(bool(worse))


def _scenario(pair: Pair, before: Path, after: Path) -> Scenario:
    sides = ("before", pair.old, before), ("after", pair.new, after)
    rows = [pool_row(name, test.runs, folder) for name, test, folder in sides if test is not None]
    return Scenario(pair.name, rows)


def _load_runs(path: Path) -> list[Entry]:
    found = entries(path.resolve())
    if not found:
        raise UsageError(f"{path} contains no runs")
    return found
