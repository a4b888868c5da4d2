"""Mutation testing: makes many small changes to the sources and counts those that tests detect.

    python -m tests.mutation FOLDER --count 100 --seed 1

Mutants (`support/mutate.py`) are sampled evenly from all packages of `harness` and `targets`, and
tested in two stages:

1. Each mutant is tested alone, with the tests of `make test` that cover its line, quickest first,
   for up to `SINGLE_MUTANT_BUDGET_S`.
2. The surviving mutants are applied together while the rest of `make test` runs, and then the
   additional tests of `make test-all`. When a test fails, bisection finds the mutants that it
   detects.

Running all tests for each mutant would take a night, because no test detects most of the survivors.
The price of combining mutants is that one may hide another. A test that also fails without a mutant
does not count.

The work is done in a copy of the tree in FOLDER, which also stores each test's line coverage, so a
second run with the same folder only tests mutants. Lines that a child process runs count for the
test that started the process.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import coverage

from tests.support.mutate import Mutant, mutants

ROOT = Path(__file__).resolve().parents[1]
QUICK = "(smoke or not (real or build)) and not soak"
OTHERS = "real and not (smoke or build or soak)"
SETTINGS = """[run]
source_pkgs = harness, targets
data_file = {folder}/coverage/data
parallel = true
sigterm = true
context = ${{PYTEST_CURRENT_TEST-}}
"""
ALONE_S = 20
TEST_S = 120  # a test that takes longer counts as failed
HANGS_S = 150  # pytest counts as hung if no test finishes for this long
FAILURES = 8  # pytest stops after this many failures, which are then bisected
FIRST = "tests/conftest.py"  # reported as the failed test if pytest cannot start


class FileMutant(NamedTuple):
    """A mutant in a file, with the tests of `make test` that cover its line."""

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

    def make(self) -> None:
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
        (self.folder / "settings").write_text(SETTINGS.format(folder=self.folder))

    @contextlib.contextmanager
    def broken(self, by: Collection[FileMutant]) -> Iterator[None]:
        """Apply the mutants to the copied sources for the duration of the context."""
        sources = {each.path: each.path.read_bytes() for each in by}
        times = {path: path.stat() for path in sources}
        for path, source in sources.items():
            changed, begins = source, len(source)
            its = sorted((b.mutant for b in by if b.path == path), key=lambda m: -m.start)
            for mutant in its:
                if mutant.end <= begins:  # skip a mutant that overlaps the one just applied
                    changed, begins = mutant.of(changed), mutant.start
            path.write_bytes(changed)
        try:
            yield
        finally:
            for path, source in sources.items():
                path.write_bytes(source)
                os.utime(path, ns=(times[path].st_atime_ns, times[path].st_mtime_ns))

    def failing(self, tests: Sequence[str], by: Collection[FileMutant], *options: str) -> list[str]:
        """Return the tests that fail with the mutants applied.

        A test that hangs or exceeds the timeout also counts as failed: a loop may catch the
        exception of `--timeout`, and the test then passes or keeps running.
        """
        listed = self.folder / "tests"
        listed.write_text("\n".join(tests))
        with self.broken(by):
            told = self.pytest(f"--timeout={TEST_S}", *options, f"@{listed}")
        failed = [test for test, (outcome, s) in told.items() if outcome == "failed" or s > TEST_S]
        hangs = [test for test in tests if test not in told][:1] if self.hung else []
        return failed + hangs

    def tests(self, marked: str) -> list[str]:
        """Return the ids of the tests that match a pytest marker expression."""
        self.pytest("--collect-only", "-m", marked)
        return [line for line in self.log.read_text().splitlines() if "::" in line]

    def pytest(self, *options: str | Path, measured: bool = False) -> dict[str, tuple[str, float]]:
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
        argv = [self.folder / "venv/bin/python", "-m", "pytest", "-p", "tests.support.observed",
                "-p", "no:cacheprovider", "--continue-on-collection-errors", "-q",
                "--dist=loadgroup", *options]  # fmt: skip
        with self.log.open("wb") as log:
            process = subprocess.Popen(argv, cwd=self.tree, env=env, stdout=log, stderr=log,
                                       start_new_session=True)  # fmt: skip
            size, since = 0, time.monotonic()
            while process.poll() is None:
                time.sleep(0.05)
                heard = self.outcomes.stat().st_size != size
                if heard:
                    size, since = self.outcomes.stat().st_size, time.monotonic()
                silent = time.monotonic() - since > HANGS_S
                if not measured and (silent or (heard and self.took_too_long())):
                    self.hung = silent
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
        told = self.told()
        if process.returncode in (2, 3, 4) and not told:
            if measured:
                sys.exit(f"the tests did not run: see {self.log}")
            return {FIRST: ("failed", 0.0)}
        return told

    def told(self) -> dict[str, tuple[str, float]]:
        lines = map(json.loads, self.outcomes.read_text().splitlines())
        return {test: (outcome, seconds) for test, outcome, seconds in lines}

    def took_too_long(self) -> bool:
        return any(seconds > TEST_S for _, seconds in self.told().values())


class LineCoverage:
    """The tests of `make test` that cover each line.

    Attributes:
        seconds: The duration of each test that passed.
    """

    def __init__(self, copy: SourceTreeCopy) -> None:
        folder = copy.folder
        measured = folder / "passed.json"
        if not measured.exists():
            told = copy.pytest("--numprocesses=auto", "--timeout=1200", "-m", QUICK, measured=True)
            shutil.copy(copy.log, folder / "log of all tests")
            combine = [sys.executable, "-m", "coverage", "combine", "--quiet",
                       f"--rcfile={folder}/settings", folder / "coverage"]  # fmt: skip
            subprocess.run(combine, check=True)
            passed = {test: took for test, (outcome, took) in told.items() if outcome == "passed"}
            measured.write_text(json.dumps(passed))
        self.seconds: dict[str, float] = json.loads(measured.read_text())
        self._data = coverage.CoverageData(str(folder / "coverage/data"))
        self._data.read()

    def of(self, path: Path) -> dict[int, frozenset[str]]:
        """Return the passing tests that cover each line of a file."""
        return {
            line: frozenset({name.partition(" (")[0] for name in names} & self.seconds.keys())
            for line, names in self._data.contexts_by_lineno(str(path)).items()
        }


def sample_mutants(tree: Path, runs: LineCoverage, rng: random.Random) -> Iterator[FileMutant]:
    """Yield random mutants from the packages in turn, at most one per line."""
    packages = defaultdict(list)
    for top in ("harness", "targets"):
        for path in sorted((tree / top).rglob("*.py")):
            tests = runs.of(path)
            lines = defaultdict(list)
            for each in mutants(path.read_bytes()):
                lines[each.line].append(each)
            for line, its in lines.items():
                its_tests = tests.get(line, frozenset())
                packages[path.parent].append(FileMutant(path, rng.choice(its), its_tests))
    for choices in packages.values():
        rng.shuffle(choices)
    while packages:
        for package in sorted(packages):
            yield packages[package].pop()
            if not packages[package]:
                del packages[package]


def find_killing_test(copy: SourceTreeCopy, broken: FileMutant, runs: LineCoverage) -> str | None:
    """Return a test that fails with the mutant and passes without it, or None.

    Only the quickest tests that cover the mutant's line are tried.
    """
    taken, spent = [], 0.0
    for test in sorted(broken.tests, key=runs.seconds.__getitem__):
        spent += runs.seconds[test]
        if spent > ALONE_S:
            break
        taken.append(test)
    failed = copy.failing(taken, [broken], "-x", "--numprocesses=0") if taken else []
    return next((test for test in failed if not copy.failing([test], [])), None)


class MutantResults:
    """A file that caches, for each tested mutant, the test that detected it, or None."""

    def __init__(self, path: Path) -> None:
        self._path = path
        lines = path.read_text().splitlines() if path.exists() else []
        self._known: dict[str, str | None] = dict(map(json.loads, lines))

    def of(self, broken: FileMutant, find: Callable[[], str | None]) -> str | None:
        name = f"{broken.path}:{broken.mutant.start}:{broken.mutant}"
        if name not in self._known:
            self.add(broken, find())
        return self._known[name]

    def add(self, broken: FileMutant, test: str | None) -> None:
        name = f"{broken.path}:{broken.mutant.start}:{broken.mutant}"
        self._known[name] = test
        with self._path.open("a") as file:
            file.write(json.dumps([name, test]) + "\n")


def run_combined_mutants(
    copy: SourceTreeCopy, left: Sequence[FileMutant], tests: Sequence[str]
) -> Iterator[tuple[FileMutant, str]]:
    """Apply all surviving mutants together; yield each detected mutant with its failing test."""
    found: dict[FileMutant, str] = {}
    options = ("--numprocesses=auto", f"--maxfail={FAILURES}")
    remaining = list(tests)
    while remaining and len(found) < len(left):
        listed = [each for each in left if each not in found]
        failed = copy.failing(remaining, listed, *options)
        done = {json.loads(line)[0] for line in copy.outcomes.read_text().splitlines()}
        again = []
        for test in failed:
            if copy.failing([test], [], "--numprocesses=0"):
                continue  # the test also fails without mutants
            suspects = [each for each in listed if each not in found]
            # Each bisection step starts pytest, so try the few mutants on lines that the test
            # covers first.
            reached = [each for each in suspects if test in each.tests]
            by = bisect_mutants(copy, reached, test) or bisect_mutants(copy, suspects, test)
            found |= dict.fromkeys(by, test)
            yield from ((each, test) for each in by)
            again += [test] if by else []
        remaining = [test for test in remaining if test not in done or test in again]
        if not done and not again:
            break


def bisect_mutants(copy: SourceTreeCopy, by: Sequence[FileMutant], test: str) -> list[FileMutant]:
    """Bisect the mutants, and return one that makes the test fail, if any does."""
    if not by or not copy.failing([test], by, "--numprocesses=0"):
        return []
    if len(by) == 1:
        return list(by)
    half = len(by) // 2
    return bisect_mutants(copy, by[:half], test) or bisect_mutants(copy, by[half:], test)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    given = parser.parse_args()
    copy = SourceTreeCopy(given.folder.resolve())
    if not copy.tree.exists():
        copy.make()
    runs = LineCoverage(copy)
    tried = MutantResults(copy.folder / "tried")
    every = list(islice(sample_mutants(copy.tree, runs, random.Random(given.seed)), given.count))

    def tell(how: str, broken: FileMutant, test: str = "") -> None:
        where = f"{broken.path.relative_to(copy.tree)}:{broken.mutant.line}"
        print(f"{how}\t{where}\t{broken.mutant}\t{test}", flush=True)

    left = list(every)
    for broken in every:
        if test := tried.of(broken, lambda broken=broken: find_killing_test(copy, broken, runs)):
            tell("make test", broken, test)
            left.remove(broken)
    for broken, test in run_combined_mutants(copy, tuple(left), copy.tests(QUICK)):
        tried.add(broken, test)
        tell("make test", broken, test)
        left.remove(broken)
    quick = given.count - len(left)
    for broken, test in run_combined_mutants(copy, tuple(left), copy.tests(OTHERS)):
        tell("make test-all alone", broken, test)
        left.remove(broken)
    for broken in left:
        tell("none", broken)
    print(f"make test found {quick} of the {given.count - len(left)} mutants that make test-all "
          f"found, of {given.count}")  # fmt: skip


if __name__ == "__main__":
    main()
