"""List the branches of the reference's node, log and snapshots that a default hunt never executes.

    python benchmarks/reach.py [--runs 150] [--seed 0]

It executes the first runs of `harness hunt --target memorydb --seed N` in this process. A bug on a
listed branch cannot be found by those runs. A bug elsewhere may still be missed, since executing a
branch does not mean that a check observes its effect.

A function that was never called is listed once. In other functions, `12 -> 15` means that line 12
was executed, but never followed by line 15. An exception handler that never ran is listed too.

It needs SlipCover, from the extra `test`. Tracing with coverage.py makes runs several times slower.
"""

import argparse
import ast
import importlib.util
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any

PARTS = ("node", "log", "snapshots", "slots")
FileReport = Mapping[str, Any]  # an entry of `files` in SlipCover's report


class SourceFinder:
    """Bypasses the loader of an editable installation, under which SlipCover sees no branches."""

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        is_measured = name.startswith("targets.memorydb_py.")
        return PathFinder.find_spec(name, path, target) if is_measured else None


def reference_folder() -> Path:
    """Find the reference without importing it, so that its modules can still be instrumented."""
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
    text = path.read_text()
    source = dict(enumerate(map(str.strip, text.splitlines()), 1))
    executed, missing = set(report["executed_lines"]), set(report["missing_lines"])
    for node in ast.walk(ast.parse(text)):
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        body = range(node.body[0].lineno, (node.end_lineno or 0) + 1)
        if executed.isdisjoint(body):
            if any(source[line] != "..." for line in missing.intersection(body)):
                yield f"{node.name}: never called"
            continue
        for line, following in report["missing_branches"]:
            if line in body and line in executed:
                yield f"{node.name}: {line} -> {following or 'exit'}  {source[line]}"
        for handler in ast.walk(node):
            if isinstance(handler, ast.ExceptHandler) and handler.body[0].lineno in missing:
                yield f"{node.name}: {handler.lineno}  {source[handler.lineno]}"


def print_report(files: Mapping[Path, FileReport], reference: Path) -> None:
    for path, report in sorted(files.items()):
        if found := list(gaps(path, report)):
            print(path.relative_to(reference), *found, sep="\n  ")
    print(f"\n{'':10}{'branches':>10}{'executed':>10}")
    for part in PARTS:
        reports = [report for path, report in files.items() if reference / part in path.parents]
        executed = sum(len(report["executed_branches"]) for report in reports)
        total = executed + sum(len(report["missing_branches"]) for report in reports)
        print(f"{part:10}{total:10,}{executed:10,}{executed / total:6.0%}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--runs", type=int, default=150)
    parser.add_argument("--seed", type=int, default=0)
    args = parser.parse_args()
    from slipcover import FileMatcher, ImportManager, Slipcover

    reference = reference_folder()
    folders = [str(reference / part) for part in PARTS]
    coverage = Slipcover(branch=True, source=folders)
    sys.meta_path.insert(0, SourceFinder())
    with ImportManager(coverage, FileMatcher(sources=folders)):
        verdicts = hunt(args.runs, args.seed)
    files = coverage.get_coverage()["files"]
    print_report({Path(name).resolve(): report for name, report in files.items()}, reference)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))


if __name__ == "__main__":
    main()
