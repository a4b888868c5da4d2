"""List the branches of the reference's node, log and snapshots that a default hunt never executes.

    python benchmarks/reach.py [--runs 150] [--seed 0] [--data FILE]

It executes the first runs of `harness hunt --target memorydb --seed N` in this process, under
coverage.py (in the extra `test`). The limit is a number of runs, because tracing slows them down.
A bug on a listed branch cannot be found by those runs. A bug elsewhere may still be missed, since
executing a branch does not mean that a check observes its effect.

A function that was never called is listed once. In other functions, `12 -> 15` means that line 12
was executed, but never followed by line 15. An exception handler that never ran is listed too.

`--data FILE` keeps the measurement, for `coverage html --data-file FILE`.
"""

from __future__ import annotations

import argparse
import importlib.util
import json
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import coverage

PARTS = ("node", "log", "snapshots", "slots")
FileReport = Mapping[str, Any]  # an entry of `files` in coverage.py's JSON report


def reference_folder() -> Path:
    """Find the reference without importing it, so that its imports can be traced."""
    package = importlib.util.find_spec("targets")
    if package is None or package.origin is None:
        raise SystemExit("harness is not installed; run `pip install -e '.[test]'`")
    return Path(package.origin).resolve().parent / "memorydb_py"


def hunt(runs: int, seed: int) -> Counter[str]:
    """Execute the runs, and count their verdicts."""
    from harness.campaigns.hunt.campaign import run_job
    from harness.campaigns.hunt.generator import SpecGenerator
    from harness.verdicts import VERDICT_NAMES

    generator, verdicts = SpecGenerator("memorydb", seed), Counter[str]()
    for number in range(runs):
        outcome, _ = run_job(generator.next(), ())
        generator.record(number, outcome.spec, outcome.guidance)
        verdicts[verdict := VERDICT_NAMES[outcome.verdict]] += 1
        print(f"run {number + 1} of {runs}: {verdict}", file=sys.stderr)
        if outcome.verdict is not True:
            print(f"  {outcome.reason}\n  {outcome.spec.command()}", file=sys.stderr)
    return verdicts


def gaps(path: Path, report: FileReport) -> Iterator[str]:
    """Describe where execution never went, omitting the code that lies behind another gap."""
    source = dict(enumerate(map(str.strip, path.read_text().splitlines()), 1))
    for name, function in report["functions"].items():
        if function["missing_lines"] and not function["executed_lines"]:
            yield f"{name}: never called"
            continue
        for line, following in function["missing_branches"]:
            if line in function["executed_lines"]:
                yield f"{name}: {line} -> {following if following > 0 else 'exit'}  {source[line]}"
        for line in function["missing_lines"]:
            if source[line].startswith("except"):
                yield f"{name}: {line}  {source[line]}"


def print_report(files: Mapping[Path, FileReport], reference: Path) -> None:
    for path, report in sorted(files.items()):
        if found := list(gaps(path, report)):
            print(path.relative_to(reference), *found, sep="\n  ")
    print(f"\n{'':10}{'branches':>10}{'executed':>10}")
    for part in PARTS:
        counts = [each["summary"] for p, each in files.items() if reference / part in p.parents]
        total = sum(each["num_branches"] for each in counts)
        executed = sum(each["covered_branches"] for each in counts)
        print(f"{part:10}{total:10,}{executed:10,}{executed / total:6.0%}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--runs", type=int, default=150)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--data", help="the file in which to keep the measurement")
    args = parser.parse_args()
    reference = reference_folder()
    tracer = coverage.Coverage(
        data_file=args.data,
        config_file=False,
        branch=True,
        source=[str(reference / part) for part in PARTS],
        concurrency=["greenlet"],  # scripts pause in greenlets
    )
    with tracer.collect():
        verdicts = hunt(args.runs, args.seed)
    tracer.save()
    with tempfile.NamedTemporaryFile() as file:
        tracer.json_report(outfile=file.name)
        files = json.load(file)["files"]
    print_report({Path(name).resolve(): report for name, report in files.items()}, reference)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))


if __name__ == "__main__":
    main()
