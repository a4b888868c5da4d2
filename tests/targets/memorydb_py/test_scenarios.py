"""Regression tests for failures that individual seeds have found.

Each test injects its faults explicitly, so it does not depend on the faults that the seed generates
today. A "cell" is a combination of a workload and a nemesis, such as `register, all`.

Two more failures are tested elsewhere: seed 1004 of `register, all` in
`test_protocol::test_azs_that_are_far_apart_keep_their_leader`, and seed 1018 of `set, all` in
`nemesis/test_faults::test_failover_is_not_combined_with_total_power_loss`.
"""

import asyncio
import contextlib
import random
from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.history.events import FaultBegan
from harness.history.record import Plan, PlannedFault
from harness.judging.checked_run import CheckedRun
from harness.nemesis import catalogue, victims
from harness.nemesis.protocol import DrawContext
from harness.nemesis.system import System
from harness.results import plan_run
from harness.simulation.link import OPERATOR
from harness.spec import Spec
from targets.memorydb_py.log.messages import LogBase
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.target import MemoryDB
from tests.support.exploration import seeds
from tests.support.memorydb.log_operations import append_and_trim, become_log_writer, trim_point_of
from tests.support.memorydb.log_store import (
    append_up_to,
    check_stored_records,
    run_with_store,
)
from tests.targets.memorydb_py.logs import AZS, MS, Logs

OPTIONS = {"lease-ms": "300", "backoff-ms": "500", "snapshots": "0"}


def fault(at_s: float, kind: str, until_s: float, **arguments: Any) -> PlannedFault:
    return PlannedFault(at_s=at_s, fault=kind, until_s=until_s, arguments=arguments)


def run_with_faults(
    folder: Path, nodes: int, *faults: PlannedFault, time_limit_s: float = 5.0, **options: str
) -> CheckedRun:
    spec = Spec(
        target="memorydb",
        workload="set",
        environment="simulated",
        nodes=nodes,
        rate=50.0,
        time_limit_s=time_limit_s,
        options=OPTIONS | options,
    )
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run, plan=Plan(faults=faults))
    return pipeline.judge(run)


@pytest.mark.system
def test_planned_failover_in_single_node_shard_does_nothing(tmp_path: Path) -> None:
    """The nemesis may choose a node as the successor just before that node becomes the primary."""
    env = SimulatedEnvironment(EnvironmentOptions(nodes=1, run_dir=tmp_path, seed=1))
    target = MemoryDB(env, TargetOptions())

    async def scenario() -> None:
        await env.open()
        await target.start()
        did = await target.promote("n1")
        assert (did["old"], did["new"]) == ("n1", None)
        assert await target.control.ask("n1", "INCR", "a") == 1
        await target.close()
        await env.close()

    env.run(scenario())


# --- a planned failover while a node is paused


@pytest.mark.system
@pytest.mark.parametrize(("nodes", "victim"), [(3, "primary"), (2, "primary"), (2, "replica 1")])
def test_planned_failover_takes_effect_while_a_node_is_paused(
    tmp_path: Path, nodes: int, victim: str
) -> None:
    """If the primary is paused, its successor performs the planned failover instead.

    If no node can take over, the primary still stops serving.

    Found with workload `wait`, nemesis `all`, seed 2013 (two nodes): the failover had no effect.
    Fixed in ed77409 and in fc7d266, which waits for a primary.
    """
    done = run_with_faults(
        tmp_path,
        nodes,
        fault(1.0, "pause", 3.5, victim=victim),
        fault(1.1, "failover", 3.5, to="replica 1"),
    )
    paused, failover = done.recorded.events.of(FaultBegan)
    assert failover.error is None
    assert failover.what.skipped is None
    assert failover.what.did["old"] != paused.what.did["node"]
    assert done.results.valid is True, done.results.why


@pytest.mark.parametrize("seed", seeds(20))
def test_no_other_fault_targets_primary_during_planned_failover(tmp_path: Path, seed: int) -> None:
    """Faults that are injected together with a failover never target the primary (ed77409)."""
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    system = System(env, MemoryDB(env, TargetOptions()))
    together = [catalogue.fault(name) for name in ("kill", "failover")]
    context = DrawContext(rng=random.Random(seed), together=together)
    assert victims.draw_node(context, system).startswith("replica ")


# --- an audit right after an AZ was started


@pytest.mark.system
def test_settling_waits_for_an_az_that_was_just_started(tmp_path: Path) -> None:
    """A shard counts as recovered only when every log replica (AZ) is a Raft member.

    The final audit of the log can then read each AZ. Found with workload `register`, nemesis `all`,
    seed 3038: az1 was running but not listening yet and refused the audit's connection. Fixed in
    49069d8.
    """
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    target = MemoryDB(env, TargetOptions(options=OPTIONS, timeout_s=5.0))

    async def main() -> None:
        await env.open()
        await target.start()
        primary = target.topology().shards[0].primary
        assert primary is not None
        await env.kill("az1")
        assert await target.control.ask(primary, "SET", "k", "v") == "OK"
        env.world.disk("az1").fsync_ns = (500 * MS, 500 * MS)  # slow down the log replica's startup
        await target.restart("az1")
        assert await env.state("az1") == "running"
        await target.settle(20)
        effects, (digests,) = await target.audit()
        assert digests.error is None
        assert effects[-1][1] == [["SET", "k", "v"]]
        assert len({digests.copies[az] for az in AZS}) == 1
        await target.close()
        await env.close()

    env.run(main())


# --- a status request to an AZ that is installing a log base


@pytest.mark.system
def test_az_responds_while_installing_log_base() -> None:
    """All trimmed entries are committed, even if a log replica's commit index is lower.

    The log's base is the position up to which it was trimmed. Found with workload `lock`, nemesis
    `all`, seed 60006: the log replica dropped the connection of a status request. Fixed in 769c7dc
    (`Replica.commit`).
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        last = await append_and_trim(logs, last, 5)
        lagging_az = next(az for az in AZS if az != logs.leader())
        logs.world.kill(logs.azs[lagging_az])
        for _ in range(3):
            last = await append_and_trim(logs, last, 20, trim=last.n)
        logs.world.disk(lagging_az).fsync_ns = (50 * MS, 50 * MS)
        logs.start(lagging_az)
        statuses: list[int] = []
        while not statuses:
            # the log replica is still opening its files
            with contextlib.suppress(ConnectionRefusedError):
                statuses.append(await trim_point_of(lagging_az))
            await asyncio.sleep(0.005)
        while not any(f"{lagging_az} s1 log: begins after" in line for line in logs.lines):
            statuses.append(await trim_point_of(lagging_az))
            await asyncio.sleep(0.005)
        assert statuses[0] == 0
        assert len([n for n in statuses if n > 20]) > 5, "not queried during the installation"
        assert not any("Traceback" in line for line in logs.lines)

    Logs(0).run(scenario)


# --- overlapping trims


@pytest.mark.parametrize("other", ["trim", "base"])
def test_overlapping_trims_each_log_their_own_position(other: str) -> None:
    """While a trim is being synced, the start of the log advances further.

    The cause is another trim, or the installation of the leader's trim point (base).

    Found with workload `lock`, nemesis `all`, seed 60008: the first trim looked up an entry that
    had been removed. Fixed in 769c7dc. Since f8831e3 the trims of a log replica are serialized, but
    a base can still be installed during a trim.
    """

    async def scenario(logs: Logs, store: Store) -> None:
        await append_up_to(store, 21)
        logs.world.disk("az1").fsync_ns = (20 * MS, 20 * MS)
        first = asyncio.ensure_future(store.trim(5, 21))
        await asyncio.sleep(0.01)
        assert 1 < store.base.last <= 5
        assert not first.done()
        begins = [f"after {store.base.epoch}.{store.base.last}"]
        if other == "trim":
            second = asyncio.ensure_future(store.trim(17, 21))
        else:
            base = LogBase(30, 2, 1, 30, 1, dict.fromkeys(AZS, 0))
            second = asyncio.ensure_future(store.install_base(base))
        await asyncio.sleep(0.01)
        assert store.base.last > 12
        assert not first.done()
        begins.append(f"after {store.base.epoch}.{store.base.last}")
        await asyncio.gather(first, second)
        reports = [line for line in logs.lines if "log: begins" in line]
        assert len(reports) == 2
        assert all(any(begin in line for line in reports) for begin in begins), reports

    run_with_store(0, scenario)


# --- a last segment that is emptied


def test_emptied_last_segment_is_reused_and_can_be_trimmed() -> None:
    """A trim closes the last segment, whose uncommitted records are then all truncated.

    The log replica must reuse the empty segment, because the next segment would have the same name.

    Found without a deliberate bug, with workload `queue`, nemesis `split-and-kill`, seed 880: the
    log replica listed the name twice, and crashed when a later trim removed the file twice.
    """

    async def scenario(logs: Logs, store: Store) -> None:
        await append_up_to(store, 21)
        emptied = store._segments[-1]
        before = int(emptied.rpartition("-")[2]) - 1
        assert before < 21
        await store.trim(before, before)
        assert store.base.index == before
        await store.truncate(before)
        await append_up_to(store, before + 10, term=2)
        assert store._segments[0] == emptied
        assert len(store._segments) == len(set(store._segments)) > 2
        await store.trim(before + 9, before + 9)
        assert store.base.index > before
        await check_stored_records(
            store, dict.fromkeys(range(store.base.index + 1, before + 11), 2)
        )

    run_with_store(0, scenario)


# --- a log that is trimmed while one AZ does not respond to the audit


@pytest.mark.system
def test_slow_az_does_not_delay_the_audit_of_other_azs(tmp_path: Path) -> None:
    """The log is trimmed several times a second.

    The harness's audit of the log reads each log replica (AZ) independently, so every entry is read
    before it is trimmed.

    Found with workload `queue`, nemesis `all`, seed 62064: entries were trimmed unread while the
    audit waited for one AZ. Fixed in c34fe5b.
    """
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    target = MemoryDB(env, TargetOptions(options={**OPTIONS, "snapshots": "20"}, timeout_s=5.0))

    async def main() -> None:
        await env.open()
        await target.start()
        primary = target.topology().shards[0].primary
        assert primary is not None
        # delays only az1's replies to the harness, which reads the log to audit it
        await env.network.shape("az1", OPERATOR, delay_s=2)
        for n in range(600):
            assert await target.control.ask(primary, "SET", "k", n) == "OK"
            await asyncio.sleep(0.01)
        await env.network.heal()
        await target.settle(20)
        effects, (digests,) = await target.audit()
        assert digests.error is None
        assert digests.trimmed > 500
        assert [entry[0][2] for _, entry in effects] == [str(n) for n in range(600)]
        await target.close()
        await env.close()

    env.run(main())


# --- an AZ that lacks the log of a new shard


@pytest.mark.system
def test_an_az_is_readmitted_although_another_lacked_the_log_of_a_new_shard(tmp_path: Path) -> None:
    """The log replica az3 is paused, so it misses the creation of a new shard's log.

    The shard is removed again, and az1 loses its disk. In the bug that this test covers, which was
    found by reading the code, no log replica readmitted az1 to the Raft group, so the fault could
    not be healed.
    """
    done = run_with_faults(
        tmp_path,
        6,
        fault(1.0, "pause", 3.0, victim="az3"),
        fault(
            1.5,
            "membership",
            3.0,
            slot=100,
            count=3000,
            to=0,
            replica="replica 1 of s2",
            founds=True,
        ),
        fault(5.0, "wipe", 6.0, number=1),
        time_limit_s=8.0,
        shards="3",
    )
    assert done.recorded.events.of(FaultBegan)[1].what.did["founded"] == "s4"
    assert done.results.valid is True, done.results.why
