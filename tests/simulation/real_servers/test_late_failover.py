"""A failover that follows a failed recovery is recorded, so that it can explain a lost write."""

import asyncio

import pytest

from harness import pipeline
from harness.history.events import Settled
from harness.history.record import Plan
from harness.results import plan_run
from harness.running import healing
from harness.running.phases import after
from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.runs import fault, spec_for

pytestmark = pytest.mark.simulated_servers


async def fail_to_recover(run, timeout_s):
    await run.env.kill("n1")
    return Settled(), "n1 exited"


async def outlast_the_election(run):
    await asyncio.sleep(5)


def test_a_failover_after_a_failed_recovery_is_recorded(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(healing, "_recover", fail_to_recover)
    spec = spec_for(binary_named(REDIS_7), target="sentinel", time_limit_s=1)
    plan = Plan(faults=[fault("slow", 0.2, 0.4, victim="replica 1", delay_ms=1)])
    phases = after(healing.heal, outlast_the_election)
    results = pipeline.run(spec, plan_run(tmp_path, "late"), plan=plan, phases=phases)
    assert [each.old for each in results.tested.failovers] == ["n1"]
