"""Tests the candidates of a run on real servers, where the same plan may fail or pass."""

import shutil
import time
from pathlib import Path
from typing import Final

import msgspec

from harness.campaigns.shrinking.candidates import Candidate, CandidateRunner, OperationRanking
from harness.judging.violations import Violation
from harness.running.execution.progress import Notify
from harness.spec import Spec
from harness.wording.sentences import format_count

# A candidate is accepted if it fails this often before it passes this often. Accepting a single
# failure would drift towards candidates that rarely fail.
MAJORITY: Final = 2
FRESH_TRIALS: Final = 10
SEARCH_SHARE: Final = 0.7  # of the time budget; the rest is left for the fresh trials


class ReproductionRate(msgspec.Struct, frozen=True):
    """How often a run failed again, in trials that played no part in choosing that run."""

    failures: int
    trials: int

    def __str__(self) -> str:
        if not self.trials:
            return "no time was left to measure how often the failure reproduces"
        return f"reproduced in {self.failures} of {format_count(self.trials, 'fresh trial')}"


class SearchTimeout(Exception):
    """The search has used its share of the time budget."""


def can_repeat(spec: Spec) -> bool:
    """Return whether each trial of a real run would have new local servers and a workload."""
    return spec.starts_local_servers


class RealTrials(CandidateRunner):
    """Runs each candidate repeatedly. `fails` and `rank` raise `SearchTimeout`.

    Args:
        budget_s: The wall-clock time for all trials. No trial starts that is expected to end later.

    Attributes:
        best: The latest accepted candidate, and the folder of a trial in which it failed.
    """

    def __init__(
        self,
        wanted: Violation,
        say: Notify,
        budget_s: float,
        *,
        by_design: bool = False,
        password: str | None = None,
        undecided: bool = False,
    ) -> None:
        super().__init__(wanted, say, by_design=by_design, password=password, undecided=undecided)
        self.best: tuple[Candidate, Path] | None = None
        self._best_always_failed = False
        now = time.monotonic()
        self._search_end, self._end = now + SEARCH_SHARE * budget_s, now + budget_s
        self._overhead_s = 0.0  # how much longer the latest trial took than its time limit

    def rank(self, candidate: Candidate) -> OperationRanking | None:
        cache_key = msgspec.msgpack.encode(candidate)
        if cache_key not in self._cache:
            self._cache[cache_key] = self._vote(candidate)
        return self._cache[cache_key]

    def measure(self, candidate: Candidate) -> ReproductionRate:
        """Run a candidate up to `FRESH_TRIALS` more times, and count its failures."""
        results: list[bool] = []
        while len(results) < FRESH_TRIALS and self._fits(candidate, self._end):
            results.append(self._timed_trial(candidate) is not None)
        return ReproductionRate(sum(results), len(results))

    def _vote(self, candidate: Candidate) -> OperationRanking | None:
        failures = passes = 0
        # Operations are removed in many small steps, each of which could make the failure rarer.
        is_strict = candidate.operations is not None and self._best_always_failed
        while passes < (1 if is_strict else MAJORITY):
            # A trial is wasted unless there is time for all that would accept the candidate.
            if not self._fits(candidate, self._search_end, MAJORITY - failures):
                raise SearchTimeout
            ranking = self._timed_trial(candidate)
            failures += ranking is not None
            passes += ranking is None
            if failures == MAJORITY:
                best = self._folder / "best"
                shutil.rmtree(best, ignore_errors=True)
                self.best = candidate, self._latest.path.rename(best)
                self._best_always_failed = not passes
                return ranking
        return None

    def _fits(self, candidate: Candidate, end: float, trials: int = 1) -> bool:
        return time.monotonic() + trials * (candidate.spec.time_limit_s + self._overhead_s) <= end

    def _timed_trial(self, candidate: Candidate) -> OperationRanking | None:
        began = time.monotonic()
        ranking = self._run_candidate(candidate)
        self._overhead_s = max(0.0, time.monotonic() - began - candidate.spec.time_limit_s)
        return ranking
