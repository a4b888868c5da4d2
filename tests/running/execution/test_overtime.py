"""A run that has tested too little continues in overtime, until it is conclusive."""

from types import SimpleNamespace

import pytest

from harness import pipeline
from harness.campaigns.replay import replay
from harness.errors import UsageError
from harness.history.record import Plan
from harness.history.schema.reasons import Reason
from harness.nemesis.process import Pause
from harness.nemesis.protocol import Skipped
from harness.plugins.applications.background.options import spec_from_options
from harness.report.advice import next_step
from harness.results import plan_run
from harness.running.execution.overtime import DEFAULT_ATTEMPTS, allowed_overtime_s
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


class PauseThatBeginsLate(Pause):
    """A pause that is skipped during the first second, which is the time limit of these runs."""

    skipped_until_s = 1.0

    async def inject(self, system, arguments):
        self._first_at = getattr(self, "_first_at", system.env.now())
        if system.ms_since(self._first_at) < self.skipped_until_s * 1000:
            raise Skipped("too early")
        return await super().inject(system, arguments)


class PauseThatNeverBegins(PauseThatBeginsLate):
    skipped_until_s = 1000.0


def run_named(tmp_path, kind, **options):
    spec = Spec(environment="simulated", nemesis=f"{__name__}:{kind.__name__}", **SHORT | options)
    run = plan_run(tmp_path, "overtime")
    pipeline.execute(spec, run)
    return pipeline.judge(run)


@pytest.mark.system
def test_named_fault_without_effect_is_repeated_by_default_and_replays(tmp_path):
    extended = run_named(tmp_path, PauseThatBeginsLate)
    assert extended.results.valid is True, extended.results.why
    (added,) = extended.record.overtime_faults
    assert added.arguments["victim"] == "primary"
    assert added.until_s < extended.record.extended_to_s < 3
    assert replay(extended.run).identical


@pytest.mark.system
def test_default_overtime_is_bounded_and_no_longer_run_is_suggested(tmp_path):
    checked = run_named(tmp_path, PauseThatNeverBegins)
    assert checked.results.valid == UNKNOWN
    assert len(checked.record.overtime_faults) == DEFAULT_ATTEMPTS
    step = next_step(checked.record, checked.results)
    assert "had an effect in at least 4 attempts" in step.text
    assert not step.command


@pytest.mark.parametrize(
    ("options", "is_extended"),
    [
        ({}, True),
        ({"time_limit": 30}, False),
        ({"time_limit": 10}, False),
        ({"time_limit": 10, "overtime": 5}, True),
        ({"application": "true", "for": 30}, False),
    ],
    ids=str,
)
def test_running_servers_get_no_default_overtime_after_a_given_time_limit(options, is_extended):
    spec, _ = spec_from_options({"target": "redis", "nodes": "127.0.0.1:1", **options})
    parts = SimpleNamespace(plan=Plan(), has_generated_plan=True)
    run = SimpleNamespace(spec=spec, parts=parts, env=object())
    assert bool(allowed_overtime_s(run)) is is_extended
    assert ("--time-limit" in spec.command()) is ("time_limit" in options)
