"""With --overtime, a run that has tested too little continues until it is conclusive."""

from __future__ import annotations

import pytest

from harness.campaigns.replay import replay
from harness.errors import UsageError
from harness.history.schema.reasons import Reason
from harness.spec import Spec
from harness.verdicts import UNKNOWN
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, simulate

SHORT = {"target": "redis-model", "workload": "counter", "time_limit_s": 1.0, "rate": 100}
DURABLE = {"appendonly": "yes", "appendfsync": "always"}
# The pause is skipped, because its victim is down.
SKIPPED_PAUSE = fault("kill", 0.2, 0.6, victim="n2"), fault("pause", 0.3, 0.5, victim="n2")


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(2))
def test_only_the_fault_without_effect_is_repeated(tmp_path, seed):
    options = {**SHORT, "seed": seed, "options": DURABLE}
    assert simulate(tmp_path, *SKIPPED_PAUSE, **options).results.valid == UNKNOWN
    extended = simulate(tmp_path, *SKIPPED_PAUSE, overtime_s=10, **options)
    assert extended.results.valid is True, extended.results.why
    (added,) = extended.record.overtime_faults
    assert added.fault == "pause"
    assert any(added.at_s < p.invoke.time / 1e9 < added.until_s for p in extended.recorded.pairs)
    assert added.until_s < extended.record.extended_to_s < 3


@pytest.mark.system
def test_extended_run_can_be_replayed(tmp_path):
    extended = simulate(tmp_path, *SKIPPED_PAUSE, overtime_s=10, options=DURABLE, **SHORT)
    assert replay(extended.run).identical


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("workload", ["register", "replica-reads"])
def test_clients_continue_until_enough_operations_succeed(tmp_path, workload, seed):
    options = {**SHORT, "workload": workload, "rate": 10, "seed": seed}
    assert simulate(tmp_path, **options).results.valid == UNKNOWN
    extended = simulate(tmp_path, overtime_s=100, **options)
    assert extended.results.claims["coverage"].valid is True, extended.results.why
    assert extended.record.extended_to_s < 100


@pytest.mark.system
def test_conclusive_run_is_unchanged(tmp_path):
    plain, allowed = (simulate(tmp_path, SKIPPED_PAUSE[0], overtime_s=s, **SHORT) for s in (0, 10))
    assert allowed.record.extended_to_s is None
    assert allowed.run.history.read_bytes() == plain.run.history.read_bytes()


@pytest.mark.system
def test_run_is_unknown_if_the_overtime_does_not_suffice(tmp_path):
    checked = simulate(tmp_path, *SKIPPED_PAUSE, overtime_s=0.5, require_ok=10_000, **SHORT)
    assert checked.results.valid == UNKNOWN
    assert Reason.INEFFECTIVE_FAULTS in checked.results.claims["coverage"].reasons
    assert "pause had no effect" in checked.results.why
    assert 1.4 < checked.record.extended_to_s <= 1.5


@pytest.mark.parametrize("other", [{"application": "true"}, {"client_processes": 2}], ids=str)
def test_overtime_is_refused_if_operations_cannot_be_counted(other):
    with pytest.raises(UsageError, match="--overtime cannot be combined"):
        Spec(overtime_s=1, **other)


@pytest.mark.system
def test_a_planned_fault_is_repeated_on_its_victim_as_often_as_required(tmp_path):
    pause = fault("pause", 0.2, 0.4, victim="n2")
    options = {**SHORT, "plan": "plan.json", "require_faults": {"pause": 4}}
    checked = simulate(tmp_path, pause, overtime_s=20, **options)
    assert checked.results.valid is True, checked.results.why
    assert [each.arguments for each in checked.record.overtime_faults] == [pause.arguments] * 3
