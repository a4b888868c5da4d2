"""A primary that is cut off from its replicas may acknowledge writes again once healing begins."""

import pytest

from harness.checkers.health.global_invariants import GlobalInvariants
from harness.history.record import Setting
from harness.running.resolution.resolving import workload_of
from tests.support.replicated_runs import change, replicated_run

HEALING_MS = 12_000
SETTINGS = {"min-replicas-to-write": "1", "min-replicas-max-lag": "1"}


@pytest.mark.parametrize(
    ("sent", "acknowledged", "is_valid"),
    [
        pytest.param(HEALING_MS - 2, HEALING_MS - 1, False, id="before healing"),
        pytest.param(HEALING_MS - 2, HEALING_MS + 1, True, id="in flight during healing"),
        pytest.param(HEALING_MS + 1, HEALING_MS + 2, True, id="after healing"),
    ],
)
def test_only_a_write_acknowledged_during_the_partition_is_late(sent, acknowledged, is_valid):
    run = replicated_run()
    settings = [Setting(name=name, value=v, origin="--option") for name, v in SETTINGS.items()]
    change(run, "target", settings=settings)
    run.fault("partition", 1000, HEALING_MS, grudge={"n1": ["n2", "n3"]})
    run.operation(sent, "add", [0, 99], until=acknowledged)
    run.judge()
    verdict = GlobalInvariants(workload_of(run.recorded.record)).check(run.recorded)
    assert verdict.evidence["evaluations"]["isolated-primary"] == 1
    assert verdict.valid is is_valid
