"""The outcome of one run of `harness hunt`, the fuzzer."""

from pathlib import Path

import pytest

from harness import pipeline
from harness.campaigns.outcome import outcome_of, run_one
from harness.errors import EnvironmentFailed
from harness.results import Run
from harness.spec import Spec
from tests.support.fault_plans import LOSSY_FAILOVER, plan_file


@pytest.mark.system
def test_expected_failures_are_not_reported_as_findings(tmp_path: Path) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=3,
        rate=100,
        plan=plan_file(tmp_path, *LOSSY_FAILOVER.faults),
        seed=1,
    )
    outcome = run_one(spec, tmp_path / "lossy")
    assert (outcome.verdict, outcome.violations) == (False, [])
    assert outcome.reached
    assert outcome.cpu_s > 0


def test_environment_failure_becomes_an_unknown_outcome(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing_execute(*given: object, **named: object) -> None:
        raise EnvironmentFailed("n1 has ended")

    monkeypatch.setattr(pipeline, "execute", failing_execute)
    outcome = run_one(Spec(target="redis"), tmp_path / "run")
    assert (outcome.verdict, outcome.error) == ("unknown", "n1 has ended")


@pytest.mark.system
@pytest.mark.parametrize("concern", ["none", "wait=1"])
def test_only_the_users_request_overrides_a_failure_by_design(tmp_path: Path, concern: str) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        time_limit_s=3,
        rate=200,
        keys=0,
        seed=1,
        plan=plan_file(tmp_path, *LOSSY_FAILOVER.faults),
        consistency="linearizable",
        write_concern=concern,
    )
    outcome = run_one(spec, tmp_path / "run", fixed=["consistency"])
    assert {check for check, _ in outcome.violations} == {"linearizable"}
    checked = pipeline.load_checked_run(Run(tmp_path / "run"))
    assert not outcome_of(checked, fixed=[]).violations


@pytest.mark.system
def test_an_unknown_run_has_the_reason_code_of_its_check(tmp_path: Path) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=1,
        require_ok=10_000,
    )
    assert run_one(spec, tmp_path / "run").unknown_cause.code == "too-few-operations"
