"""Mutation testing: makes many small changes to the sources and counts those that tests detect.

    python -m tests.mutation FOLDER --count 100 --seed 1

Mutants (`support/mutate.py`) are sampled evenly from all packages of `harness` and `targets`, and
tested in two stages:

1. Each mutant is tested alone, with the tests without real servers that cover it, quickest first,
   for up to `SINGLE_MUTANT_BUDGET_S`.
2. The surviving mutants are applied together while the rest of those tests run, and then the
   tests on real servers. When a test fails, bisection finds the mutants that it
   detects.

Running all tests for each mutant would take a night, because no test detects most of the survivors.
The price of combining mutants is that one may hide another. A test that also fails without a mutant
does not count.

The work is done in a copy of the tree in FOLDER, which also stores each test's line coverage, so a
second run with the same folder only tests mutants. Lines that a child process runs count for the
test that started the process.

    python -m tests.mutation FOLDER --since COMMIT --sources harness/account --tests tests/account

This form instead tests every condition on the lines that changed since a commit, with the given
unit tests (`support/forced_conditions.py`). A second run with the same folder copies the tree
again, and tests only the survivors.
"""

import argparse
import contextlib
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import coverage

from tests.support import forced_conditions
from tests.support.mutate import Mutant, mutants

ROOT = Path(__file__).resolve().parents[1]
UNIT_AND_SIMULATED_MARKS = "not (real or build or soak)"
REAL_MARKS = "real and not (build or soak)"
COVERAGE_SETTINGS = """[run]
source_pkgs = harness, targets
data_file = {folder}/coverage/data
parallel = true
sigterm = true
context = ${{PYTEST_CURRENT_TEST-}}
"""
SINGLE_MUTANT_BUDGET_S = 20
TEST_TIMEOUT_S = 120  # a test that takes longer counts as failed
HANG_TIMEOUT_S = 150  # pytest counts as hung if no test finishes for this long
MAX_FAILURES_PER_PASS = 8  # pytest stops after this many failures, which are then bisected
IMPORT_FAILURE_ID = "tests/conftest.py"  # reported as the failed test if pytest cannot start


class FileMutant(NamedTuple):
    """A mutant in a file, with the unit and simulated tests that cover its line."""

    path: Path
    mutant: Mutant
    tests: frozenset[str]


class SourceTreeCopy:
    """A copy of the tree, with a virtual environment that finds the sources there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.tree = folder / "tree"
        self.log = folder / "log"  # the output of the last pytest run
        self.outcomes = folder / "outcomes"
        self.hung = False  # whether the last pytest run hung and was killed

    def create(self) -> None:
        """Copy the sources and the native extension, and create the virtual environment."""
        listed = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
        names = subprocess.run(listed, cwd=ROOT, capture_output=True, text=True, check=True).stdout
        for name in filter(None, names.split("\0")):
            if (ROOT / name).exists():
                (self.tree / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(ROOT / name, self.tree / name)
        from harness.native import _core

        for compiled in Path(_core.__file__).parent.glob("*.so"):
            shutil.copy2(compiled, self.tree / "harness/native")
        venv = self.folder / "venv"
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
        installed = Path(sysconfig.get_path("purelib"))
        own = venv / installed.relative_to(sys.prefix)
        start = "import coverage; coverage.process_startup()"
        # Python does not process the .pth files in `installed`, so imports find the copy instead of
        # the original sources.
        (own / "copy.pth").write_text(f"{self.tree}\n{installed}\n{start}\n")
        (self.folder / "settings").write_text(COVERAGE_SETTINGS.format(folder=self.folder))

    @contextlib.contextmanager
    def with_mutants(self, applied: Collection[FileMutant]) -> Iterator[None]:
        """Apply the mutants to the copied sources for the duration of the context."""
        sources = {each.path: each.path.read_bytes() for each in applied}
        times = {path: path.stat() for path in sources}
        for path, source in sources.items():
            changed, last_start = source, len(source)
            file_mutants = sorted(
                (b.mutant for b in applied if b.path == path), key=lambda m: -m.start
            )
            for mutant in file_mutants:
                if mutant.end <= last_start:  # skip a mutant that overlaps the one just applied
                    changed, last_start = mutant.apply_to(changed), mutant.start
            path.write_bytes(changed)
        try:
            yield
        finally:
            for path, source in sources.items():
                path.write_bytes(source)
                os.utime(path, ns=(times[path].st_atime_ns, times[path].st_mtime_ns))

    def failing_tests(
        self, tests: Sequence[str], applied: Collection[FileMutant], *options: str
    ) -> list[str]:
        """Return the tests that fail with the mutants applied.

        A test that hangs or exceeds the timeout also counts as failed: a loop may catch the
        exception of `--timeout`, and the test then passes or keeps running.
        """
        listed = self.folder / "tests"
        listed.write_text("\n".join(tests))
        with self.with_mutants(applied):
            outcomes = self.run_pytest(f"--timeout={TEST_TIMEOUT_S}", *options, f"@{listed}")
        failed = [
            test
            for test, (outcome, s) in outcomes.items()
            if outcome == "failed" or s > TEST_TIMEOUT_S
        ]
        hangs = [test for test in tests if test not in outcomes][:1] if self.hung else []
        return failed + hangs

    def collect_tests(self, marked: str) -> list[str]:
        """Return the ids of the tests that match a pytest marker expression."""
        self.run_pytest("--collect-only", "-m", marked)
        return [line for line in self.log.read_text().splitlines() if "::" in line]

    def run_pytest(
        self, *options: str | Path, measured: bool = False
    ) -> dict[str, tuple[str, float]]:
        """Run pytest; return each finished test's outcome and seconds. `measured` adds coverage."""
        self.outcomes.write_text("")
        self.hung = False
        env = {
            **os.environ,
            "HARNESS_OUTCOMES": str(self.outcomes),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        if measured:
            env["COVERAGE_PROCESS_START"] = str(self.folder / "settings")
        argv = [
            self.folder / "venv/bin/python",
            "-m",
            "pytest",
            "-p",
            "tests.support.observed",
            "-p",
            "no:cacheprovider",
            "--continue-on-collection-errors",
            "-q",
            "--dist=loadgroup",
            *options,
        ]
        with self.log.open("wb") as log:
            process = subprocess.Popen(
                argv, cwd=self.tree, env=env, stdout=log, stderr=log, start_new_session=True
            )
            size, since = 0, time.monotonic()
            while process.poll() is None:
                time.sleep(0.05)
                made_progress = self.outcomes.stat().st_size != size
                if made_progress:
                    size, since = self.outcomes.stat().st_size, time.monotonic()
                is_hung = time.monotonic() - since > HANG_TIMEOUT_S
                if not measured and (is_hung or (made_progress and self.has_slow_test())):
                    self.hung = is_hung
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
        outcomes = self.read_outcomes()
        if process.returncode in (2, 3, 4) and not outcomes:
            if measured:
                sys.exit(f"the tests did not run: see {self.log}")
            return {IMPORT_FAILURE_ID: ("failed", 0.0)}
        return outcomes

    def read_outcomes(self) -> dict[str, tuple[str, float]]:
        """Return the outcome and seconds of each test that the latest pytest run has finished."""
        lines = map(json.loads, self.outcomes.read_text().splitlines())
        return {test: (outcome, seconds) for test, outcome, seconds in lines}

    def has_slow_test(self) -> bool:
        return any(seconds > TEST_TIMEOUT_S for _, seconds in self.read_outcomes().values())


class LineCoverage:
    """The unit and simulated tests that cover each line.

    Attributes:
        seconds: The duration of each test that passed.
    """

    def __init__(self, copy: SourceTreeCopy) -> None:
        folder = copy.folder
        measured = folder / "passed.json"
        if not measured.exists():
            outcomes = copy.run_pytest(
                "--numprocesses=auto",
                "--timeout=1200",
                "-m",
                UNIT_AND_SIMULATED_MARKS,
                measured=True,
            )
            shutil.copy(copy.log, folder / "log of all tests")
            combine = [
                sys.executable,
                "-m",
                "coverage",
                "combine",
                "--quiet",
                f"--rcfile={folder}/settings",
                folder / "coverage",
            ]
            subprocess.run(combine, check=True)
            passed = {
                test: took for test, (outcome, took) in outcomes.items() if outcome == "passed"
            }
            measured.write_text(json.dumps(passed))
        self.seconds: dict[str, float] = json.loads(measured.read_text())
        self._data = coverage.CoverageData(str(folder / "coverage/data"))
        self._data.read()

    def tests_by_line(self, path: Path) -> dict[int, frozenset[str]]:
        """Return the passing tests that cover each line of a file."""
        return {
            line: frozenset({name.partition(" (")[0] for name in names} & self.seconds.keys())
            for line, names in self._data.contexts_by_lineno(str(path)).items()
        }


def sample_mutants(
    tree: Path, line_coverage: LineCoverage, rng: random.Random
) -> Iterator[FileMutant]:
    """Yield random mutants from the packages in turn, at most one per line."""
    packages = defaultdict(list)
    for top in ("harness", "targets"):
        for path in sorted((tree / top).rglob("*.py")):
            tests = line_coverage.tests_by_line(path)
            lines = defaultdict(list)
            for each in mutants(path.read_bytes()):
                lines[each.line].append(each)
            for line, line_mutants in lines.items():
                covering_tests = tests.get(line, frozenset())
                packages[path.parent].append(
                    FileMutant(path, rng.choice(line_mutants), covering_tests)
                )
    for choices in packages.values():
        rng.shuffle(choices)
    while packages:
        for package in sorted(packages):
            yield packages[package].pop()
            if not packages[package]:
                del packages[package]


def find_killing_test(
    copy: SourceTreeCopy, file_mutant: FileMutant, line_coverage: LineCoverage
) -> str | None:
    """Return a test that fails with the mutant and passes without it, or None.

    Only the quickest tests that cover the mutant's line are tried.
    """
    taken, spent = [], 0.0
    for test in sorted(file_mutant.tests, key=line_coverage.seconds.__getitem__):
        spent += line_coverage.seconds[test]
        if spent > SINGLE_MUTANT_BUDGET_S:
            break
        taken.append(test)
    failed = copy.failing_tests(taken, [file_mutant], "-x", "--numprocesses=0") if taken else []
    return next((test for test in failed if not copy.failing_tests([test], [])), None)


class MutantResults:
    """A file that caches, for each tested mutant, the test that detected it, or None."""

    def __init__(self, path: Path) -> None:
        self._path = path
        lines = path.read_text().splitlines() if path.exists() else []
        self._known: dict[str, str | None] = dict(map(json.loads, lines))

    def get_or_compute(self, file_mutant: FileMutant, find: Callable[[], str | None]) -> str | None:
        name = f"{file_mutant.path}:{file_mutant.mutant.start}:{file_mutant.mutant}"
        if name not in self._known:
            self.add(file_mutant, find())
        return self._known[name]

    def add(self, file_mutant: FileMutant, test: str | None) -> None:
        name = f"{file_mutant.path}:{file_mutant.mutant.start}:{file_mutant.mutant}"
        self._known[name] = test
        with self._path.open("a") as file:
            file.write(json.dumps([name, test]) + "\n")


def run_combined_mutants(
    copy: SourceTreeCopy, survivors: Sequence[FileMutant], tests: Sequence[str]
) -> Iterator[tuple[FileMutant, str]]:
    """Apply all surviving mutants together; yield each detected mutant with its failing test."""
    found: dict[FileMutant, str] = {}
    options = ("--numprocesses=auto", f"--maxfail={MAX_FAILURES_PER_PASS}")
    remaining = list(tests)
    while remaining and len(found) < len(survivors):
        listed = [each for each in survivors if each not in found]
        failed = copy.failing_tests(remaining, listed, *options)
        done = {json.loads(line)[0] for line in copy.outcomes.read_text().splitlines()}
        again = []
        for test in failed:
            if copy.failing_tests([test], [], "--numprocesses=0"):
                continue  # the test also fails without mutants
            suspects = [each for each in listed if each not in found]
            # Each bisection step starts pytest, so try the few mutants on lines that the test
            # covers first.
            reached = [each for each in suspects if test in each.tests]
            applied = bisect_mutants(copy, reached, test) or bisect_mutants(copy, suspects, test)
            found |= dict.fromkeys(applied, test)
            yield from ((each, test) for each in applied)
            again += [test] if applied else []
        remaining = [test for test in remaining if test not in done or test in again]
        if not done and not again:
            break


def bisect_mutants(
    copy: SourceTreeCopy, applied: Sequence[FileMutant], test: str
) -> list[FileMutant]:
    """Bisect the mutants, and return one that makes the test fail, if any does."""
    if not applied or not copy.failing_tests([test], applied, "--numprocesses=0"):
        return []
    if len(applied) == 1:
        return list(applied)
    half = len(applied) // 2
    return bisect_mutants(copy, applied[:half], test) or bisect_mutants(copy, applied[half:], test)


def changed_lines(commit: str, sources: Sequence[str]) -> dict[str, set[int]]:
    """Return the numbers of the lines that were added to each Python file since a commit."""
    command = ["git", "diff", "--unified=0", "--no-prefix", commit, "--", *sources]
    diff = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    lines, file = defaultdict(set), ""
    for line in diff.splitlines():
        if line.startswith("+++ "):
            file = line.removeprefix("+++ ")
        elif file.endswith(".py") and (hunk := re.match(r"@@ \S+ \+(\d+),?(\d*)", line)):
            lines[file].update(range(int(hunk[1]), int(hunk[1]) + int(hunk[2] or 1)))
    return lines


def force_changed_conditions(
    copy: SourceTreeCopy, commit: str, sources: Sequence[str], tests: Sequence[str]
) -> None:
    """Print the mutants of changed conditions that the tests do not detect."""
    copy.create()
    listed, occurrences = [], Counter()
    for file, lines in changed_lines(commit, sources).items():
        for line, text in forced_conditions.instrument(copy.tree / file, lines, len(listed)):
            occurrences[file, text] += 1
            key = f"{file} {occurrences[file, text]} {text}"  # survives the edits of other lines
            listed.append((file, line, text, key))
    (copy.folder / forced_conditions.MUTANTS_FILE).write_text(json.dumps(listed))
    (copy.folder / forced_conditions.DETECTED_FILE).touch()
    options = ["-p", forced_conditions.__name__, "-p", "no:cacheprovider", "-q", "--tb=no"]
    marks = f"{UNIT_AND_SIMULATED_MARKS} and not system"
    argv = [copy.folder / "venv/bin/python", "-m", "pytest", *options, "-m", marks, *tests]
    subprocess.run([*argv, "--no-summary"], cwd=copy.tree, check=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--since", metavar="COMMIT", help="test all conditions changed since then")
    parser.add_argument("--sources", nargs="+", default=["harness"], help="with --since")
    parser.add_argument("--tests", nargs="+", default=["tests"], help="with --since")
    args = parser.parse_args()
    copy = SourceTreeCopy(args.folder.resolve())
    if args.since:
        force_changed_conditions(copy, args.since, args.sources, args.tests)
        return
    if not copy.tree.exists():
        copy.create()
    line_coverage = LineCoverage(copy)
    tried = MutantResults(copy.folder / "tried")
    sampled = list(
        islice(sample_mutants(copy.tree, line_coverage, random.Random(args.seed)), args.count)
    )

    def print_result(how: str, file_mutant: FileMutant, test: str = "") -> None:
        where = f"{file_mutant.path.relative_to(copy.tree)}:{file_mutant.mutant.line}"
        print(f"{how}\t{where}\t{file_mutant.mutant}\t{test}", flush=True)

    survivors = list(sampled)
    for file_mutant in sampled:
        if test := tried.get_or_compute(
            file_mutant, lambda broken=file_mutant: find_killing_test(copy, broken, line_coverage)
        ):
            print_result("unit or simulated", file_mutant, test)
            survivors.remove(file_mutant)
    for file_mutant, test in run_combined_mutants(
        copy, tuple(survivors), copy.collect_tests(UNIT_AND_SIMULATED_MARKS)
    ):
        tried.add(file_mutant, test)
        print_result("unit or simulated", file_mutant, test)
        survivors.remove(file_mutant)
    quick = args.count - len(survivors)
    for file_mutant, test in run_combined_mutants(
        copy, tuple(survivors), copy.collect_tests(REAL_MARKS)
    ):
        print_result("real servers only", file_mutant, test)
        survivors.remove(file_mutant)
    for file_mutant in survivors:
        print_result("none", file_mutant)
    print(
        f"unit and simulated tests found {quick} of the {args.count - len(survivors)} mutants "
        "that all tests "
        f"found, of {args.count}"
    )


if __name__ == "__main__":
    main()
