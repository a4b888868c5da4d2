"""Compares the causes that the product names for lost writes with the oracle's.

    python -m tests.support.loss_oracle FOLDER --collect 150 --seed 1000
    python -m tests.support.loss_oracle FOLDER

With --collect, it first executes runs until FOLDER has that many with a loss. A third of them
reshard, and the workloads take turns. The exit code is 1 if the score misses a goal of
`scoring.Score.meets_goals`.
"""

import argparse
import random
import shutil
import sys
from pathlib import Path

from harness import pipeline
from harness.errors import HarnessError
from harness.results import Run, plan_run
from tests.support.loss_oracle.sampling import SAMPLES_FILE, run_with_samples
from tests.support.loss_oracle.scoring import Score, leading_loss
from tests.support.loss_oracle.specs import WORKLOADS, spec_of

ROTATION = (  # of a length that shares no factor with the number of workloads
    *("redis", "sentinel", "resharding"),
    *("redis", "cluster", "resharding"),
    *("sentinel", "redis", "resharding"),
)
FAULTY_PERIOD = 7  # with --faulty, one run in this many uses that server


def runs_in(folder: Path) -> list[Run]:
    files = folder.glob(f"*/*/{SAMPLES_FILE}")
    return [Run(each) for each in sorted({file.parent.resolve() for file in files})]


def collect(folder: Path, count: int, seed: int, binaries: list[str], faulty: str | None) -> None:
    """Execute runs until the folder has `count` of them with a loss."""
    while (number := len(runs_in(folder))) < count:
        kind, workload = ROTATION[number % len(ROTATION)], WORKLOADS[number % len(WORKLOADS)]
        is_faulty = faulty is not None and number % FAULTY_PERIOD == 0
        binary = faulty if is_faulty else random.Random(seed).choice(binaries or [None])
        spec = spec_of(kind, workload, seed, binary, is_faulty=is_faulty)
        name, seed = f"{kind}-{workload}-{seed}", seed + 1
        if (folder / name).exists():
            continue
        try:
            loss = leading_loss(run_with_samples(spec, plan_run(folder, name)))
            print(f"{name}: {spec.nemesis}: {loss.id if loss else 'no loss'}", flush=True)
        except HarnessError as error:
            loss = None
            print(f"{name}: {spec.nemesis}: {error}", flush=True)
        if loss is None:
            shutil.rmtree(folder / name, ignore_errors=True)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--collect", type=int, default=0, metavar="RUNS")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument(
        "--binary", action="append", help="a server, repeatable; the default is redis-server"
    )
    parser.add_argument("--faulty", help="a server that loses synced writes in a power failure")
    arguments = parser.parse_args()
    collect(arguments.folder, arguments.collect, arguments.seed, arguments.binary, arguments.faulty)
    score = Score()
    for run in runs_in(arguments.folder):
        score.add(pipeline.load_checked_run(run))
    print(score)
    return 0 if score.meets_goals else 1


if __name__ == "__main__":
    sys.exit(main())
