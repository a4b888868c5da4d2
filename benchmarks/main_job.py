"""Count the deliberate bugs that `harness run --target memorydb --nemesis partition` finds.

    python benchmarks/main_job.py [--seeds 1 2 3] [--bugs NAME ...] [--jobs 2]

Simulates the command once for each seed and bug, and prints a row for each run. A bug counts as
found if the run is invalid. The benchmark tests the checkers of what clients see, so a run that
fails only `global-invariants` is listed as `internal`, and does not count. The name `none` runs
without a bug, which must be valid. A run takes about 12 s of CPU time.
"""

import argparse
import itertools
import json
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple

from harness import Run, Spec, execute, judge_run
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.errors import EnvironmentFailed, UsageError
from targets.memorydb_py.target import MemoryDB

NO_BUG = "none"
REFUSED = "refused"  # the bug is in code that simulations do not run


class Outcome(NamedTuple):
    """The result of one run. `hits` counts how often the bug was triggered."""

    seed: int
    bug: str
    verdict: str
    failovers: int = 0
    hits: int = 0
    details: str = ""


def simulate_job(case: tuple[int, str]) -> Outcome:
    """Simulate and check the job for a (seed, bug)."""
    seed, bug = case
    spec = Spec(
        target="memorydb",
        workload="register",
        environment="simulated",
        nemesis="partition",
        seed=seed,
        bug=None if bug == NO_BUG else bug,
    )
    with tempfile.TemporaryDirectory() as folder:
        run = Run(Path(folder) / "run")
        try:
            execute(spec, run)
        except (UsageError, EnvironmentFailed) as e:
            verdict = REFUSED if isinstance(e, UsageError) else "error"
            return Outcome(seed, bug, verdict, details=str(e).partition("\n")[0])
        judge_run(run)
        results = json.loads(run.results.read_bytes())
    verdict = {True: "valid", False: "invalid"}.get(results["valid"], "unknown")
    required = {
        name: check for name, check in results["claims"].items() if check.get("judged", True)
    }
    if [name for name, check in required.items() if check["valid"] is False] == [OBSERVER_CHECK]:
        verdict = "internal"
    return Outcome(
        seed,
        bug,
        verdict=verdict,
        failovers=len(results.get("tested", {}).get("failovers", ())),
        hits=results.get("bug_hits") or 0,
        details=", ".join(name for name, c in results["claims"].items() if c["valid"] is False),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    bugs = [NO_BUG, *MemoryDB.bugs]
    parser.add_argument("--seeds", type=int, nargs="+", default=[1])
    parser.add_argument("--bugs", nargs="+", choices=bugs, default=bugs, metavar="NAME")
    parser.add_argument("--jobs", type=int, default=1, help="the number of parallel runs")
    arguments = parser.parse_args()
    print("| seed | bug | verdict | failovers | hits | failed checks, or the error |")
    print("|---" * len(Outcome._fields) + "|", flush=True)
    outcomes = []
    with ProcessPoolExecutor(arguments.jobs) as pool:
        for outcome in pool.map(simulate_job, itertools.product(arguments.seeds, arguments.bugs)):
            print("|", " | ".join(map(str, outcome)), "|", flush=True)
            outcomes.append(outcome)
    print()
    with_bug = [each for each in outcomes if each.bug != NO_BUG and each.verdict != REFUSED]
    for seed in arguments.seeds:
        if verdicts := [each.verdict for each in with_bug if each.seed == seed]:
            print(f"Seed {seed}: found {verdicts.count('invalid')} of {len(verdicts)} bugs.")
    if any(each.bug == NO_BUG and each.verdict != "valid" for each in outcomes):
        sys.exit("a run without a bug was not valid")


if __name__ == "__main__":
    main()
