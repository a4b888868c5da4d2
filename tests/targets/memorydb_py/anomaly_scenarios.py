"""Scenarios in which Redis shows anomalies, adapted to the reference MemoryDB.

The originals are in tests/support/anomaly_scenarios.py. Each scenario ends with the same check:
every acknowledged write is present, and no value that was read is lost.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any

import redis.exceptions as rx

from harness.redis.client import ConnectFailed

AZS = ("az1", "az2", "az3")
NO_REPLY = "no answer"
CONNECTION_ERRORS = (rx.ConnectionError, OSError)


class ScenarioDriver:
    """A shard of the reference MemoryDB, and the actions that a scenario performs on it.

    Attributes:
        acknowledged: The largest number whose write to key A was acknowledged.
        seen: The largest number that was read from key A.
    """

    def __init__(self, env: Any, target: Any) -> None:
        self.env, self.target = env, target
        self.acknowledged = self.seen = 0
        self._pending_commands: list[asyncio.Task[Any]] = []
        self._connections: list[Any] = []

    async def primary(self, but: str | None = None) -> str:
        """Wait until a node other than `but` reports that it is the primary, and return that
        node."""
        async with asyncio.timeout(20):
            while True:
                for node in self.env.nodes:
                    if node != but and await self.env.state(node) == "running":
                        role = await self.target.shards.query_role(node)
                        if role is not None and role[0] == "master":
                            return str(node)
                await asyncio.sleep(0.02)

    async def open(self, node: str, client: str = "c1", **options: Any) -> Any:
        connection = self.target.open_to(node, client, **options)
        self._connections.append(connection)
        await connection.open()
        return connection

    async def close(self) -> None:
        for connection in self._connections:
            await connection.close()

    def ask(self, connection: Any, *command: Any) -> asyncio.Task[Any]:
        """Send a command in the background, and update `acknowledged` or `seen` from its reply.

        The task's result is the reply, the Redis error, or `NO_REPLY` if the connection was closed.
        """

        async def act() -> Any:
            try:
                reply = await connection.call(*command)
            except CONNECTION_ERRORS:
                return NO_REPLY
            except rx.RedisError as e:
                return e
            if command[0] == "SET":
                self.acknowledged = max(self.acknowledged, command[2])
            if command[0] == "GET" and reply is not None:
                self.seen = max(self.seen, int(reply))
            return reply

        self._pending_commands.append(asyncio.get_running_loop().create_task(act()))
        return self._pending_commands[-1]

    async def cut(self, node: str, *others: str, one_way: bool = False) -> None:
        """Partition `node` from `others`. With `one_way`, block only their messages to `node`."""
        grudge = {node: frozenset(others)}
        if not one_way:
            grudge |= {other: frozenset({node}) for other in others}
        await self.env.network.apply(grudge)

    async def write_for(
        self, seconds: float, client: str = "c1", but: str | None = None, enough: float = math.inf
    ) -> int:
        """Write increasing numbers to the current primary, one at a time, for `seconds`.

        Return the number of acknowledged writes, and stop early when that number is `enough`.
        """
        count, deadline = 0, self.env.now() + int(seconds * 1e9)
        connection = None
        while self.env.now() < deadline and count < enough:
            try:
                if connection is None:
                    connection = await self.open(await self.primary(but), client)
                value = max(self.acknowledged, self.seen) + 1
                await connection.call("SET", "A", value)
                self.acknowledged, count = value, count + 1
            except ConnectFailed, rx.RedisError, OSError, TimeoutError:
                connection = None
                await asyncio.sleep(0.01)
        return count

    async def heal_and_check_final_state(self) -> None:
        await self.env.network.heal()
        for node in self.env.nodes:
            if await self.env.state(node) == "dead":
                await self.target.restart(node)
        for task in self._pending_commands:
            await task
        await self.target.settle(20)
        connection = await self.open(await self.primary())
        last = int(await connection.call("GET", "A"))
        assert last >= self.acknowledged, "an acknowledged write is lost"
        assert last >= self.seen, "a value that was read is lost"
        for node in self.env.nodes:
            replica = await self.open(node, readonly=True)
            async with asyncio.timeout(5):  # replicas catch up
                while int(await replica.call("GET", "A") or 0) != last:
                    await asyncio.sleep(0.02)


Recipe = Callable[[ScenarioDriver], Awaitable[None]]


async def play(env: Any, target: Any, recipe: Recipe) -> None:
    """Start the target, write A=1, run the scenario, check the final state and stop the target."""
    driver = ScenarioDriver(env, target)
    try:
        await env.open()
        await target.start()
        connection = await driver.open(await driver.primary())
        assert await driver.ask(connection, "SET", "A", 1) == "OK"
        await recipe(driver)
        await driver.heal_and_check_final_state()
    finally:
        await driver.close()
        await target.close()
        await env.close()


async def an_uncommitted_write_is_not_visible(shard: ScenarioDriver) -> None:
    """A read of an uncommitted write blocks along with the write.

    When the primary is killed, neither command gets a reply, and the write is gone.
    """
    primary = await shard.primary()
    a, b = await shard.open(primary), await shard.open(primary, "c2")
    await shard.cut(primary, *AZS)
    pending = [shard.ask(a, "SET", "A", 2)]
    await asyncio.sleep(0.05)
    pending.append(shard.ask(b, "GET", "A"))
    await asyncio.sleep(0.2)
    assert not any(task.done() for task in pending)
    await shard.env.kill(primary, drop_held=True)
    new_primary = await shard.primary()
    assert [await task for task in pending] == [NO_REPLY, NO_REPLY]
    assert await (await shard.open(new_primary)).call("GET", "A") == "1"


async def a_write_whose_acknowledgement_is_lost_is_not_answered(shard: ScenarioDriver) -> None:
    """The log commits a write, but its acknowledgement never reaches the primary.

    The writer and a reader are both disconnected without a reply, and the next primary has the
    write.
    """
    primary = await shard.primary()
    a, b = await shard.open(primary), await shard.open(primary, "c2")
    await shard.cut(primary, *AZS, one_way=True)
    pending = [shard.ask(a, "SET", "A", 2)]
    await asyncio.sleep(0.05)
    pending.append(shard.ask(b, "GET", "A"))
    await asyncio.sleep(0.2)
    assert not any(task.done() for task in pending)
    await shard.env.kill(primary)
    new_primary = await shard.primary()
    assert [await task for task in pending] == [NO_REPLY, NO_REPLY]
    assert await (await shard.open(new_primary)).call("GET", "A") == "2"


async def a_paused_log_blocks_reads_and_writes(shard: ScenarioDriver) -> None:
    """Two log replicas are paused, not partitioned, so they may append buffered data later."""
    primary = await shard.primary()
    a, b = await shard.open(primary), await shard.open(primary, "c2")
    await shard.env.pause("az1")
    await shard.env.pause("az2")
    pending = [shard.ask(a, "SET", "A", 2)]
    await asyncio.sleep(0.05)
    pending.append(shard.ask(b, "GET", "A"))
    await asyncio.sleep(0.3)
    assert not any(task.done() for task in pending)
    await shard.env.kill(primary)
    await shard.env.resume("az1")
    await shard.env.resume("az2")
    await shard.primary(but=primary)
    assert [await task for task in pending] == [NO_REPLY, NO_REPLY]


async def a_lagging_replica_does_not_lead(shard: ScenarioDriver) -> None:
    """A lagging replica must apply the whole log before it leads, even as the only node left."""
    primary = await shard.primary()
    lagging, other = [n for n in shard.env.nodes if n != primary]
    a = await shard.open(primary)
    await shard.cut(lagging, *AZS, one_way=True)
    assert await shard.ask(a, "SET", "A", 2) == "OK"
    assert await a.call("WAIT", 1, 3000) == 1
    await shard.env.kill(primary)
    await shard.env.kill(other)
    await asyncio.sleep(2)
    role = await shard.target.shards.query_role(lagging)
    assert role is None or role[0] == "slave"
    await shard.env.network.heal()
    assert await shard.primary() == lagging
    assert await (await shard.open(lagging)).call("GET", "A") == "2"


async def a_partitioned_primary_stops_serving(shard: ScenarioDriver) -> None:
    """The primary, its nearest log replica and a client are partitioned from the others.

    The others elect a new primary. The old primary must stop serving, so that there is no split
    brain.
    """
    primary = await shard.primary()
    az = f"az{primary[1:]}"
    others = [p for p in shard.env.processes if p not in (primary, az)]
    c1 = await shard.open(primary)
    side = frozenset({primary, az, "c1"})
    rest = frozenset({*others, "c2", "c3"})
    await shard.env.network.apply(dict.fromkeys((primary, az), rest) | dict.fromkeys(others, side))
    minority_write = shard.ask(c1, "SET", "A", 10_000)
    await asyncio.sleep(1.0)
    stale = await shard.ask(c1, "PING") if minority_write.done() else None
    assert stale is None or stale in (NO_REPLY, "PONG")
    assert await shard.write_for(3, "c2", but=primary) > 100
    late = await shard.open(primary)
    refused = await shard.ask(late, "GET", "A")
    assert isinstance(refused, rx.ClusterDownError | rx.MovedError | rx.ResponseError), refused
    await shard.env.network.heal()
    assert await minority_write is NO_REPLY


async def a_failover_without_a_fault_loses_nothing(shard: ScenarioDriver) -> None:
    """Three planned failovers happen while a client writes."""
    writing = asyncio.get_running_loop().create_task(shard.write_for(4))
    for _ in range(3):
        await asyncio.sleep(1)
        primary = await shard.primary()
        await shard.target.shards.poll_now()
        await shard.target.promote(next(n for n in shard.env.nodes if n != primary))
    assert await writing > 100


async def replicas_may_differ_and_the_primary_does_not(shard: ScenarioDriver) -> None:
    """Reads spread over two replicas are only eventually consistent and may go back in time; reads
    at the primary do not."""
    primary = await shard.primary()
    lagging, other = [n for n in shard.env.nodes if n != primary]
    a = await shard.open(primary)
    assert await shard.ask(a, "SET", "A", 1) == "OK"
    assert await a.call("WAIT", 2, 3000) == 2
    await shard.cut(lagging, *AZS, one_way=True)
    assert await shard.ask(a, "SET", "A", 2) == "OK"
    assert await a.call("WAIT", 1, 3000) == 1
    assert await (await shard.open(other, readonly=True)).call("GET", "A") == "2"
    assert await (await shard.open(lagging, readonly=True)).call("GET", "A") == "1"
    assert await a.call("GET", "A") == "2"


async def a_wait_that_times_out_loses_no_write(shard: ScenarioDriver) -> None:
    """WAIT times out while both replicas are partitioned, but the write is still committed."""
    primary = await shard.primary()
    replicas = [n for n in shard.env.nodes if n != primary]
    await shard.env.network.apply({n: frozenset(AZS) for n in replicas})
    a = await shard.open(primary)
    assert await shard.ask(a, "SET", "A", 9) == "OK"
    assert await a.call("WAIT", 2, 300) == 0
    assert await a.call("GET", "A") == "9"


async def a_restarted_node_recovers_every_acknowledged_write(shard: ScenarioDriver) -> None:
    """After all nodes are killed, a single restarted node recovers every acknowledged write."""
    assert await shard.write_for(1) > 10
    for node in shard.env.nodes:
        await shard.env.kill(node)
    await shard.target.restart(shard.env.nodes[0])
    assert (
        int(await (await shard.open(await shard.primary())).call("GET", "A")) == shard.acknowledged
    )


async def a_resumed_primary_executes_no_queued_request(shard: ScenarioDriver) -> None:
    """A resumed primary must not execute requests that queued up while another node took over."""
    primary = await shard.primary()
    clients = [await shard.open(primary, f"c{1 + i % 3}") for i in range(6)]
    await shard.env.pause(primary)
    pending = [
        shard.ask(c, *(("GET", "A") if i % 2 else ("SET", "A", 7_000)))
        for i, c in enumerate(clients)
    ]
    await asyncio.sleep(0.1)
    await shard.primary(primary)
    assert await shard.write_for(30, "c2", but=primary, enough=60) == 60
    await shard.env.resume(primary)
    for task in pending:
        reply = await task
        assert reply is NO_REPLY or isinstance(reply, rx.ResponseError), reply


RECIPES = [
    an_uncommitted_write_is_not_visible,
    a_write_whose_acknowledgement_is_lost_is_not_answered,
    a_paused_log_blocks_reads_and_writes,
    a_lagging_replica_does_not_lead,
    a_partitioned_primary_stops_serving,
    a_failover_without_a_fault_loses_nothing,
    replicas_may_differ_and_the_primary_does_not,
    a_wait_that_times_out_loses_no_write,
    a_restarted_node_recovers_every_acknowledged_write,
    a_resumed_primary_executes_no_queued_request,
]
