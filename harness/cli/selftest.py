"""`harness selftest`: fuzzes a target with each deliberate bug, and reports which were found."""

from collections.abc import Container, Sequence
from pathlib import Path

import click

from harness.campaigns.journal import writing_to
from harness.campaigns.selftest import NO_BUG, BugSearch, SearchResult, Selftest, select_bugs
from harness.campaigns.workers import workers
from harness.cli.output import screen
from harness.cli.output.hunts import print_bug, print_selftest
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import SCHEDULER_OPTION, Command, RenamedOption, Time
from harness.errors import Interrupted
from harness.printing import echo
from harness.wording.sentences import join_with_and

MARKDOWN_TABLE_HEADER = (
    "| bug | found | failed checks, or the last error | runs | unknown | CPU s | hits |",
    "|---|---|---|---|---|---|---|",
)


@click.command(
    name="selftest",
    cls=Command,
    groups={
        "Common options": "--target --for --jobs --resume",
        "More options": "--seed --scheduler --results",
    },
    examples={
        "Try to find every deliberate bug of the reference MemoryDB": "harness selftest",
        "Try one bug, and check the unmodified target for false positives": (
            "harness selftest lease-not-checked none --for 1min"
        ),
    },
)
@click.argument("bugs", nargs=-1)
@click.option(
    "--target",
    default="memorydb",
    show_default=True,
    metavar="NAME",
    help="Target whose bugs to find.",
)
@click.option(
    "--seed",
    default=0,
    show_default=True,
    metavar="N",
    help="Seed of the first run for each bug.",
)
@click.option(
    "--for",
    "for_s",
    type=Time(),
    default="15m",
    show_default=True,
    help="Maximum CPU time per bug.",
)
# The released spelling of --for, in which a number without a unit means minutes.
@click.option("--budget", "budget_s", type=Time(bare="m"), hidden=True)
@click.option(
    "--jobs",
    "--at-once",
    "at_once",
    cls=RenamedOption,
    type=click.IntRange(min=1),
    default=None,
    metavar="N",
    help="Number of parallel processes.  [default: one per CPU]",
)
@SCHEDULER_OPTION
@click.option(
    "--resume",
    is_flag=True,
    help="Skip the bugs that an earlier selftest finished. It must have had the same --target, "
    "--seed and --results.",
)
@RESULTS
def command(
    bugs: tuple[str, ...],
    target: str,
    seed: int,
    for_s: float,
    budget_s: float | None,
    at_once: int | None,
    scheduler: str | None,
    resume: bool,
    results_dir: Path,
) -> int:
    """Verify that fuzzing finds the deliberate bugs of a target.

    Enables one bug at a time and fuzzes the target until the bug causes a violation. BUGS are names
    from `harness list bugs`; the default is all of them. The name `none` stands for the target
    without any bug, where no violation should be found. The exit code is 1 if a bug was missed or
    if `none` had a violation.

    Runs are simulated, except for bugs in code that only real processes run.
    """
    budget_s = for_s if budget_s is None else budget_s
    wanted = select_bugs(target, bugs)
    folder = results_dir.resolve() / f"selftest-{target}-{seed}"
    on_terminal = screen.is_terminal()
    print_result = print_bug if on_terminal else lambda result: echo(markdown_row(result))
    try:
        with writing_to(folder):
            selftest = Selftest(folder, resume=resume)
            results = selftest.results
            for text in () if on_terminal else MARKDOWN_TABLE_HEADER:
                echo(text)
            for result in (each for each in results.values() if each.bug in wanted):
                print_result(result)
            searches = [BugSearch(target, bug, seed, budget_s) for bug in wanted]
            with workers(at_once, scheduler) as executor, LiveLine() as line:
                line(_progress_text(wanted, results))
                for result in selftest.run(searches, executor):
                    line("")
                    print_result(result)
                    line(_progress_text(wanted, results))
    except KeyboardInterrupt as e:
        raise Interrupted("interrupted; to continue, repeat the command with --resume") from e
    if on_terminal:
        print_selftest(target, [results[bug] for bug in wanted])
    # Fail if a deliberate bug was missed, or if the target without a bug had a violation.
    return int(any(results[bug].found is (bug == NO_BUG) for bug in wanted))


def _progress_text(wanted: Sequence[str], done: Container[str]) -> str:
    left = [bug for bug in wanted if bug not in done]
    names = join_with_and(left, 2) if left else "none"
    return f"fuzzing: {len(wanted) - len(left)} of {len(wanted)} done; left: {names}"


def markdown_row(result: SearchResult) -> str:
    """Format the result of the search for one bug as a row of a Markdown table."""
    found = "yes" if result.found else "no"
    why = ", ".join(result.claims) or " ".join(result.error.split())
    if result.accused:
        why = f"invalid for a reason other than the bug: {result.command}"
    cells = (f"`{result.bug}`", found, why, result.runs, result.unknown, result.cpu_s, result.hits)
    return f"| {' | '.join(map(str, cells))} |"
