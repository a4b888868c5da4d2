"""A run is invalid if a server process reports a broken internal invariant."""

import asyncio
import os
import shlex
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from harness import ProcessSpec, Spec, pipeline
from harness.campaigns.replay import replay
from harness.environments.simulated import SimulatedEnvironment
from harness.history.events import Ended, InvariantBroken
from harness.host import Host
from harness.judging.checked_run import CheckedRun
from harness.results import Run
from harness.running.events import PhaseBegan
from targets.memorydb_py.invariants import InvariantViolation
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.support.verdicts import violation_ids

pytestmark = pytest.mark.system

INVARIANT_MESSAGE = "the commit index fell from 7 to 5"


@pytest.fixture
def breaks(monkeypatch: pytest.MonkeyPatch):
    """Return a function that makes a transaction log process report a broken invariant and exit.

    The function takes the delay in seconds.
    """
    start = SimulatedEnvironment.start

    def arrange(after_s: float) -> None:
        async def start_breaking(env: SimulatedEnvironment, spec: ProcessSpec) -> None:
            main = spec.main

            def raise_broken_invariant() -> None:
                raise InvariantViolation(INVARIANT_MESSAGE)

            async def main_with_broken_invariant(host: Host) -> None:
                asyncio.get_running_loop().call_later(after_s, raise_broken_invariant)
                await main(host)

            await start(
                env, replace(spec, main=main_with_broken_invariant) if spec.name == "az1" else spec
            )

        monkeypatch.setattr(SimulatedEnvironment, "start", start_breaking)

    return arrange


def run_simulation(folder: Path, **options) -> CheckedRun:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload="set",
        seed=1,
        rate=50,
        time_limit_s=3,
        **options,
    )
    pipeline.run(spec, Run(folder))
    return pipeline.judge(Run(folder))


@pytest.mark.parametrize("nemesis", ["none", "kill,partition"])
def test_broken_invariant_stops_and_invalidates_a_simulated_run(
    tmp_path: Path, breaks, nemesis: str
) -> None:
    breaks(2.0)
    checked = run_simulation(tmp_path / "run", nemesis=nemesis)
    results, events = checked.results, checked.recorded.events
    claim = results.claims["invariants"]
    assert (results.valid, results.exit_code, claim.valid) == (False, 1, False)
    assert [event.what for event in events.of(InvariantBroken)] == [
        InvariantBroken(process="az1", what=INVARIANT_MESSAGE)
    ]
    assert violation_ids(claim) == {"invariant-broken"}
    assert f"az1 violated an internal invariant: {INVARIANT_MESSAGE}" in results.why
    assert INVARIANT_MESSAGE in checked.run.report.read_text()
    assert 1.8e9 < events.of(Ended)[0].time < 2e9
    assert checked.recorded.final_index is None, "the run must stop before the final reads"
    assert all(op.index == i for i, op in enumerate(checked.recorded.history))
    assert replay(checked.run).identical


def test_invariant_may_break_during_fault_injection(tmp_path: Path, breaks) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(
        '[{"at_s": 0.5, "fault": "partition-turn", "until_s": 5, "arguments": {"deaf_ms": 3000}}]'
    )
    breaks(2.0)
    checked = run_simulation(tmp_path / "run", plan=str(plan))
    assert checked.results.claims["invariants"].valid is False
    assert violation_ids(checked.results.claims["invariants"]) == {"invariant-broken"}
    assert INVARIANT_MESSAGE in checked.results.why
    ((began, _),) = checked.recorded.events.faults()
    assert began.error == "the run ended meanwhile"


def test_invariant_may_break_during_startup(tmp_path: Path, breaks) -> None:
    breaks(0.005)
    results = run_simulation(tmp_path / "run").results
    assert (results.valid, results.violations[0].id) == (False, "invariant-broken")


def test_run_reports_intact_invariants(tmp_path: Path) -> None:
    results = run_simulation(tmp_path / "run").results
    claim = results.claims["invariants"]
    assert (results.valid, claim.valid, claim.judged) == (True, True, False)


class BrokenInvariantTarget(Redis):
    """A real server whose last replica logs a broken invariant when it is killed."""

    broken_invariant = "invariant: "
    pid_file = Path()

    def spec(self, node: str) -> ProcessSpec:
        original = super().spec(node)
        if node != self.env.nodes[-1]:
            return original
        command = shlex.join(map(str, [*original.argv, "--pidfile", self.pid_file]))
        return replace(
            original, argv=["sh", "-c", f"{command}; echo 'invariant: {INVARIANT_MESSAGE}'; exit 1"]
        )


@pytest.mark.real
def test_real_run_continues_after_a_broken_invariant(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill_when_clients_start(event: object) -> None:
        if isinstance(event, PhaseBegan) and event.phase == "drive":
            os.kill(int(BrokenInvariantTarget.pid_file.read_text()), signal.SIGKILL)

    monkeypatch.setattr(BrokenInvariantTarget, "pid_file", tmp_path / "n3.pid")
    kind = f"{__name__}:{BrokenInvariantTarget.__name__}"
    binary = str(require_server_binary("redis-7.0", "redis-6.2"))
    folder = Run(tmp_path / "run")
    spec = Spec(target=kind, binary=binary, workload="set", time_limit_s=2, rate=100)
    results = pipeline.run(spec, folder, listeners=[kill_when_clients_start])
    assert results.valid is False
    assert violation_ids(results.claims["invariants"]) == {"invariant-broken"}
    assert results.why.startswith("invariants: 1 server invariant was violated: n3 ")
    assert f"n3 violated an internal invariant: {INVARIANT_MESSAGE}" in results.why
    assert pipeline.judge(folder).recorded.final_index is not None
