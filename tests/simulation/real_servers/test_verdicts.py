"""A server's crash is a finding, but a failure near a modelled computation is unknown."""

import asyncio
import contextlib
from pathlib import Path

import pytest
import redis.asyncio

from harness import pipeline
from harness.history.record import Plan
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.results import Run
from harness.running.context import RunContext
from harness.running.execution.starting import connect
from harness.running.phases import after
from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.runs import fault, spec_for
from tests.support.fault_plans import LOSSY_FAILOVER

pytestmark = pytest.mark.simulated_servers
SHORT_SCRIPT, LONG_SCRIPT = (
    ("EVAL", f"for i = 1, {count} do redis.call('PING') end", 0) for count in (100, 100_000)
)
CRASH = ("DEBUG", "SEGFAULT")


def results_after(
    binary: Path, folder: Path, commands: list[tuple], node: str, plan: Plan | None = None
) -> Results:
    """Return the results of a run in which a node gets commands before the workload begins."""

    async def send(run: RunContext) -> None:
        host, port = run.env.control_address(node)
        connection = redis.asyncio.Connection(
            host=host, port=port, password=run.credentials.password, socket_timeout=None
        )
        for command in commands:
            await connection.send_command(*command)
            with contextlib.suppress(redis.ConnectionError):  # a server that crashes does not reply
                await connection.read_response()
        await connection.disconnect()
        await asyncio.sleep(0.1)

    options = {"crash-memcheck-enabled": "no"}
    run, spec = Run(folder / "run"), spec_for(binary, time_limit_s=3, options=options)
    pipeline.execute(spec, run, plan=plan, phases=after(connect, send))
    return pipeline.judge(run).results


def remarks_on_computation(results: Results) -> list[str]:
    return [each for each in results.warnings if "for one computation" in each]


def test_a_crash_is_a_finding(binary: Path, tmp_path: Path) -> None:
    results = results_after(binary, tmp_path, [CRASH], "n3")
    assert results.valid is False
    assert results.claims["crashes"].valid is False
    assert "n3" in results.claims["crashes"].why
    assert results.error_code is None


def test_lost_writes_are_invalid_after_a_short_script(tmp_path: Path) -> None:
    results = results_after(binary_named(REDIS_7), tmp_path, [SHORT_SCRIPT], "n1", LOSSY_FAILOVER)
    assert results.valid is results.claims["set"].valid is False
    assert not remarks_on_computation(results)


def test_the_same_lost_writes_are_unknown_after_a_long_script(tmp_path: Path) -> None:
    results = results_after(binary_named(REDIS_7), tmp_path, [LONG_SCRIPT], "n1", LOSSY_FAILOVER)
    check = results.claims["set"]
    assert results.valid == check.valid == "unknown"
    assert Reason.MODELLED_TIME in check.reasons
    assert "the simulator charged n1" in check.why
    assert "lost" in check.why
    assert len(remarks_on_computation(results)) == 1


def test_a_long_script_does_not_excuse_a_loss_without_a_failover(tmp_path: Path) -> None:
    plan = Plan(faults=(fault("kill", 1, 1.5, victim="primary"),))
    results = results_after(binary_named(REDIS_7), tmp_path, [LONG_SCRIPT], "n1", plan)
    assert remarks_on_computation(results)
    assert results.valid is results.claims["set"].valid is False


def test_a_long_script_leaves_a_run_without_failures_valid(tmp_path: Path) -> None:
    results = results_after(binary_named(REDIS_7), tmp_path, [LONG_SCRIPT], "n1")
    assert results.valid is True
    assert len(remarks_on_computation(results)) == 1


def test_a_long_script_does_not_excuse_a_crash(tmp_path: Path) -> None:
    results = results_after(binary_named(REDIS_7), tmp_path, [LONG_SCRIPT, CRASH], "n3")
    assert remarks_on_computation(results)
    assert results.valid is results.claims["crashes"].valid is False


@pytest.mark.parametrize(
    ("seconds", "limit_s", "is_responsive"), [(8, 6, False), (8, None, True), (300, None, False)]
)
def test_a_hung_server_is_a_finding(
    seconds: float, limit_s: float | None, is_responsive: bool, tmp_path: Path
) -> None:
    async def hang_later(run: RunContext) -> None:
        async def hang() -> None:
            await asyncio.sleep(2)
            await run.target.ask("n1", "DEBUG", "SLEEP", seconds, timeout_s=2 * seconds)

        run.undo.callback(asyncio.create_task(hang()).cancel)

    run = Run(tmp_path / "run")
    spec = spec_for(
        binary_named(REDIS_7), nodes=1, time_limit_s=12, timeout_s=1, max_recovery_s=limit_s
    )
    pipeline.execute(spec, run, phases=after(connect, hang_later))
    assert pipeline.judge(run).results.claims["responsive"].valid is is_responsive
