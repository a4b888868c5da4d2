"""`harness selftest`: hunt the deliberate bugs of a target, and print which were found."""

from __future__ import annotations

from collections.abc import Container, Sequence
from pathlib import Path

import click

from harness.campaigns.journal import append, recall
from harness.campaigns.selftest import NO_BUG, Hunt, Task, chosen, hunts
from harness.campaigns.workers import workers
from harness.cli import screen
from harness.cli.hunt_output import print_bug, print_selftest
from harness.cli.parameters import SCHEDULER, Command, Time
from harness.cli.text import RESULTS, LiveLine
from harness.errors import Interrupted, UsageError
from harness.printing import echo

OUTCOMES = "selftest.jsonl"
HEADER = (
    "| bug | found | failed checks, or the last error | runs | unknown | CPU s | hits |",
    "|---|---|---|---|---|---|---|",
)


@click.command(
    name="selftest",
    cls=Command,
    groups={
        "Common options": "--target --budget --at-once --resume",
        "More options": "--seed --scheduler --results",
    },
    examples={
        "Try to find every deliberate bug of the reference MemoryDB": "harness selftest",
        "Try one bug, and check the unmodified target for false positives": (
            "harness selftest lease-not-checked none --budget 1min"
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
    "--budget",
    "budget_s",
    type=Time(bare="m"),
    default="15m",
    show_default=True,
    help="Maximum CPU time per bug. A number without a unit means minutes.",
)
@click.option(
    "--at-once",
    type=click.IntRange(min=1),
    default=None,
    metavar="N",
    help="Number of parallel processes.  [default: one per CPU]",
)
@SCHEDULER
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
    budget_s: float,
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
    """
    wanted = chosen(target, bugs)
    folder = results_dir.resolve() / f"selftest-{target}-{seed}"
    outcomes = folder / OUTCOMES
    done = {h.bug: h for h in recall(outcomes, Hunt)} if resume else {}
    on_terminal = screen.is_terminal()
    print_hunt = print_bug if on_terminal else lambda hunt: echo(row(hunt))
    try:
        folder.mkdir(parents=True, exist_ok=True)
        tasks = [Task(target, b, seed, budget_s, folder) for b in wanted if b not in done]
        for text in () if on_terminal else HEADER:
            echo(text)
        for hunt in (h for h in done.values() if h.bug in wanted):
            print_hunt(hunt)
        if not resume:
            outcomes.unlink(missing_ok=True)
        with workers(at_once, scheduler) as who, LiveLine() as line:
            line(_progress(wanted, done))
            for hunt in hunts(tasks, who):
                done[hunt.bug] = hunt
                append(outcomes, hunt)
                line("")
                print_hunt(hunt)
                line(_progress(wanted, done))
    except OSError as e:
        raise UsageError(f"cannot write to {folder}: {e.strerror}; pass another --results") from e
    except KeyboardInterrupt as e:
        raise Interrupted("interrupted; to continue, repeat the command with --resume") from e
    if on_terminal:
        print_selftest(target, [done[bug] for bug in wanted])
    return int(any(done[bug].found is (bug == NO_BUG) for bug in wanted))


def _progress(wanted: Sequence[str], done: Container[str]) -> str:
    left = [bug for bug in wanted if bug not in done]
    return f"fuzzing: {len(wanted) - len(left)} of {len(wanted)} done; left: {', '.join(left)}"


def row(hunt: Hunt) -> str:
    """Return a row of the table."""
    found = "yes" if hunt.found else "no"
    why = ", ".join(hunt.claims) or " ".join(hunt.error.split())
    why = f"invalid for a reason other than the bug: {hunt.command}" if hunt.accused else why
    cells = (f"`{hunt.bug}`", found, why, hunt.runs, hunt.unknown, hunt.cpu_s,
             hunt.hits)  # fmt: skip
    return f"| {' | '.join(map(str, cells))} |"
