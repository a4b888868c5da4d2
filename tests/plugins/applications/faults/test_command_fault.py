"""The `command` fault against a real server. tests/native has the property tests of its stream."""

import asyncio
import random
import time
from pathlib import Path
from typing import Any

import pytest
import redis.exceptions as rx
from redis.asyncio import Redis

from harness.history.operations import NO_REPLY
from harness.plugins.applications.models.recorded import model_of_commands
from harness.plugins.applications.proxy.faults import CommandRule, add_rule, remove_rule
from harness.plugins.applications.proxy.gateway import admitted_gateway
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.operations import operations
from harness.spec import Spec
from tests.support.application.live_traffic import record_application, tls_client_options

pytestmark = pytest.mark.real
OOM = "OOM command not allowed when used memory > 'maxmemory'."


def connect(env: Any, protocol: int = 2) -> Redis:
    host, port = env.public_address("n1")
    return Redis(host=host, port=port, protocol=protocol, retry=None, **tls_client_options(env))


async def random_pipelines(client: Redis, seed: int) -> list[str]:
    """Send pipelines and transactions of reads and writes, and return their results as text."""
    rng, results = random.Random(seed), []
    for _ in range(40):
        pipeline = client.pipeline(transaction=False)
        for _ in range(rng.randint(1, 4)):
            commands = rng.choices([("GET", "a"), ("ECHO", "x"), ("INCR", "a")], k=3)
            for command in [("MULTI",), *commands, ("EXEC",)] if rng.random() < 0.5 else commands:
                pipeline.execute_command(*command)
        for result in await pipeline.execute(raise_on_error=False):
            results.append(type(result).__name__ if isinstance(result, Exception) else repr(result))
    return results


@pytest.mark.parametrize(("protocol", "tls"), [(2, False), (3, True)])
def test_an_injected_error_equals_the_rejection_by_a_real_server(
    tmp_path: Path, protocol: int, tls: bool
) -> None:
    affected = 0

    async def application(env: Any) -> None:
        nonlocal affected
        assert admitted_gateway(env).has_server_commands
        async with connect(env, protocol) as client:
            await client.set("a", 5)
            await client.execute_command("ACL", "SETUSER", "default", "-incr")
            real = await random_pipelines(client, protocol)
            await client.execute_command("ACL", "SETUSER", "default", "+incr")
            rule = CommandRule(action="error", commands=["INCR"], key="a", error=OOM)
            number = await add_rule(env.proxy, rule)
            injected = await random_pipelines(client, protocol)
            affected = (await remove_rule(env.proxy, number)).affected
            assert injected == [each.replace("NoPermission", "OutOfMemory") for each in real]
            assert injected.count("OutOfMemoryError") == affected > 0
            assert "ExecAbortError" in injected
            assert await client.incr("a") == 6

    spec = Spec(target="redis", nodes=1, tls=tls, workload="application")
    traffic = record_application(tmp_path, spec, application)
    marked = [traffic[i + 1].data for i, f in enumerate(traffic) if f.kind == frames.INJECTED]
    assert marked == [f"-{OOM}\r\n".encode()] * affected
    assert not any(b"harness-fault" in frame.data for frame in traffic)


def test_drops_and_delays_are_recorded_as_they_happened(tmp_path: Path) -> None:
    async def application(env: Any) -> None:
        async with connect(env) as client:
            for action, executed in ("drop-request", None), ("drop-reply", b"1"):
                await add_rule(env.proxy, CommandRule(action=action, key="a", count=1))
                with pytest.raises(rx.ConnectionError):
                    await client.pipeline(transaction=True).incr("a").execute()
                assert await client.get("a") == executed
            rule = CommandRule(action="drop-reply", key="b", count=1, delay_ms=200)
            await add_rule(env.proxy, rule)
            began = time.monotonic()
            with pytest.raises(rx.ConnectionError):
                await client.incrby("b", 77)
            assert time.monotonic() - began > 0.19
            number = await add_rule(env.proxy, CommandRule(action="delay", key="c", delay_ms=10**6))
            delayed = asyncio.create_task(client.incr("c"))
            async with connect(env) as other:
                assert await other.get("b") == b"77"
                await asyncio.sleep(0.2)
                assert await other.keys("c") == []
            await remove_rule(env.proxy, number)
            assert await delayed == 1, "healing releases the request"

    traffic = record_application(tmp_path, Spec(target="redis", nodes=1), application)
    dropped = next(i for i, frame in enumerate(traffic) if frame.data == b":77\r\n")
    later = [f.kind for f in traffic[dropped:] if f.connection == traffic[dropped].connection]
    assert later == [frames.REPLY, frames.INJECTED, frames.CLOSED], "executed, but not delivered"
    recording = operations(
        tmp_path / "traffic.bin", since=lambda at: at, ahead_ms=0, server=model_of_commands("7.0.0")
    )
    unanswered = [op.type for op in recording.operations if op.error == NO_REPLY]
    assert unanswered == ["fail"], "the dropped transaction is known not to have been executed"
