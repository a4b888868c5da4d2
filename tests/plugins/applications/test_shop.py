"""Real runs whose workload is the shop in `tests/shop/`, a realistic sample application."""

import asyncio
import shutil
from pathlib import Path

import pytest

import harness
from harness import pipeline
from harness.history import events, read_history
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.inputs.addresses import format_server_addresses
from harness.plugins.applications.background.controller import FaultController
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.running.phase import environment_of
from harness.plugins.applications.running.phases import recording_phases
from harness.plugins.applications.running.program import Program
from harness.plugins.applications.running.traffic import recorded
from harness.plugins.applications.running.variables import variables
from harness.results import Run
from harness.running.context import RunContext
from harness.spec import Spec
from tests.conftest import ROOT, skip_unless_available
from tests.support.application.shop import SHOP, SHOP_TEST_COMMAND
from tests.support.exploration import soak

pytestmark = pytest.mark.real


def run_shop(
    folder: Path, monkeypatch, seconds: float, *, plan=None, phases=None, **options
) -> tuple[Results, Run]:
    """Run the shop application for the given number of seconds."""
    monkeypatch.setenv("SHOP_DAY_S", str(seconds))
    # Otherwise pytest truncates the summary line that describes a failure.
    monkeypatch.setenv("COLUMNS", "200")
    spec = Spec(**{"application": SHOP_TEST_COMMAND, "time_limit_s": 90, **options})
    run = harness.plan_run(folder, "shop")
    return pipeline.run(spec, run, plan=plan, phases=phases), run


async def lose_all_orders(run: RunContext) -> None:
    """Run the shop on a partitioned primary, and kill that node after the failover.

    The shop knows only the Sentinel on the primary's host, which cannot learn of the failover.
    Without the kill, the Sentinels could elect the old primary again before it drops its data.
    """
    env = environment_of(run)
    async with recorded(run, env):
        database = FaultController(run)
        (old,) = run.target.topology().primaries
        await database.inject(f"partition {old}", {}, None)
        (sentinel,) = (name for name, host in run.env.processes.items() if host == old != name)
        known = {"REDIS_SENTINELS": format_server_addresses([env.public_address(sentinel)])}
        log = run.folder.path / "logs" / "application.log"
        shop = Program(
            run.spec.application,
            log,
            variables(env, run.target, known),
            lambda pid, guard: env.guard_group(pid, guard=guard),
        )
        await shop.run()
        while old in run.target.topology().primaries:
            await asyncio.sleep(0.05)
        await database.inject(f"kill {old}", {}, None)
        await database.heal()
        database.save_fault_plan()


def test_all_shop_commands_are_checked_and_valid(tmp_path: Path, monkeypatch) -> None:
    results, run = run_shop(tmp_path, monkeypatch, 1, seed=1)
    assert results.valid is True, results.why
    assert results.claims["application"].evidence["code"] == 0
    history, _ = read_history(run.history)
    (seen,) = events.read(history.nemesis_pairs()).of(TrafficSeen)
    assert (seen.what.unknown, seen.what.lost, seen.what.empty) == ({}, {}, True)
    written = {key for op in history if op.f == "exec" for _, key, *_ in op.value[1][0][2]}
    assert len(written) > 50, "orders were written"
    assert results.tested.operations["exec"] > 50


@pytest.mark.parametrize(("library", "hset"), [("redis-py", "HSET"), soak("ioredis", "hset")])
def test_sentinel_loses_orders_and_the_verdict_names_them(
    tmp_path: Path, monkeypatch, library: str, hset: str
) -> None:
    """Each library sends different commands of its own accord."""
    shop = SHOP_TEST_COMMAND
    if library == "ioredis":
        skip_unless_available(
            shutil.which("node") and (ROOT / "node_modules" / library).is_dir(),
            "ioredis is not installed: make node_modules/installed",
        )
        shop = f"node {SHOP / 'shop.cjs'}"
    phases = recording_phases(lose_all_orders)
    results, _ = run_shop(
        tmp_path, monkeypatch, 1, application=shop, target="sentinel", plan=Plan(), phases=phases
    )
    verdict = results.claims["kept-writes"]
    assert verdict.valid is False, verdict.why
    findings = verdict.evidence["findings"]
    assert any(f"{hset} order:{{" in each["sentence"] for each in findings), verdict.why


@pytest.mark.soak
def test_memorydb_keeps_every_order(tmp_path: Path, monkeypatch) -> None:
    """The shop itself may fail by selling an item twice.

    Its client library resends a transaction when the reply is lost.
    """
    plan = Plan(
        faults=(
            PlannedFault(at_s=1, fault="partition-primary", until_s=3),
            PlannedFault(at_s=2, fault="kill", arguments={"victim": "primary"}, until_s=3),
        )
    )
    results, _ = run_shop(tmp_path, monkeypatch, 5, seed=1, target="memorydb", plan=plan)
    assert results.valid is True, results.why
    evidence = results.claims["application"].evidence
    assert evidence["code"] == 0 or "confirmed, sold" in str(evidence["output"]), evidence
