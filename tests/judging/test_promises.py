"""What a target does under a fault for which it promises nothing is measured, not judged."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness import campaign
from harness.history.record import Plan, PlannedFault, Promise
from harness.nemesis import catalogue
from harness.registry import load, names
from harness.results import Run
from harness.spec import Spec
from targets.replicated import promises


def lost_by_power(folder: Path, other: str, at_s: float = 0.5):
    """Judge a run of the model that loses writes, after another fault."""
    spec = Spec(target="redis-model", environment="simulated", workload="set", time_limit_s=4,
                nodes=1, options={"appendonly": "yes", "appendfsync": "no"})  # fmt: skip
    faults = (PlannedFault(at_s=at_s, fault=other, arguments={}, until_s=at_s + 0.5),
              PlannedFault(at_s=2, fault="power", arguments={}, until_s=2.5))  # fmt: skip
    campaign.execute(spec, Run(folder / "run"), plan=Plan(faults=faults))
    return campaign.judge(Run(folder / "run")).results


def test_a_loss_is_judged_and_the_promise_is_told(tmp_path: Path) -> None:
    results = lost_by_power(tmp_path, "pause")
    assert results.valid is False
    assert any(each.startswith("promised under power: with append") for each in results.warnings)


def test_without_a_promise_it_is_measured_and_the_run_is_unknown(tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(promises.BY_FAULT, "pause", Promise("it says so", binds=False))
    results = lost_by_power(tmp_path, "pause")
    assert results.valid == "unknown"
    assert results.why.startswith("promised: nothing is promised under pause (it says so)")
    assert (results.claims["set"].valid, results.claims["set"].judged) == (False, False)
    monkeypatch.undo()
    assert campaign.judge(Run(tmp_path / "run")).results.valid == "unknown", "it is recorded"


def test_what_was_wrong_before_is_judged(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(promises.BY_FAULT, "pause", Promise("it says so", binds=False))
    assert lost_by_power(tmp_path, "pause", at_s=3.4).valid is False


def test_a_fault_without_an_effect_excuses_nothing(tmp_path: Path) -> None:
    """Nothing is synced here, so no sync fails."""
    assert not promises.BY_FAULT["failing-sync"].binds
    assert lost_by_power(tmp_path, "failing-sync").valid is False


@pytest.mark.parametrize("target", names("harness.targets"))
def test_each_target_says_something_of_each_fault(target: str) -> None:
    under = load("harness.targets", target).promise_under
    assert all(under(fault.name, fault.traits.disturbs).says for fault in catalogue.every())


@pytest.mark.parametrize("workload", ["ttl", "lock"])
def test_what_a_wrong_clock_costs_is_measured(tmp_path: Path, workload: str) -> None:
    spec = Spec(target="redis-model", environment="simulated", workload=workload, time_limit_s=12)
    jump = {"victim": "primary", "ms": 1500}
    faults = (PlannedFault(at_s=2, fault="clock-jump", arguments=jump, until_s=3),)
    campaign.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=faults))
    results = campaign.judge(Run(tmp_path / "run")).results
    assert results.valid is True, results.why
    assert (results.claims["true-time"].valid, results.claims["true-time"].judged) == (False, False)


def test_everysec_keeps_its_bound_however_long_the_power_is_off(tmp_path: Path) -> None:
    spec = Spec(target="redis-model", environment="simulated", workload="set", time_limit_s=14,
                nodes=1, options={"appendonly": "yes"}, max_loss_s=1.2, seed=2)  # fmt: skip
    times = ((1.9, 5), (5.6, 9), (11.8, 14))
    faults = tuple(PlannedFault(at_s=a, fault="power", arguments={}, until_s=b) for a, b in times)
    campaign.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=faults))
    loss = campaign.judge(Run(tmp_path / "run")).results.claims["loss"]
    assert loss.valid is True, loss.why
    assert len(loss.evidence["losses"]) == 3
