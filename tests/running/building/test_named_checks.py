"""An option is refused if no run can test it, and passes only if some run has tested it."""

import pytest
from msgspec.structs import replace

from harness.campaigns.hunt.campaign import HuntOptions, HuntState
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.outcome import run_one
from harness.errors import UsageError
from harness.running.building.assembly import assemble
from harness.running.untestable import refuse_untestable
from harness.spec import APPLICATION, Spec
from tests.support.health_runs import HealthRun, table

LOSS = {"workload": "set", "max_loss_s": 1}


@pytest.mark.parametrize(
    ("options", "remedy", "message"),
    **table(
        loss_without_faults=(LOSS, {"nemesis": "kill"}, "--max-loss .* no faults"),
        loss_without_a_failover=(
            {**LOSS, "target": "redis", "nemesis": "partition"},
            {"nemesis": "partition,failover"},
            "partition cannot cause a failover or restart",
        ),
        loss_in_the_background=(LOSS, {"workload": APPLICATION}, "no faults"),
        availability=({"gate": ("availability",)}, {"max_unavailable_s": 1}, "--max-unavailable"),
        performance=({"gate": ("performance",)}, {"max_p99_s": 1}, "--max-p99"),
        a_measurement=({"gate": ("staleness",)}, {"gate": ("linearizable",)}, "measurement"),
        recovery=({"gate": ("recovers",)}, {"max_recovery_s": 5}, "no faults"),
        failover=(
            {"gate": ("fails-over",), "target": "redis", "nemesis": "kill"},
            {"target": "sentinel"},
            "does not have that check; it applies to targets that fail over",
        ),
        consistency=(
            {"workload": "messages", "consistency": "linearizable"},
            {"workload": "register"},
            "does not check that model",
        ),
    ),
)
def test_an_option_that_cannot_be_tested_is_refused(tmp_path, options, remedy, message):
    options = {"target": "memorydb", "environment": "local"} | options
    with pytest.raises(UsageError, match=message):
        refuse_untestable(assemble(Spec(**options), tmp_path))
    refuse_untestable(assemble(Spec(**options | remedy), tmp_path))


@pytest.mark.parametrize(
    ("check", "limit"), [("availability", "max_unavailable_s"), ("performance", "max_p99_s")]
)
def test_a_later_gate_passes_only_a_check_that_could_have_failed(check, limit):
    assert HealthRun().finish().judge().with_gate([check]).exit_code == 2
    assert HealthRun(**{limit: 60}).finish().judge().with_gate([check]).exit_code == 0


@pytest.mark.slow
def test_a_hunt_refuses_only_the_faults_that_the_user_chose():
    assert SpecGenerator("memorydb", 1, LOSS).next().max_loss_s == 1
    with pytest.raises(UsageError, match="no faults"):
        SpecGenerator("memorydb", 1, LOSS | {"nemesis": "none"}).next()


@pytest.mark.system
def test_a_hunt_needs_one_run_that_tests_a_limit(tmp_path):
    spec = Spec(target="memorydb", environment="simulated", time_limit_s=2, rate=200, **LOSS)
    outcome = run_one(spec, tmp_path / "run", fixed=["max_loss_s"])
    assert (outcome.is_inconclusive, outcome.named_options) == (False, {"--max-loss 1s": False})
    asked = HuntOptions(spec=spec, fixed=["max_loss_s"], simulated=True)
    state = HuntState(asked=asked, named_options={"--max-loss 1s": 0})
    state.verdicts["valid"] = 5
    assert (state.exit_code, state.lack_of_evidence) == (2, "No run tested --max-loss 1s")
    assert replace(state, named_options={"--max-loss 1s": 1}).exit_code == 0
