"""Tests third-party clients against real processes of the reference MemoryDB."""

import asyncio
from pathlib import Path

import pytest
from redis.asyncio.cluster import RedisCluster
from redis.cluster import LoadBalancingStrategy
from redis.exceptions import RedisError

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from targets.memorydb_py.target import MemoryDB
from tests.targets.memorydb_py.shards import LONG

pytestmark = pytest.mark.real


def test_redis_py_cluster_client_works_across_a_planned_failover(nothing_left: Path) -> None:
    """Covers topology discovery, redirects, replica reads, pipelines and a failover."""

    async def scenario() -> None:
        env = LocalEnvironment(EnvironmentOptions(nodes=2, run_dir=nothing_left))
        # Long leases, so that a busy machine causes no unplanned failover.
        target = MemoryDB(env, TargetOptions(options=LONG | {"snapshots": "0"}, timeout_s=20.0))
        try:
            await env.open()
            await target.start()
            old = target.topology().shards[0].primary
            replica = next(n for n in env.nodes if n != old)
            host, port = env.control_address(replica)
            async with RedisCluster(
                host=host, port=port, load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN
            ) as client:
                assert len(client.get_nodes()) == 2
                for i in range(30):
                    assert await client.set(f"k{i}", i)
                async with client.pipeline() as pipe:
                    for i in range(10):
                        pipe.incr(f"{{t}}n{i}")
                    assert await pipe.execute() == [1] * 10
                assert await client.eval("return redis.call('GET', KEYS[1])", 1, "k7") == b"7"
                await client.wait(1, 0, target_nodes=client.get_primaries())
                assert [await client.get(f"k{i}") for i in range(30)] == [
                    str(i).encode() for i in range(30)
                ]
                await target.promote(replica)
                async with asyncio.timeout(60):
                    while True:
                        try:
                            assert await client.incr("{t}n0") >= 2
                            break
                        except RedisError:
                            await asyncio.sleep(0.05)
                async with RedisCluster(host=host, port=port) as other:
                    (primary,) = other.get_primaries()
                    assert (primary.host, primary.port) == (host, port)
                    assert await other.get("k29") == b"29"
        finally:
            await target.close()
            await env.close()

    asyncio.run(scenario())
