"""Tests how the harness tracks the roles of external servers and waits for them to converge."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.environments.external import ExternalEnvironment
from harness.environments.ports import LOOPBACK, PortReservations
from harness.environments.protocol import EnvironmentOptions
from harness.errors import EnvironmentFailed
from harness.redis.client import Credentials
from targets.control import PolledValue
from targets.replicated.vanilla import Redis
from tests.simulation.worlds import world
from tests.support.daemon import Daemon, redis_process


def start_redis(binary: Path, root: Path, port: int, *options: str) -> Daemon:
    return redis_process(
        binary, root / str(port), port, "--repl-ping-replica-period", "1", *options
    )


@contextlib.asynccontextmanager
async def attached_target(ports: list[int], folder: Path) -> AsyncIterator[Redis]:
    addresses = ",".join(f"{LOOPBACK}:{port}" for port in ports)
    env = ExternalEnvironment(
        EnvironmentOptions(nodes=len(ports), run_dir=folder, addresses=addresses)
    )
    await env.open()
    target = Redis(env, TargetOptions(credentials=Credentials()))
    try:
        for node in env.nodes:
            await target.control.wait(node, target.control.is_responsive, "does not answer", 10)
        await target.start()
        yield target
    finally:
        await target.close()
        await env.close()


@pytest.mark.real
def test_split_brain_is_reported_before_a_misdirected_replica(
    tmp_path: Path, redis_server: Path
) -> None:
    """An operator may restart the former primary, and forget to make it a replica."""
    reserved = PortReservations()
    ports = [reserved.take() for _ in range(3)]
    # Without pings both primaries have the same replication offset, so the first counts as the
    # current primary.
    replica_of_second = ("--replicaof", LOOPBACK, str(ports[1]))
    no_pings = ("--repl-ping-replica-period", "100")
    servers = [
        start_redis(redis_server, tmp_path, port, *options)
        for port, options in zip(ports, ((), no_pings, replica_of_second), strict=True)
    ]

    async def scenario() -> None:
        async with attached_target(ports, tmp_path / "run") as target:
            with pytest.raises(EnvironmentFailed, match=r"n1 and n2 each claim to .*split brain"):
                await target.settle(0.5)

    try:
        asyncio.run(scenario())
    finally:
        for process in servers:
            process.stop()


@pytest.mark.real
def test_settle_succeeds_when_the_primary_changes_its_replication_id(
    tmp_path: Path, redis_server: Path
) -> None:
    """A restarted primary takes a new replication id when its first replica reconnects.

    Regression test: replicas were compared with the id from the start of the wait, so they never
    appeared to follow the primary. On existing containers, half of the runs with `kill` ended as
    unknown.
    """
    reserved = PortReservations()
    primary_port, replica_port = reserved.take(), reserved.take()
    server = partial(start_redis, redis_server, tmp_path)
    primary = server(primary_port)
    replica = server(replica_port, "--replicaof", LOOPBACK, str(primary_port))

    async def scenario() -> None:
        nonlocal primary
        async with attached_target([primary_port, replica_port], tmp_path / "run") as target:
            await target.settle(10)
            assert "restarts empty; set appendonly yes" in str(target.volatile)
            primary.stop()
            # Deny PSYNC at first, so that the replica reconnects only after the wait has begun.
            rights = ("on", "nopass", "~*", "&*", "+@all", "-psync")
            primary = server(primary_port, "--user", "default", *rights)
            await target.control.wait("n1", target.control.is_responsive, "does not answer", 10)
            settling = asyncio.create_task(target.settle(10))
            await asyncio.sleep(0.3)
            assert not settling.done()
            await target.control.ask("n1", "ACL", "SETUSER", "default", "+psync")
            await settling
            info = await target.control.ask("n2", "INFO", "replication")
            assert "master_link_status:up" in info

    try:
        asyncio.run(scenario())
    finally:
        for process in (primary, replica):
            process.stop()
        reserved.close()


def test_stale_role_query_does_not_overwrite_a_newer_reply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A query to a dead primary may time out after the primary was restarted and rediscovered."""
    env = ExternalEnvironment(
        EnvironmentOptions(nodes=1, run_dir=tmp_path, addresses=f"{LOOPBACK}:1")
    )
    target = Redis(env, TargetOptions())
    dead = asyncio.Event()
    gates = iter((dead, None))

    async def replication(control: object, node: str) -> dict[str, str]:
        waits = next(gates)
        if waits is None:
            return {"role": "master", "master_replid": "a", "master_repl_offset": "1"}
        await waits.wait()
        return {}

    async def scenario() -> None:
        monkeypatch.setattr("targets.replicated.attached.query_replication_info", replication)
        before = asyncio.create_task(target._attached.claims.now())
        await asyncio.sleep(0)
        after = asyncio.create_task(target._attached.claims.now())
        await asyncio.sleep(0.01)
        dead.set()
        await asyncio.gather(before, after)
        assert target.primary_of("n1") == "n1"

    world().run(scenario())


def test_stale_role_query_does_not_undo_a_promotion(tmp_path: Path) -> None:
    env = ExternalEnvironment(
        EnvironmentOptions(nodes=1, run_dir=tmp_path, addresses=f"{LOOPBACK}:1")
    )
    primary = "n1"

    async def ask() -> Callable[[], str]:
        found = primary
        await asyncio.sleep(0.01)
        return lambda: found

    async def scenario() -> str:
        nonlocal primary
        refreshed = PolledValue(env, ask, 1)
        asking = asyncio.create_task(refreshed.now())
        await asyncio.sleep(0)
        primary = "n2"
        refreshed.invalidate()
        return await asking

    assert world().run(scenario()) == "n2"


@pytest.mark.real
def test_replica_promoted_before_its_first_sync_stays_the_primary(
    tmp_path: Path, redis_server: Path
) -> None:
    """This can happen right after `docker compose up`.

    The replica's replication history does not continue that of the old primary, which is unaware of
    the promotion.
    """
    reserved = PortReservations()
    ports = [reserved.take() for _ in range(2)]
    servers = [
        start_redis(
            redis_server,
            tmp_path,
            ports[0],
            "--repl-diskless-sync",
            "yes",
            "--repl-diskless-sync-delay",
            "600",
        ),
        start_redis(redis_server, tmp_path, ports[1], "--replicaof", LOOPBACK, str(ports[0])),
    ]

    async def scenario() -> None:
        async with attached_target(ports, tmp_path / "run") as target:
            await target.promote("n2")
            await target.doubts()  # queries the role of every node
            assert target.primary_of("n1") == "n2"
            assert await target.repoint(["n1", "n2"]) == ["n1"]

    try:
        asyncio.run(scenario())
    finally:
        for process in servers:
            process.stop()
