"""Measure the CPU time per operation of checking a run, by workload and client count.

    python benchmarks/judging.py [--env simulated] [--clients 10,100,500] [--workload queue,set]

Records runs without a rate limit and checks each from its files, like `harness check FOLDER`. A
table cell shows CPU microseconds per operation, the operation count, and the verdict unless it is
valid. Above 50 µs it also names the slowest check. `--env local` uses a real `redis-server`.
"""

import argparse
import multiprocessing
import tempfile
import time
from pathlib import Path

from harness import pipeline
from harness.judging.checked_run import CheckedRun
from harness.registry import names
from harness.results import Run, plan_run
from harness.running.resolution.resolving import workload_of
from harness.spec import Spec
from harness.verdicts import VERDICT_NAMES

GOAL_US_PER_OPERATION = 50
TARGETS = {"simulated": "memorydb", "local": "redis"}


def record_run(folder: Run, spec: Spec) -> None:
    pipeline.execute(spec, folder)


def measure_check_cost(folder: Run) -> str:
    """Check a recorded run and return the cost as a table cell."""
    pipeline.judge(folder)  # Warm up: lazy imports take longer than checking a short run.
    began = time.process_time()
    checked = pipeline.judge(folder)
    operations = len(checked.recorded.table)
    us = (time.process_time() - began) * 1e6 / operations
    cell = f"{us:.0f} µs, {operations:,}"
    if checked.results.valid is not True:
        cell += f", {VERDICT_NAMES[checked.results.valid]}"
    if us > GOAL_US_PER_OPERATION:
        cell += f", {slowest_check(checked)}"
    return cell


def slowest_check(checked: CheckedRun) -> str:
    """Return the name of the workload's slowest check and its CPU time per operation."""
    record = checked.record
    workload = workload_of(record)
    took = {}
    for name, claim in workload.claims().items():
        began = time.process_time()
        claim.check(checked.recorded)
        took[name] = (time.process_time() - began) * 1e6 / len(checked.recorded.table)
    slowest = max(took, key=lambda name: took[name])
    return f"{slowest} {took[slowest]:.0f} µs"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--env", choices=TARGETS, default="simulated")
    parser.add_argument("--clients", default="10,100,500")
    parser.add_argument("--workload", default=",".join(names("harness.workloads")))
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--most", type=float, default=120.0, help="seconds for judging one run")
    parser.add_argument("--folder", type=Path, help="keep the runs here, and judge those again")
    args = parser.parse_args()
    clients = [int(n) for n in args.clients.split(",")]
    print(f"{'workload':<16}" + "".join(f"{f'{n} clients':<44}" for n in clients), flush=True)
    root = args.folder or Path(tempfile.mkdtemp())
    spawn_context = multiprocessing.get_context("spawn")
    for workload in args.workload.split(","):
        print(f"{workload:<16}", end="", flush=True)
        for n in clients:
            test = root / f"{workload}-{n}"
            runs = sorted(p for p in test.glob(f"{workload}/*") if p.name != "latest")
            folder = Run(runs[0]) if runs else None
            if folder is None:
                spec = Spec(
                    target=TARGETS[args.env],
                    environment=args.env,
                    workload=workload,
                    nemesis="none",
                    nodes=1,
                    concurrency=n,
                    rate=0.0,
                    time_limit_s=args.seconds,
                    timeout_s=10.0,
                    seed=1,
                )
                folder = plan_run(test, workload)
                with spawn_context.Pool(1) as pool:
                    pool.apply(record_run, (folder, spec))
            with spawn_context.Pool(1) as pool:
                try:
                    cell = pool.apply_async(measure_check_cost, (folder,)).get(args.most)
                except multiprocessing.TimeoutError:
                    cell = f"not judged in {args.most:g} s"
            print(f"{cell:<44}", end="", flush=True)
        print(flush=True)


if __name__ == "__main__":
    main()
