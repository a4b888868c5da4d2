"""`harness selftest`: tests the harness by fuzzing for the deliberate bugs of a target.

Each job searches for one bug. It generates the same runs as `harness hunt` does, so no run is
tailored to the bug. Runs are simulated, unless the bug is in code that only real processes run.

The search also tests the checkers of what clients see. A violation of a global invariant therefore
does not count as finding a bug, although it counts in a run without one.
"""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import msgspec

from harness import pipeline
from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.space import SIMULATED
from harness.campaigns.journal import append_entry, read_entries
from harness.campaigns.leading import lead_with
from harness.campaigns.load import cpu_time
from harness.campaigns.outcome import RunSummary, run_one
from harness.campaigns.workers import collect_files, isolated, unpack
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.errors import UsageError
from harness.hunting import bugs_of, hunt_config_of
from harness.results import plan_run
from harness.spec import Spec
from harness.verdicts import UNKNOWN

LOG = "selftest.jsonl"
NO_BUG = "none"  # the unmodified target
MAX_REAL_REPEATS = 3  # attempts to repeat a failure on real processes, and to pass without the bug

_simulated_controls: dict[bytes, bool] = {}  # whether a run passed in this process, by its spec


class BugSearch(msgspec.Struct, frozen=True):
    """The parameters of the search for one deliberate bug.

    Attributes:
        budget_s: The CPU time after which the search gives up.
    """

    target: str
    bug: str
    seed: int
    budget_s: float


class SearchResult(msgspec.Struct, kw_only=True):
    """The result of the search for one deliberate bug; a line of `selftest.jsonl`.

    Attributes:
        claims: The checks that failed in the last run.
        command: The command line that repeats the last run, if it failed.
        runs: The number of runs.
        unknown: The number of runs with an unknown verdict.
        error: The most recent error that ended a run.
        hits: How often the bug was triggered, in all runs.
        cpu_s: The CPU time of the search, including its servers.
        accused: Whether the last run failed for another reason: the bug was not triggered, or the
            run also fails without it. Such a failure ends the search, too.
    """

    bug: str
    found: bool
    claims: list[str] = []
    command: str = ""
    runs: int = 0
    unknown: int = 0
    error: str = ""
    hits: int = 0
    cpu_s: float = 0.0
    accused: bool = False


def select_bugs(target: str, names: Sequence[str] = ()) -> list[str]:
    """Return `names`, or by default all bugs of a target and `NO_BUG`. Raises `UsageError`."""
    known = [*bugs_of(target), NO_BUG]
    if len(known) == 1:
        raise UsageError(
            f"--target {target}: this target has no deliberate bugs; `harness list` shows the "
            "available bugs"
        )
    for name in names:
        if name not in known:
            raise UsageError(
                f"unknown bug {name!r} for target {target}; choose from: {', '.join(known)}"
            )
    return list(names) or known


class Selftest:
    """A resumable campaign that searches for deliberate bugs and stores the results in a folder.

    Attributes:
        results: The results so far, by bug. With `resume`, they include the journal's results.
    """

    def __init__(self, folder: Path, *, resume: bool) -> None:
        self._folder = folder
        if not resume:
            (folder / LOG).unlink(missing_ok=True)
        self.results = {each.bug: each for each in read_entries(folder / LOG, SearchResult)}

    def run(self, searches: Sequence[BugSearch], executor: Executor) -> Iterator[SearchResult]:
        """Execute the searches that have no result yet, and yield each result once it is stored."""
        jobs = (Job(s.bug, partial(isolated, collect_files, find_bug, s)) for s in searches)
        for bug, future in execute(jobs, executor, completed=set(self.results)):
            result, files = future.result()
            unpack(files, self._folder)
            append_entry(self._folder / LOG, result)
            self.results[bug] = result
            yield result


def find_bug(search: BugSearch, folder: Path) -> SearchResult:
    """Fuzz until a run fails or the budget is spent, and keep the failing run in `folder`.

    With `NO_BUG`, a failure is a false positive or an unknown bug.
    """
    result = SearchResult(bug=search.bug, found=False)
    started = cpu_time()
    bug = None if search.bug == NO_BUG else search.bug
    environment = "local" if hunt_config_of(search.target).needs_real_processes(bug) else SIMULATED
    generator = SpecGenerator(search.target, search.seed, {"bug": bug, "environment": environment})
    suspected: set[str] = set()
    while result.cpu_s < search.budget_s and not result.claims:
        spec = generator.next()
        run = plan_run(folder / search.bug, spec.directory_name)
        try:
            outcome = run_one(spec, run.path)
        except UsageError as e:
            if not result.runs:  # every other run would fail in the same way
                raise
            outcome = RunSummary(spec=spec, verdict=UNKNOWN, error=str(e))
        if bug is not None:
            outcome = _without_observer(outcome)
        generator.record(result.runs, spec, outcome.guidance)
        result.runs += 1
        result.unknown += outcome.verdict == UNKNOWN
        result.error = outcome.error or result.error
        result.hits += outcome.bug_hits or 0
        found = None
        if outcome.violations:
            found = bug is None or _is_caused_by_bug(outcome, suspected)
        if found is not None:
            result.claims = list(dict.fromkeys(claim for claim, _ in outcome.violations))
            result.found, result.accused = found, not found
            checked = pipeline.load_checked_run(run)
            for failure in [f for f in outcome.failures if f.signature.claim in result.claims][:1]:
                checked = lead_with(checked, failure.as_leading())
            result.command = msgspec.structs.replace(spec, gate=checked.results.gate).command()
            pipeline.report(checked)
        else:
            if outcome.violations:
                result.error = f"a failure could not be attributed to the bug: {spec.command()}"
            # This also removes the `latest` symlinks, which point to the newest run.
            shutil.rmtree(folder / search.bug, ignore_errors=True)
        result.cpu_s = round(cpu_time() - started, 1)
    return result


def _without_observer(outcome: RunSummary) -> RunSummary:
    violations = [(claim, kind) for claim, kind in outcome.violations if claim != OBSERVER_CHECK]
    return msgspec.structs.replace(outcome, violations=violations)


def _is_caused_by_bug(outcome: RunSummary, suspected: set[str]) -> bool | None:
    """Return whether a run triggered the bug, and its failure disappears with the bug disabled.

    On real processes, a failure that a busy machine caused would disappear too. So the run without
    the bug must be conclusive, and a check must fail twice with the bug. Otherwise returns None.

    Args:
        suspected: The checks that have failed once in this search. The call adds to them.
    """
    if not outcome.bug_hits:
        return False
    spec_without_bug = msgspec.structs.replace(outcome.spec, bug=None)
    if outcome.spec.environment == SIMULATED:
        return _simulation_passes(spec_without_bug)
    without_bug = _repetitions(spec_without_bug)
    control = next((run for run in without_bug if run.violations or not run.is_inconclusive), None)
    if control is None:
        return None
    if control.violations:
        return False
    failed = {claim for claim, _ in outcome.violations}
    if failed & suspected:
        return True
    suspected |= failed
    for again in _repetitions(outcome.spec):
        if again.bug_hits and any(claim in suspected for claim, _ in again.violations):
            return True
    return None


def _simulation_passes(spec: Spec) -> bool:
    """Return whether a simulated run has no violation. Many bugs need the same run as a control."""
    key = msgspec.json.encode(spec)
    if key not in _simulated_controls:
        _simulated_controls[key] = not next(_repetitions(spec)).violations
    return _simulated_controls[key]


def _repetitions(spec: Spec) -> Iterator[RunSummary]:
    """Execute a spec on demand, without keeping its files."""
    for _ in range(MAX_REAL_REPEATS):
        with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
            outcome = run_one(spec, Path(folder) / "run")
        yield outcome
