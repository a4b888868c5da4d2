"""Tests a node whose command engine is asynchronous.

No write may be lost, duplicated or partly applied. The engine is the Python engine wrapped in
awaitables. The tests depend on two rules: the node and its `Shard` object make one engine call at a
time, and they check after each call that the node's role has not changed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import pytest

from harness.redis.resp import Command
from targets.engine.protocol import Context, Outcome
from targets.engine.python import PythonEngine
from targets.memorydb_py.processes import Parts
from tests.targets.memorydb_py.shards import CLOSED, SHORT, TIMED_OUT, Shards

pytestmark = pytest.mark.system


class DelayedEngine:
    """An engine whose calls complete after a delay.

    Attributes:
        delay_s: The duration of each call.
        error: If set, calls raise this exception.
        calls: The number of calls in flight.
        peak_calls: The highest value that `calls` has reached.
    """

    def __init__(self) -> None:
        self.inner = PythonEngine(sharded=True)
        self.commands, self.keys = self.inner.commands, self.inner.keys
        self.delay_s = 0.0
        self.error: Exception | None = None
        self.calls = self.peak_calls = 0
        self._lock = asyncio.Lock()  # makes calls complete in the order in which they were made

    def execute(self, command: Command, context: Context) -> Awaitable[Outcome]:
        return self._run_after_delay(lambda: self.inner.execute(command, context))

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Awaitable[Outcome]:
        return self._run_after_delay(lambda: self.inner.apply(effects))

    async def clear(self) -> None:
        await self._run_after_delay(lambda: self.inner.clear() or Outcome())

    def digest(self) -> bytes:
        return self.inner.digest()

    async def _run_after_delay(self, do: Callable[[], Outcome]) -> Outcome:
        self.calls += 1
        self.peak_calls = max(self.peak_calls, self.calls)
        try:
            async with self._lock:
                await asyncio.sleep(self.delay_s)
                if self.error is not None:
                    raise self.error
                result, outcome = do(), Outcome()
                outcome.add(result)
                outcome.reply = result.reply
                return outcome
        finally:
            self.calls -= 1


@pytest.fixture(autouse=True)
def later(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give every node a `DelayedEngine`, whose calls complete asynchronously."""
    monkeypatch.setattr(Parts, "engine", lambda self, host: DelayedEngine())


def engine_of(shards: Shards, name: str) -> DelayedEngine:
    found = shards.nodes[name].engine
    assert isinstance(found, DelayedEngine)
    return found


async def assert_nodes_converge(shards: Shards) -> None:
    """Wait for the replicas to catch up, and assert that all nodes have the same data."""
    await shards.settled()
    assert len({engine_of(shards, name).digest() for name in shards.names}) == 1


def test_shard_with_async_engine_serves_commands_and_fails_over() -> None:
    async def scenario(shards: Shards) -> None:
        for i in range(20):
            assert await (await shards.to_primary()).ask(f"RPUSH {{t}}l {i}") == i + 1
        before = await shards.primary()
        shards.kill(before)
        client = await shards.to_primary()
        assert await client.ask("LLEN {t}l") == 20
        assert await client.asks("MULTI", "LPOP {t}l", "LLEN {t}l", "EXEC")
        shards.start_node(before)
        await assert_nodes_converge(shards)
        assert all(engine_of(shards, name).peak_calls == 1 for name in shards.names)

    Shards(1, options=SHORT).run(scenario)


def test_blocking_pop_that_times_out_while_being_served_replies_once() -> None:
    async def scenario(shards: Shards) -> None:
        popper, pusher = await shards.to_primary(), await shards.to_primary()
        popper.send("BLPOP {t}l 1")
        await asyncio.sleep(0.9)
        engine_of(shards, await shards.primary()).delay_s = 0.07
        assert await pusher.ask("RPUSH {t}l v") == 1
        first, second = await popper.reply(2), await popper.reply(2)
        left = await pusher.ask("LLEN {t}l")
        assert second is TIMED_OUT, "two replies to one command"
        assert (first, left) in (([b"{t}l", b"v"], 0), (None, 1))

    Shards(1, nodes=3).run(scenario)


def test_disconnected_blocked_client_is_not_served() -> None:
    async def scenario(shards: Shards) -> None:
        one, other = await shards.to_primary(), await shards.to_primary()
        pusher = await shards.to_primary()
        for blocked in (one, other):
            blocked.send("BLPOP {t}l 0")
            await asyncio.sleep(0.1)
        engine_of(shards, await shards.primary()).delay_s = 0.05
        pusher.send("RPUSH {t}l v1 v2")
        await asyncio.sleep(0.07)
        other.close()
        assert await one.reply(2) == [b"{t}l", b"v1"]
        assert await pusher.reply(2) == 2
        assert await pusher.ask("LRANGE {t}l 0 -1") == [b"v2"]

    Shards(1, nodes=3).run(scenario)


def test_a_key_that_expires_while_the_node_is_demoted_writes_nothing() -> None:
    async def scenario(shards: Shards) -> None:
        name = await shards.primary()
        client = await shards.connect(name)
        assert await client.ask("SET {t}k 1 PX 300") == b"OK"
        slow = engine_of(shards, name)
        slow.delay_s = 0.3
        while not slow.calls:
            await asyncio.sleep(0.001)
        shards.nodes[name].shard.demote()
        slow.delay_s = 0.001
        await asyncio.sleep(4)
        await assert_nodes_converge(shards)
        assert not shards.exits

    Shards(1, options=SHORT).run(scenario)


def test_transaction_interrupted_by_demotion_leaves_no_writes() -> None:
    async def scenario(shards: Shards) -> None:
        name = await shards.primary()
        client = await shards.connect(name)
        slow = engine_of(shards, name)
        slow.delay_s = 0.05
        await client.asks("MULTI", *(f"SET {{t}}{key} 1" for key in "abcd"))
        client.send("EXEC")
        await asyncio.sleep(0.07)
        shards.nodes[name].shard.demote()
        assert await client.reply(5) is CLOSED
        slow.delay_s = 0.0
        await asyncio.sleep(3)
        await assert_nodes_converge(shards)
        assert len(slow.keys) == 0

    Shards(1, options=SHORT).run(scenario)


def test_batches_received_before_a_rebuild_restarts_are_not_applied() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for i in range(5):
            assert await client.ask(f"SET {{t}}early{i} 1") == b"OK"
        await shards.settled()
        name = (await shards.replicas())[0]
        slow = engine_of(shards, name)
        slow.delay_s = 0.2
        for i in range(15):
            assert await client.ask(f"SET {{t}}k{i} 1") == b"OK"
        shards.nodes[name].shard.follower._restart_rebuild()
        slow.delay_s = 0.0
        await asyncio.sleep(3)
        await assert_nodes_converge(shards)
        assert len(slow.keys) == 20
        assert not shards.exits

    Shards(1, options=SHORT).run(scenario)


def test_transactions_on_a_replica_are_isolated_from_the_log() -> None:
    async def scenario(shards: Shards) -> None:
        writer = await shards.to_primary()
        await writer.asks("MULTI", "SET {t}a 0", "SET {t}b 0", "EXEC")
        await shards.settled()
        name = (await shards.replicas())[0]
        reader = await shards.connect(name, "READONLY")
        engine_of(shards, name).delay_s = 0.01
        engine_of(shards, name).peak_calls = 0

        async def write() -> None:
            for i in range(1, 60):
                await writer.asks("MULTI", f"SET {{t}}a {i}", f"SET {{t}}b {i}", "EXEC")
                await asyncio.sleep(0.02)

        writing = asyncio.ensure_future(write())
        seen = set()
        for _ in range(20):
            await reader.asks("MULTI", "GET {t}a", "GET {t}b")
            one, other = await reader.ask("EXEC")
            assert one == other
            seen.add(one)
        await writing
        assert len(seen) > 3
        assert engine_of(shards, name).peak_calls == 1

    Shards(1, nodes=3).run(scenario)


def test_expired_keys_are_deleted_without_concurrent_engine_calls() -> None:
    async def scenario(shards: Shards) -> None:
        name = await shards.primary()
        client = await shards.connect(name)
        for i in range(20):
            assert await client.ask(f"SET {{t}}k{i} 1 PX 300") == b"OK"
        slow = engine_of(shards, name)
        slow.delay_s, slow.peak_calls = 0.002, 0
        await asyncio.sleep(1)
        assert (len(slow.keys), slow.peak_calls) == (0, 1)
        assert shards.nodes[name].statistics.expired == 20

    Shards(1, nodes=3).run(scenario)


def test_engine_failure_terminates_the_node_and_causes_a_failover() -> None:
    async def scenario(shards: Shards) -> None:
        name = await shards.primary()
        client = await shards.connect(name)
        assert await client.ask("SET {t}a 1") == b"OK"
        engine_of(shards, name).error = OSError("the engine has gone")
        client.send("SET {t}a 2")
        assert await client.reply(5) is CLOSED
        assert shards.exits == [(name, 1)]
        assert any("engine: OSError: the engine has gone" in line for line in shards.lines)
        assert await (await shards.to_primary()).ask("GET {t}a") == b"1"

    Shards(1, options=SHORT).run(scenario)
