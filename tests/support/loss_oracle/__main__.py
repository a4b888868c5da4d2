"""Compares the causes that the product names for lost writes with the oracle's.

    python -m tests.support.loss_oracle FOLDER --collect 200 --seed 1000
    python -m tests.support.loss_oracle FOLDER

With --collect, it first executes runs until FOLDER has that many with a loss, evenly divided among
the targets. The exit code is 1 if the score misses a goal of `scoring.Score.meets_goals`.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import sys
from pathlib import Path

from harness import pipeline
from harness.errors import HarnessError
from harness.results import Run, plan_run
from tests.support.loss_oracle.oracle import lost_writes
from tests.support.loss_oracle.sampling import SAMPLES_FILE, run_with_samples
from tests.support.loss_oracle.scoring import Score
from tests.support.loss_oracle.specs import TARGETS, spec_of


def runs_in(folder: Path, target: str = "*") -> list[Run]:
    files = folder.glob(f"{target}-*/*/{SAMPLES_FILE}")
    return [Run(each) for each in sorted({file.parent.resolve() for file in files})]


def collect(folder: Path, target: str, count: int, first_seed: int, binary: str | None) -> None:
    """Execute runs of a target until the folder has `count` of them with a loss."""
    for seed in itertools.count(first_seed):
        if len(runs_in(folder, target)) >= count:
            return
        name = f"{target}-{seed}"
        if (folder / name).exists():
            continue
        spec = spec_of(target, seed, binary)
        try:
            lost = len(lost_writes(run_with_samples(spec, plan_run(folder, name))))
            print(f"{name}: {spec.nemesis}: {lost} lost writes", flush=True)
        except HarnessError as error:
            lost = 0
            print(f"{name}: {spec.nemesis}: {error}", flush=True)
        if not lost:
            shutil.rmtree(folder / name, ignore_errors=True)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--collect", type=int, default=0, metavar="RUNS")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--binary", help="the server; the default is redis-server")
    arguments = parser.parse_args()
    for number, target in enumerate(TARGETS):
        count = len(range(number, arguments.collect, len(TARGETS)))
        collect(arguments.folder, target, count, arguments.seed, arguments.binary)
    score = Score()
    for run in runs_in(arguments.folder):
        score.add(pipeline.load_checked_run(run))
    print(score)
    return 0 if score.meets_goals else 1


if __name__ == "__main__":
    sys.exit(main())
