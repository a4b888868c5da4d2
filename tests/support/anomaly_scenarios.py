"""Step-by-step scenarios in which Redis shows anomalies, for any target and environment.

The scenarios are deterministic, because they hold back bytes in the network instead of relying on
timing.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any


class ScenarioShard:
    """A primary n1 with replicas n2 and n3, and the actions that a scenario performs on them."""

    def __init__(self, env: Any, target: Any) -> None:
        self.env, self.target = env, target

    async def send_to(self, node: str, *command: Any) -> Any:
        """Send one command on a new connection, over a link that faults act on."""
        connection = self.target.open_to(node, "c1")
        await connection.open()
        try:
            return await connection.call(*command)
        finally:
            await connection.close()

    async def hold_replication_to(self, *nodes: str) -> None:
        """Hold back the bytes that the primary n1 sends to these nodes."""
        await self.env.network.apply({n: frozenset({"n1"}) for n in nodes})

    async def write_and_wait(
        self, value: int, replicas: int, wait_ms: int, written: asyncio.Event | None = None
    ) -> int:
        """Set key A on n1, send WAIT, and return the number of replicas that acknowledged.

        The event `written` is set between the two commands.
        """
        connection = self.target.open_to("n1", "c2")
        await connection.open()
        try:
            await connection.call("SET", "A", value)
            if written is not None:
                written.set()
            return int(await connection.call("WAIT", replicas, wait_ms))
        finally:
            await connection.close()

    async def fail_over_to(self, node: str) -> None:
        await self.env.kill("n1", drop_held=True)
        await self.target.promote(node)
        await self.env.network.heal()

    async def wait_for_value(self, node: str, expected: str) -> None:
        async with asyncio.timeout(10):
            while await self.send_to(node, "GET", "A") != expected:
                await asyncio.sleep(0.02)


AnomalyScenario = Callable[[ScenarioShard], Awaitable[None]]


async def run_anomaly_scenario(env: Any, target: Any, scenario: AnomalyScenario) -> None:
    """Start the target, replicate A=1 to all nodes, run the scenario, and stop the target."""
    try:
        await env.open()
        await target.start()
        shard = ScenarioShard(env, target)
        assert await shard.write_and_wait(1, 2, 3000) == 2
        await scenario(shard)
    finally:
        await env.close()


async def a_visible_value_vanishes(shard: ScenarioShard) -> None:
    """Client B reads 2 while client A waits for a replica; after the failover the value is 1."""
    await shard.hold_replication_to("n2", "n3")
    written = asyncio.Event()
    waiting = asyncio.create_task(shard.write_and_wait(2, 1, 1000, written))
    await written.wait()
    assert await shard.send_to("n1", "GET", "A") == "2"
    assert not waiting.done(), "B reads the value while A is still waiting"
    assert await waiting == 0
    await shard.fail_over_to("n2")
    assert await shard.send_to("n2", "GET", "A") == "1"


async def a_stopped_replica_loses_nothing(shard: ScenarioShard) -> None:
    """With SIGSTOP instead of a partition, the kernel buffers the write until the replica
    resumes."""
    await shard.env.pause("n2")
    await shard.env.pause("n3")
    assert await shard.env.state("n2") == "paused"
    assert await shard.write_and_wait(2, 1, 300) == 0
    await shard.env.kill("n1")
    await shard.env.resume("n2")
    await shard.env.resume("n3")
    await shard.wait_for_value("n2", "2")
    await shard.target.promote("n2")
    assert await shard.send_to("n2", "GET", "A") == "2"


async def a_waited_write_is_lost(shard: ScenarioShard) -> None:
    """WAIT 1 is satisfied by n3; n2, which lacks the write, becomes the primary."""
    await shard.hold_replication_to("n2")
    assert await shard.write_and_wait(2, 1, 3000) == 1
    await shard.fail_over_to("n2")
    assert await shard.send_to("n2", "GET", "A") == "1"


async def reads_over_two_replicas_go_back_in_time(shard: ScenarioShard) -> None:
    """The same client reads 2 from one replica, then 1 from the other."""
    await shard.hold_replication_to("n3")
    assert await shard.write_and_wait(2, 1, 3000) == 1
    await shard.wait_for_value("n2", "2")
    assert await shard.send_to("n3", "GET", "A") == "1"


async def a_wait_that_timed_out_is_indeterminate(shard: ScenarioShard) -> None:
    """WAIT returns 0, but the write reaches both replicas later."""
    await shard.hold_replication_to("n2", "n3")
    assert await shard.write_and_wait(9, 2, 300) == 0
    assert await shard.send_to("n2", "GET", "A") == "1"
    await shard.env.network.heal()
    await shard.wait_for_value("n2", "9")
    await shard.wait_for_value("n3", "9")


ANOMALY_SCENARIOS = [
    a_visible_value_vanishes,
    a_stopped_replica_loses_nothing,
    a_waited_write_is_lost,
    reads_over_two_replicas_go_back_in_time,
    a_wait_that_timed_out_is_indeterminate,
]
