"""A failure that does not always reproduce is minimized by repeated trials."""

import contextlib
import random
import shlex
from types import SimpleNamespace

import pytest

from harness import pipeline
from harness.campaigns.outcome import run_one
from harness.campaigns.shrinking import real_trials, shrink
from harness.campaigns.shrinking.candidates import Candidate, OperationRanking
from harness.campaigns.shrinking.real_trials import RealTrials, SearchTimeout
from harness.campaigns.shrinking.steps import minimize_real
from harness.cli import run_command
from harness.history.record import Plan
from harness.judging.violations import Violation
from harness.results import Run
from harness.spec import Spec
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, operation

OPERATIONS = [operation(n / 10, n % 3, "add", [0, n]) for n in range(100)]
ORIGINAL = Candidate(Spec(time_limit_s=12), (fault("pause", 1, 2), fault("kill", 3, 4)), None)


class FlakyTrials(RealTrials):
    """Trials in virtual time, which may fail if they have the kill and the operation 7."""

    def __init__(self, monkeypatch, chance: float, budget_s: float, seed: int = 0) -> None:
        self.now, self.results, self.chance, self.rng = 0.0, [], chance, random.Random(seed)
        monkeypatch.setattr(real_trials, "time", SimpleNamespace(monotonic=lambda: self.now))
        wanted = Violation(claim="set", id="", kind="", rank="lost", sentence="")
        super().__init__(wanted, print, budget_s)
        with contextlib.suppress(SearchTimeout):
            minimize_real(self, ORIGINAL, OperationRanking(OPERATIONS, 4, None, related=10))

    def _run_candidate(self, candidate: Candidate) -> OperationRanking | None:
        self.now += candidate.spec.time_limit_s + 2
        self._latest.path.mkdir(exist_ok=True)
        self.results.append(can_fail(candidate) and self.rng.random() < self.chance)
        return OperationRanking(candidate.operations or (), 4, None) if self.results[-1] else None


def can_fail(candidate: Candidate) -> bool:
    operations = OPERATIONS if candidate.operations is None else candidate.operations
    return "kill" in candidate.plan.kinds and [0, 7] in [each.value for each in operations]


def test_a_reliable_failure_is_reduced_to_its_cause(monkeypatch) -> None:
    with contextlib.closing(FlakyTrials(monkeypatch, 1, 1000)) as trials:
        best, _ = trials.best
        assert (len(best.faults), len(best.operations)) == (1, 1)
        assert str(trials.measure(best)) == "reproduced in 10 of 10 fresh trials"


def test_operations_that_passed_once_do_not_replace_a_run_that_always_failed(monkeypatch) -> None:
    with contextlib.closing(FlakyTrials(monkeypatch, 1, 1000)) as trials:
        best, _ = trials.best
        # At this chance, the three trials would fail, pass and fail.
        trials.chance, trials.rng = 0.5, SimpleNamespace(random=iter([0, 1, 0]).__next__)
        assert not trials.fails(Candidate(ORIGINAL.spec, best.faults, tuple(OPERATIONS[7:9])))
        assert trials.best[0] == best


@pytest.mark.parametrize("seed", seeds(20))
def test_the_rate_counts_only_fresh_trials_within_the_budget(monkeypatch, seed: int) -> None:
    rng = random.Random(seed)
    budget_s = rng.uniform(60, 600)
    with contextlib.closing(FlakyTrials(monkeypatch, rng.random(), budget_s, seed)) as trials:
        best = trials.best[0] if trials.best else ORIGINAL
        trials.results.clear()
        rate = trials.measure(best)
    assert can_fail(best)
    assert (rate.failures, rate.trials) == (sum(trials.results), len(trials.results))
    assert rate.trials
    assert trials.now <= budget_s


@pytest.mark.real
def test_a_real_run_is_reduced_and_its_command_reproduces_it(tmp_path, monkeypatch, capsys) -> None:
    spec = Spec(workload="set", nodes=1, concurrency=1, time_limit_s=2, beyond_tolerance=True)
    adds = tuple(operation(0, 0, "add", [0, n]) for n in range(5))
    plan, run = Plan(faults=(fault("kill", 1, 1.1),), operations=adds), Run(tmp_path / "run")
    assert pipeline.run(spec, run, plan=plan).valid is False  # Redis has not saved the elements
    monkeypatch.setattr(real_trials, "FRESH_TRIALS", 1)
    monkeypatch.setattr(  # one step suffices here; the tests above cover the search
        shrink,
        "minimize_real",
        lambda trials, original, _: trials.fails(
            Candidate(original.spec, original.faults, adds[:1])
        ),
    )
    assert run_command(["shrink", str(run.path), "--results", str(tmp_path)]) == 0
    assert "reproduced in 1 of 1 fresh trial" in " ".join(capsys.readouterr().out.split())
    record = Run(tmp_path / "latest").read_record_to_repeat()
    assert len(record.operations) == 1
    assert "plan.json" in shlex.split(record.command)
    again = run_one(record.spec, tmp_path / "again")
    assert (again.verdict, again.faults) == (False, ["kill"])
    assert "GEOADD" in again.unused_commands
    assert "SMEMBERS" not in again.unused_commands
