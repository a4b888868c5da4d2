"""Run healthy programs under faults, where every finding against a program is a false positive.

    python -m tests.plugins.applications.healthy --runs 60 --seed 1 --jobs 3

Run number i has the seed `--seed` + i, so `--runs 1 --seed S` repeats one run. The exit code is 0
if every run has results, and no finding affects an application's result. Redis loses writes in
failovers, so the database's verdicts are only counted.
"""

import argparse
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.plugins.applications.healthy.runner import Outcome, run_scenario, scenario_of


def describe(outcome: Outcome) -> list[str]:
    """Return a line for everything in a run that is not a plain pass."""
    return [
        *(f"FINDING {each}" for each in outcome.findings),
        *(f"unknown {each}" for each in outcome.unknown),
        *(f"warning {each}" for each in outcome.possible),
        *([f"database {outcome.database}: {outcome.why}"] if outcome.database != "valid" else []),
    ]


def summarize(outcomes: Sequence[Outcome]) -> str:
    verdicts = Counter(valid=0, unknown=0, invalid=0, error=0)
    verdicts.update(each.database for each in outcomes)
    return (
        f"{len(outcomes)} runs: {sum(bool(each.findings) for each in outcomes)} with findings, "
        f"{sum(bool(each.unknown) for each in outcomes)} with unknown application checks, "
        f"{sum(bool(each.possible) for each in outcomes)} with warnings\n"
        f"database: {', '.join(f'{count} {verdict}' for verdict, count in verdicts.items())}"
    )


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=1, help="the number of parallel runs")
    parser.add_argument("--results", type=Path, help="where to keep the runs that are reported")
    parser.add_argument("--programs", nargs="+", help="run only these programs, in turn")
    options = parser.parse_args(arguments)
    if options.results is not None:
        options.results.mkdir(parents=True, exist_ok=True)
    root = Path(tempfile.mkdtemp(prefix="healthy-", dir=options.results)).resolve()

    def run(seed: int) -> Outcome:
        scenario, folder = scenario_of(seed, options.programs), root / str(seed)
        outcome = run_scenario(scenario, folder)
        if lines := describe(outcome):
            print("\n  ".join([str(scenario), *lines]), flush=True)
        else:
            shutil.rmtree(folder)
        return outcome

    with ThreadPoolExecutor(options.jobs) as jobs:
        outcomes = list(jobs.map(run, range(options.seed, options.seed + options.runs)))
    print(summarize(outcomes))
    if any(root.iterdir()):
        print(f"The reported runs are in {root}")
    else:
        root.rmdir()
    return int(any(each.findings or each.database == "error" for each in outcomes))


if __name__ == "__main__":
    sys.exit(main())
