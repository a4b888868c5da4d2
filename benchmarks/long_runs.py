"""Compare the cost of checking and reporting a long run with checking its history as a file.

    python benchmarks/long_runs.py [--operations 1000000] [--rounds 3] [FOLDER]

FOLDER is a `register` run, which is copied. Without it, a run of redis-server under pauses and
partitions is recorded first, which takes several minutes. The commands alternate, each as a new
process. The table shows medians, and their ratios to the first row.
`report STALE` has no stored results to reuse, so it checks the run first.
"""

import argparse
import shutil
import subprocess
import tempfile
from pathlib import Path

from process_cost import HARNESS, medians, time_process

OPERATIONS_PER_S = 4000  # an estimate; overtime makes up for a slower machine


def record_run(results: Path, operations: int) -> Path:
    """Record a run with at least that many operations, and return its folder."""
    seconds = max(5, operations // OPERATIONS_PER_S)
    options = (
        "--target redis --workload register --nodes 2 --concurrency 20 --rate 0 --seed 1 --quiet "
        f"--nemesis pause,partition --interval 0.5 --rest {seconds / 20} --time-limit {seconds} "
        f"--overtime {10 * seconds} --require-ok {operations} --allow-unknown"
    )
    subprocess.run([HARNESS, "run", *options.split(), "--results", results], check=True)
    return results / "latest"


def compare(run: Path, scratch: Path, rounds: int) -> None:
    """Print the cost of each command."""
    file = shutil.copy(run / "history.jsonl", scratch)
    commands: dict[str, list[str | Path]] = {
        "check FILE": [HARNESS, "check", "--model", "cas-register", "--independent", file],
        "check RUN": [HARNESS, "check", run],
        "report RUN": [HARNESS, "report", run],
        "report STALE": [HARNESS, "report", run],
    }
    # This warm-up shows the verdicts, and loads both histories into the page cache.
    codes = {name: subprocess.run(command).returncode for name, command in commands.items()}
    if not set(codes.values()) <= {0, 1, 2}:
        raise SystemExit(f"a command gave no verdict; the exit codes were {codes}")
    costs: dict[str, list[tuple[float, float]]] = {name: [] for name in commands}
    for name in [*commands] * rounds:
        if name == "report STALE":
            (run / "results.json").unlink()
        costs[name].append(time_process(commands[name], codes[name]))
    file_s, file_mb = medians(costs["check FILE"])
    print(f"{'':12}{'CPU s':>8}{'ratio':>8}{'MB':>8}{'ratio':>8}")
    for name, each in costs.items():
        cpu_s, mb = medians(each)
        print(f"{name:12}{cpu_s:8.2f}{cpu_s / file_s:8.2f}{mb:8.0f}{mb / file_mb:8.2f}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", nargs="?", type=Path)
    parser.add_argument("--operations", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        run = args.folder or record_run(scratch / "results", args.operations)
        compare(shutil.copytree(run, scratch / "run"), scratch, args.rounds)


if __name__ == "__main__":
    main()
