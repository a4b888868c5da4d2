"""Hunts deliberate bugs of a target, to measure what the harness finds.

Each bug is hunted as `harness hunt` hunts what nobody knows: with runs that `hunt.generator`
draws, which are made for none of them.
"""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from harness import pipeline
from harness.campaigns.away import packed, unpack
from harness.campaigns.hunt.generator import Draws
from harness.campaigns.outcome import Outcome, run_one
from harness.campaigns.workers import Workers, each
from harness.db import bugs_of
from harness.errors import UsageError
from harness.results import plan_run
from harness.verdicts import UNKNOWN

NO_BUG = "none"  # the target as it is


class Hunt(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of the hunt for a bug. `claims`: those that were invalid in the run that found
    it, and `command` repeats that run. `runs`, `cpu_s`: until then, or in all. `unknown`: runs
    without a verdict; `error`: the last one that ended a run. `hits`: how often the bug had an
    effect in the code, in all runs. `accused`: a run was invalid in which it had none, or is
    so without the bug, too: something else is wrong, which also ends the hunt."""

    bug: str
    found: bool
    claims: list[str] = []
    command: str = ""
    runs: int = 0
    unknown: int = 0
    error: str = ""
    hits: int = 0
    cpu_s: float = 0.0
    accused: bool = False


class Task(msgspec.Struct, frozen=True):
    """`budget_s`: of CPU time."""

    target: str
    bug: str
    seed: int
    budget_s: float
    folder: Path


def chosen(target: str, wanted: Sequence[str] = ()) -> list[str]:
    """Return the names of a target's bugs, and `NO_BUG`, or those that are wanted. Raises
    `UsageError`."""
    known = [*bugs_of(target), NO_BUG]
    if len(known) == 1:
        raise UsageError(
            f"--target {target}: this target has no deliberate bugs; `harness list` shows the "
            "available bugs"
        )
    for name in wanted:
        if name not in known:
            raise UsageError(
                f"unknown bug {name!r} for target {target}; choose from: {', '.join(known)}"
            )
    return list(wanted) or known


def hunts(tasks: Sequence[Task], workers: Workers) -> Iterator[Hunt]:
    """Yield the outcome of each hunt as it ends."""
    for task, (done, files) in each(workers, _away, tasks):
        unpack(files, task.folder)
        yield done


def _away(task: Task) -> tuple[Hunt, bytes]:
    """Hunt a bug on a machine that may have no folder of the task's; return the run that found it,
    too."""
    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        done = hunt(msgspec.structs.replace(task, folder=Path(folder)))
        return done, packed(Path(folder))


def hunt(task: Task) -> Hunt:
    """Run until a verdict is invalid, or the budget is spent. With `NO_BUG` each such verdict is
    false, or a bug that nobody knew."""
    done = Hunt(bug=task.bug, found=False)
    began = time.process_time()
    draws = Draws(task.target, task.seed, {"bug": None if task.bug == NO_BUG else task.bug})
    while done.cpu_s < task.budget_s and not (done.found or done.accused):
        done = _one_more(task, done, draws)
        done = msgspec.structs.replace(done, cpu_s=round(time.process_time() - began, 1))
    return done


def _is_by_the_bug(outcome: Outcome) -> bool:
    """Return whether the bug had an effect in a run, and the same run is not invalid without it."""
    if not outcome.bug_hits:
        return False
    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        right = msgspec.structs.replace(outcome.spec, bug=None)
        return not run_one(right, Path(folder) / "right").violations


def _one_more(task: Task, done: Hunt, draws: Draws) -> Hunt:
    spec = draws.next()
    folder = plan_run(task.folder / task.bug, spec.directory_name)
    runs = done.runs + 1
    try:
        outcome = run_one(spec, folder.path)
    except UsageError as e:
        if not done.runs:  # it would be the same every time
            raise
        outcome = Outcome(spec=spec, verdict=UNKNOWN, error=str(e))
    draws.ended(done.runs, spec, outcome.reached)
    claims = list(dict.fromkeys(claim for claim, kind in outcome.violations))
    accused = bool(claims) and task.bug != NO_BUG and not _is_by_the_bug(outcome)
    if claims:
        pipeline.report(pipeline.judged_before(folder))
    else:
        shutil.rmtree(task.folder / task.bug, ignore_errors=True)  # with its links
    return msgspec.structs.replace(
        done,
        found=bool(claims) and not accused,
        accused=accused,
        claims=claims,
        command=outcome.spec.command() if claims else "",
        runs=runs,
        unknown=done.unknown + (outcome.verdict == UNKNOWN),
        error=outcome.error or done.error,
        hits=done.hits + (outcome.bug_hits or 0),
    )
