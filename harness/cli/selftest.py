"""`harness selftest`: hunt the deliberate bugs of a target, and print which were found."""

from __future__ import annotations

from pathlib import Path

import click

from harness.cli.parameters import SCHEDULER, Command, Time
from harness.cli.text import RESULTS
from harness.errors import UsageError
from harness.hunt.executors import workers
from harness.hunt.lines import append, recall
from harness.hunt.selftest import NO_BUG, Hunt, Task, chosen, hunts
from harness.printing import echo

OUTCOMES = "selftest.jsonl"


@click.command(name="selftest", cls=Command)
@click.argument("bugs", nargs=-1)
@click.option(
    "--target", default="memorydb", show_default=True, help="A target that has deliberate bugs."
)
@click.option("--seed", default=0, show_default=True, help="Seed of the first run of each hunt.")
@click.option(
    "--budget",
    "budget_s",
    type=Time(bare="m"),
    default="15m",
    show_default=True,
    help="CPU time for each bug, at most; a number alone is in minutes.",
)
@click.option(
    "--at-once", type=click.IntRange(min=1), default=None, help="Processes.  [default: all cores]"
)
@SCHEDULER
@click.option("--resume", is_flag=True, help="Hunt only what an earlier hunt there has not ended.")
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
    """Hunt the deliberate bugs of a target, and print which were found.

    BUGS: their names, see `harness list`; `none` is the target as it is, in which nothing should be
    found. The exit code is 1 if a bug was not found, or one was found in the target as it is.
    """
    wanted = chosen(target, bugs)
    folder = results_dir.resolve() / f"selftest-{target}-{seed}"
    outcomes = folder / OUTCOMES
    done = {h.bug: h for h in recall(outcomes, Hunt)} if resume else {}
    try:
        folder.mkdir(parents=True, exist_ok=True)
        tasks = [Task(target, b, seed, budget_s, folder) for b in wanted if b not in done]
        echo("| bug | found | claims, or the last error | runs | unknown | CPU s | hits |")
        echo("|---|---|---|---|---|---|---|")
        for hunt in (h for h in done.values() if h.bug in wanted):
            echo(row(hunt))
        if not resume:
            outcomes.unlink(missing_ok=True)
        with workers(at_once, scheduler) as who:
            for hunt in hunts(tasks, who):
                done[hunt.bug] = hunt
                append(outcomes, hunt)
                echo(row(hunt))
    except OSError as e:
        raise UsageError(f"can't write to {folder}: {e.strerror}; give another --results") from e
    return int(any(done[bug].found is (bug == NO_BUG) for bug in wanted))


def row(hunt: Hunt) -> str:
    """Return a row of the table."""
    found = "yes" if hunt.found else "no"
    why = ", ".join(hunt.claims) or " ".join(hunt.error.split())
    why = f"invalid, but not by the bug: {hunt.command}" if hunt.accused else why
    cells = (f"`{hunt.bug}`", found, why, hunt.runs, hunt.unknown, hunt.cpu_s,
             hunt.hits)  # fmt: skip
    return f"| {' | '.join(map(str, cells))} |"
