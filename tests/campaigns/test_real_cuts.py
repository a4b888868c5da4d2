"""A real run is first cut short and loses its faults, while the workload generates operations."""

import contextlib
import random
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from harness.campaigns.shrinking import cuts, onset, real_trials
from harness.campaigns.shrinking.candidates import Candidate, OperationRanking
from harness.campaigns.shrinking.onset import earliest_onset_s
from harness.campaigns.shrinking.real_trials import RealTrials, SearchTimeout
from harness.campaigns.shrinking.shrink import REAL_BUDGET_S
from harness.campaigns.shrinking.steps import minimize_real
from harness.history.record import PlannedFault
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.violations import Violation
from harness.spec import Spec
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, operation, simulate

OVERHEAD_S = 5  # for starting the servers and checking the history
FAULTS = tuple(fault("partition", 3 * n + 1.5, 3 * n + 3, number=n) for n in range(10))
ORIGINAL = Candidate(Spec(time_limit_s=30), FAULTS, None)
OPERATIONS = [operation(n / 10, 0, "read", [0, None]) for n in range(10)]
ONE_NODE = {
    "target": "redis-model",
    "workload": "set",
    "nodes": 1,
    "concurrency": 2,
    "time_limit_s": 6,
    "beyond_tolerance": True,
}

type Bug = Callable[[Candidate], float | None]  # returns when it strikes, or None


class GeneratedTrials(RealTrials):
    """Trials in virtual time of a bug that no fixed list of operations reproduces."""

    def __init__(self, bug: Bug, budget_s: float) -> None:
        super().__init__(
            Violation(claim="set", id="", kind="", rank="lost", sentence=""), print, budget_s
        )
        self.bug, self.tried = bug, list[Candidate]()

    def _run_candidate(self, candidate: Candidate) -> OperationRanking | None:
        self.tried.append(candidate)
        self._latest.path.mkdir(exist_ok=True)
        onset_s = self.bug(candidate) if candidate.operations is None else None
        if onset_s is None or onset_s > candidate.spec.time_limit_s:
            return None
        return OperationRanking(OPERATIONS, 4, onset_s, onset_s=onset_s)


@pytest.fixture
def search(monkeypatch) -> Iterator[Callable[..., GeneratedTrials]]:
    started: list[GeneratedTrials] = []

    def now() -> float:
        return sum(c.spec.time_limit_s + OVERHEAD_S for each in started for c in each.tried)

    def run(bug: Bug, onset_s: float | None, budget_s: float = REAL_BUDGET_S) -> GeneratedTrials:
        started.append(trials := GeneratedTrials(bug, budget_s))
        with contextlib.suppress(SearchTimeout):
            minimize_real(trials, ORIGINAL, OperationRanking(OPERATIONS, 4, None, onset_s=onset_s))
        return trials

    monkeypatch.setattr(real_trials, "time", SimpleNamespace(monotonic=now))
    yield run
    for each in started:
        each.close()


def numbers(candidate: Candidate) -> list[int]:
    return [each.arguments["number"] for each in candidate.faults]


def needs(*needed: int, delay_s: float = 1.7) -> Bug:
    """Return a bug that needs all of these faults, and strikes after the last has begun."""

    def bug(candidate: Candidate) -> float | None:
        starts = [each.at_s for each in candidate.faults if each.arguments["number"] in needed]
        return max(starts) + delay_s if len(starts) == len(needed) else None

    return bug


def test_the_first_trial_ends_soon_after_an_early_violation(search) -> None:
    trials = search(needs(0), 3.2, budget_s=80)
    first = trials.tried[0]
    assert (first.spec.time_limit_s, first.faults, first.operations) == (4.2, FAULTS[:1], None)
    assert max(each.spec.time_limit_s for each in trials.tried) == 4.2
    assert trials.best[0] == first
    assert trials.measure(first).failures >= 2


@pytest.mark.parametrize("number", range(10))
@pytest.mark.parametrize("budget_s", [80, REAL_BUDGET_S])
def test_a_violation_at_any_time_is_reduced_to_its_fault(search, number, budget_s) -> None:
    best, _ = search(needs(number, delay_s=1.4), FAULTS[number].at_s + 1.4, budget_s).best
    assert numbers(best) == [number]
    assert best.spec.time_limit_s <= 10


@pytest.mark.parametrize("onset_s", [None, 0.5, 29.9])
def test_an_early_cause_is_found_although_its_onset_is_unknown_or_wrong(search, onset_s) -> None:
    best, _ = search(needs(1), onset_s).best
    assert numbers(best) == [1]
    assert best.spec.time_limit_s <= 5


def test_faults_that_are_needed_together_stay(search) -> None:
    best, _ = search(needs(0, 2), 9.2).best
    assert numbers(best) == [0, 2]
    assert best.faults[1].at_s - best.faults[0].until_s == cuts.LEAD_IN_S


def test_the_traffic_before_a_fault_stays_if_the_violation_needs_it(search) -> None:
    def bug(candidate: Candidate) -> float | None:
        return next((each.at_s + 0.5 for each in candidate.faults if each.at_s >= 2.5), None)

    best, _ = search(bug, 8.0).best
    assert len(best.faults) == 1
    assert 2.5 <= best.faults[0].at_s < best.spec.time_limit_s <= 5


def test_a_violation_that_only_some_faults_provoke_is_usually_still_reduced(search) -> None:
    def bug(candidate: Candidate) -> float | None:
        return next((each.at_s + 1 for each in candidate.faults if rng.random() < 0.5), None)

    lengths = []
    for seed in range(40):
        rng = random.Random(seed)
        best = search(bug, 2.5).best
        lengths.append(best[0].spec.time_limit_s if best else 30)
    assert sum(each <= 10 for each in lengths) >= 32


def test_no_trial_starts_whose_repetition_would_exceed_the_budget(search) -> None:
    assert search(needs(0), 3.2, budget_s=10).tried[0].operations is not None


def random_faults(rng: random.Random, limit_s: float) -> tuple[PlannedFault, ...]:
    starts = sorted(round(rng.uniform(0, limit_s - 0.01), 3) for _ in range(rng.randrange(8)))
    return tuple(fault("pause", at, round(at + rng.uniform(0.01, 9), 3)) for at in starts)


@pytest.mark.parametrize("seed", seeds(30))
def test_every_cut_is_a_valid_and_shorter_plan(seed: int) -> None:
    rng = random.Random(seed)
    limit_s = rng.choice([2, 8, 30, 120])
    fixed = tuple(operation(n * limit_s / 20, 0, "read", [0, None]) for n in range(20))
    run = Candidate(
        Spec(time_limit_s=limit_s), random_faults(rng, limit_s), rng.choice([None, fixed])
    )
    found = cuts.cuts(run, rng.choice([None, rng.uniform(0, limit_s)]))
    lengths = [each.spec.time_limit_s for each in found]
    assert lengths == sorted(lengths)
    assert all(each < limit_s for each in lengths)
    for each in [*found, *cuts.compacted(run), cuts.with_only(run, run.faults[::2])]:
        assert 0 < each.spec.time_limit_s <= limit_s
        assert all(0 <= f.at_s < min(f.until_s, each.spec.time_limit_s) for f in each.faults)
        assert (each.operations is None) == (run.operations is None)
        assert all(o.at_s < each.spec.time_limit_s for o in each.operations or ())


def onset_s(checked: CheckedRun, check: str) -> float | None:
    found = failures(checked.results, checked.recorded)
    return earliest_onset_s(checked, next(each for each in found if each.claim == check))


@pytest.mark.system
def test_a_loss_that_only_the_final_reads_show_arose_at_its_fault(tmp_path) -> None:
    adds = [operation(0.1, 0, "add", [0, 1]), operation(5, 0, "add", [0, 2])]
    faults = fault("kill", 1, 1.5, victim="n1"), fault("pause", 4, 4.2, victim="n1")
    checked = simulate(tmp_path, *faults, operations=adds, **ONE_NODE)
    assert 1 <= onset_s(checked, "set") < 1.1


@pytest.mark.system
def test_a_failed_recovery_arose_at_the_fault_that_ended_service(tmp_path, monkeypatch) -> None:
    faults = [fault("pause", 1, 1.2, victim="n1"), fault("kill", 2, 6, victim="n1")]
    checked = simulate(tmp_path, *faults, rate=20, **ONE_NODE)
    failed = Violation(claim="recovers", id="recovers", kind="recovers", rank="time", sentence="")
    monkeypatch.setattr(onset, "failures", lambda *_: [failed])  # the model always restarts
    assert 2 <= earliest_onset_s(checked, failed) < 2.1
