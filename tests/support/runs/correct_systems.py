"""Simulates correct systems with random accepted options, to count false and missing verdicts.

    python -m tests.support.runs.correct_systems --runs 500 --seed 1000

The exit code is 1 if a run is invalid, or if more than 3% of the runs are unknown. Each such run is
printed with its command. Only the harness decides which options suit each other: if it refuses a
combination, the seed generates another.
"""

import argparse
import contextlib
import random
import sys
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from harness.campaigns.outcome import RunSummary, run_one
from harness.errors import UsageError
from harness.hunting import hunt_config_of
from harness.registry import load, names
from harness.spec import Spec
from harness.verdicts import VERDICT_NAMES
from harness.workloads.base import LINEARIZABLE_MODELS

MAX_UNKNOWN_SHARE = 0.03
OPTION_PROBABILITY = 0.3
MAX_ATTEMPTS = 100

COMMON_FAULTS = (
    "partition",
    "partition-one",
    "partition-primary",
    "partition-client",
    "kill",
    "pause",
    "restart",
    "reset",
    "slow",
    "slow-disk",
    "power",
    "power-all",
)
# Redis is correct only while its primary stays the same and syncs every write.
FAULTS = {
    "redis-model": COMMON_FAULTS,
    "memorydb": (*COMMON_FAULTS, "failover", "partition-log", "partition-az"),
}
# With `any`, replicas must be linearizable too, but Redis replicas serve stale reads.
CLIENTS = {"redis-model": ("stubborn", "following"), "memorydb": ("stubborn", "following", "any")}
OPTIONS = {
    "write_concern": ("wait=1", "wait=2"),
    "max_loss_s": (0.0, 60.0),
    "max_unavailable_s": (60.0,),
    "max_recovery_s": (60.0, 120.0),
    "max_p99_s": (60.0,),
    "require_ok": (20,),
    "concurrency": (3, 5, 20),
    "timeout_s": (1.0, 3.0),
    "value_size": (0, 300, 10_000),
    "keys": (0, 50),
    "nodes": (1, 2, 4, 5),
    "storm": (True,),
    "rest_s": (0.0, 2.0),
}


def random_spec(rng: random.Random, seed: int, target: str, workload: str) -> Spec:
    """Return a short run with random faults and options. Raises `UsageError`."""

    def some(domains):
        chosen = [name for name in domains if domains[name] and rng.random() < OPTION_PROBABILITY]
        return {name: rng.choice(domains[name]) for name in chosen}

    kind = load("harness.workloads", workload)
    models = sorted({*LINEARIZABLE_MODELS, *getattr(kind, "weaker_models", ())})
    tunables = {name: each.alternatives for name, each in getattr(kind, "tunables", {}).items()}
    faults = rng.sample(FAULTS[target], rng.choice((0, 1, 1, 2, 2)))
    return Spec(
        target=target,
        workload=workload,
        environment="simulated",
        seed=seed,
        nemesis=",".join(faults) or "none",
        options=dict(hunt_config_of(target).options),
        # With overtime, only the runs that need more time cost as much as the default of 30 s.
        rate=100,
        time_limit_s=8,
        overtime_s=22,
        workload_options=some(tunables),
        **some({**OPTIONS, "consistency": models, "clients": CLIENTS[target]}),
    )


def run_seed(seed: int) -> RunSummary:
    """Execute the seed's first accepted run. Consecutive seeds take the workloads in turn."""
    rng = random.Random(seed)
    # The other workloads need real servers.
    workloads = sorted({*names("harness.workloads")} - {"application", "blocking", "differential"})
    workload = workloads[seed % len(workloads)]
    for _ in range(MAX_ATTEMPTS):
        with contextlib.suppress(UsageError), tempfile.TemporaryDirectory() as folder:
            spec = random_spec(rng, seed, rng.choice(sorted(FAULTS)), workload)
            return run_one(spec, Path(folder, "run"))
    raise AssertionError(f"seed {seed}: every run of the workload {workload} was refused")


def describe(outcome: RunSummary) -> str:
    return f"{VERDICT_NAMES[outcome.verdict]}: {outcome.reason}\n  {outcome.spec.command()}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--runs", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0, help="the first of consecutive seeds")
    parser.add_argument("--jobs", type=int, help="default: one per CPU")
    args = parser.parse_args()
    counts, cpu_s = Counter(dict.fromkeys(VERDICT_NAMES.values(), 0)), 0.0
    with ProcessPoolExecutor(args.jobs) as pool:
        for outcome in pool.map(run_seed, range(args.seed, args.seed + args.runs)):
            counts[VERDICT_NAMES[outcome.verdict]] += 1
            cpu_s += outcome.cpu_s
            if outcome.verdict is not True:
                print(describe(outcome), flush=True)
    print(", ".join(f"{n} {name}" for name, n in counts.items()), f"in {cpu_s:.0f} s of CPU time")
    return int(counts["invalid"] > 0 or counts["unknown"] > MAX_UNKNOWN_SHARE * args.runs)


if __name__ == "__main__":
    sys.exit(main())
