"""Measure how faults affect the callers of each client library, constructed as in its README.

    python benchmarks/drivers.py --driver ioredis --driver redigo=/path/to/redigo

Each driver runs the `counter` workload once per fault against Redis with two replicas, Sentinel and
Cluster. A table cell shows the longest wait for a reply. It also counts duplicated, possibly
duplicated and failed calls, callers that never recovered, and lost acknowledged writes. Build
redigo from redigo/main.go. ioredis and node-redis are loaded from the current directory.

The published results use ten callers, two cores and Redis 7.0.15. redigo was built with redisc
1.1.7 and sentinel 1.0.0. A cell shows `–` if the run could not be completed, as for valkey-glide,
which does not support Sentinel.
"""

import argparse
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import pipeline
from harness.errors import HarnessError
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.plugins.applications.checking.drivers.driver import APPLIED_TWICE
from harness.plugins.applications.checking.kept_writes import WRITE_LOST
from harness.plugins.applications.drivers import BUILT_IN
from harness.results import plan_run
from harness.running.resolution.resolving import resolved
from harness.spec import Spec

PRIMARY = {"victim": "primary"}
# With these options, only a failover loses writes.
DURABLE_OPTIONS = {"appendonly": "yes", "appendfsync": "always"}
FAULT_START_S = 2.0
# How long the primary stays down. The `redis` target has no failover and waits for the restart.
DOWNTIME_S = {"redis": 2.0, "sentinel": 7.0, "cluster": 7.0}
TARGETS = {"redis": "one address", "sentinel": "Sentinel", "cluster": "Cluster"}


def fault_plan(fault: str, target: str) -> tuple[Plan, float]:
    """Return the fault plan and the run's duration in seconds."""
    if fault == "reset":  # Slow the links so that commands are in flight at each reset.
        slow = PlannedFault(
            at_s=FAULT_START_S - 1, fault="slow", arguments={**PRIMARY, "delay_ms": 20}, until_s=8.0
        )
        resets = [_planned_fault(fault, FAULT_START_S + i / 2, 0.2) for i in range(10)]
        return Plan(faults=(slow, *resets)), 10.0
    if fault == "server-failover":  # Sentinels take ten seconds to demote the old primary.
        return Plan(faults=(_planned_fault(fault, FAULT_START_S, 1.0),)), 18.0
    lasts_s = DOWNTIME_S[target] if fault == "kill" else 7.0
    return Plan(faults=(_planned_fault(fault, FAULT_START_S, lasts_s),)), 12.0


def _planned_fault(fault: str, at_s: float, lasts_s: float) -> PlannedFault:
    arguments = {} if fault == "server-failover" else PRIMARY
    return PlannedFault(at_s=at_s, fault=fault, arguments=arguments, until_s=at_s + lasts_s)


FAULTS = ("kill", "server-failover", "pause", "reset")


def measure_driver(driver: str, target: str, fault: str, folder: Path, seed: int) -> str:
    """Run a client library under one fault; return its outage and error counts as text."""
    plan, seconds = fault_plan(fault, target)
    spec = resolved(
        Spec(target=target, driver=driver, time_limit_s=seconds, seed=seed, options=DURABLE_OPTIONS)
    )
    try:
        results = pipeline.run(spec, plan_run(folder, spec.directory_name), plan=plan)
    except HarnessError as e:
        print(e, file=sys.stderr)
        return "–"
    return format_table_cell(results)


def format_table_cell(results: Results) -> str:
    """Summarize a driver's longest outage and error counts as a table cell."""
    callers, driver, durability = (
        results.claims[name].evidence for name in ("callers", "driver", "kept-writes")
    )
    counts = {
        "twice": driver.get("violations", {}).get(APPLIED_TWICE, 0),
        "perhaps twice": driver["perhaps_twice"],
        "failed": driver["failed"],
        "never back": len(callers["never"]),
        "lost": durability.get("violations", {}).get(WRITE_LOST, 0),
    }
    seconds = callers["longest_s"]
    # a wait below 0.5 s does not count as an outage
    waited = f"{seconds:.1f} s" if seconds >= 0.05 else "< 0.5 s"
    return ", ".join([waited, *(f"{n} {what}" for what, n in counts.items() if n)])


def print_table(target: str, cells: Mapping[str, Sequence[str]], faults: Sequence[str]) -> None:
    """Print a target's results as a Markdown table with one row per driver."""
    print(f"\n| {TARGETS[target]} | {' | '.join(faults)} |")
    print("|---" * (len(faults) + 1) + "|")
    for name, row in cells.items():
        print(f"| {name} | {' | '.join(row)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--driver", action="append", help="NAME or NAME=COMMAND [all built-in]")
    parser.add_argument("--target", action="append", choices=TARGETS)
    parser.add_argument("--fault", action="append", choices=FAULTS)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--results", type=Path, help="keep the runs here")
    args = parser.parse_args()
    faults = args.fault or FAULTS
    with tempfile.TemporaryDirectory() as folder:
        for target in args.target or TARGETS:
            cells: dict[str, list[str]] = {}
            for driver_option in args.driver or BUILT_IN:
                name, _, command = driver_option.partition("=")
                cells[name] = []
                for fault in faults:
                    where = args.results or Path(folder)
                    cells[name].append(
                        measure_driver(command or name, target, fault, where, args.seed)
                    )
                    print(target, name, fault, cells[name][-1], file=sys.stderr, flush=True)
            print_table(target, cells, faults)


if __name__ == "__main__":
    main()
