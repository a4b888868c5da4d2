"""A demoted primary keeps its data if, and only if, that data is a committed prefix of the log."""

import asyncio
import random
from unittest import mock

import pytest

from targets.memorydb_py import entries
from targets.memorydb_py.node.node import Node
from tests.support.exploration import seeds
from tests.targets.memorydb_py.clusters import Client, Cluster, keys_in_slots
from tests.targets.memorydb_py.shards import CLOSED, SHORT, Shards

pytestmark = pytest.mark.system

LIBRARY = "#!lua name=lib{0}\nredis.register_function('f{0}', function() return 1 end)"


def spy_on_rebuilds(node: Node) -> mock.Mock:
    spy = node.engine.clear = mock.Mock(wraps=node.engine.clear)
    return spy


async def wait_for_demotion(node: Node) -> None:
    async with asyncio.timeout(30):
        while node.shard.role != "replica":
            await asyncio.sleep(0.005)


async def assert_data_matches_the_log(shards: Shards) -> None:
    await shards.settled()
    expected = shards.nodes["n1"].engine.staging()
    for effects in await shards.effects():
        assert expected.apply(effects).reply is None
    for node in shards.nodes.values():
        assert node.engine.digest() == expected.digest()
        assert node.engine.scripts()[1:] == expected.scripts()[1:]


def random_writes(rng: random.Random) -> list:
    """Return commands whose result shows whether they were lost or applied twice."""
    n = rng.getrandbits(32)
    choices = [
        [f"RPUSH list {n}"],
        [f"SADD set a{n} b{n} c{n}", "SPOP set"],
        ["XADD stream * f v"],
        ["MULTI", "INCR {t}a", "APPEND {t}b x", "EXEC"],
        [("EVAL", "return redis.call('INCR', KEYS[1])", 1, "scripted")],
        [("FUNCTION", "LOAD", LIBRARY.format(n))],
    ]
    return ["INCR count", *(command for each in rng.sample(choices, 3) for command in each)]


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("nodes", [1, 2])
def test_data_is_kept_exactly_if_all_writes_commit(nodes: int, seed: int) -> None:
    rng = random.Random(seed)

    async def scenario(shards: Shards) -> None:
        rebuilds = {name: spy_on_rebuilds(node) for name, node in shards.nodes.items()}
        cases = [
            (stall, in_flight)
            for stall in (shards.hold, shards.cut_from_log)
            for in_flight in ("nothing", "writes", "expiry")
        ]
        for stall, in_flight in rng.sample(cases, len(cases)):
            name = await shards.primary()
            node, client = shards.nodes[name], await shards.connect(name)
            rebuilds[name].reset_mock()
            await asyncio.sleep(rng.random() * 0.1)
            await client.asks(*random_writes(rng))
            if in_flight == "expiry":
                await client.ask("SET brief 1 PX 100")
            stall(name)
            if in_flight == "writes":
                client.send(*random_writes(rng))
            await wait_for_demotion(node)
            last_write = node.shard.follower._last_kept_write
            if nodes > 1:
                await (await shards.to_primary()).asks(*random_writes(rng))
            shards.release()
            await shards.primary()
            await asyncio.sleep(0.1)  # a new primary repeats an expiry that was lost
            await assert_data_matches_the_log(shards)
            is_committed = any(batch.id == last_write for batch in await shards.log())
            assert rebuilds[name].called != is_committed
            if nodes == 1 or in_flight == "nothing":
                assert is_committed
            elif stall == shards.cut_from_log:
                assert not is_committed

    Shards(seed, nodes=nodes, options=SHORT).run(scenario)


def test_planned_failover_keeps_the_data() -> None:
    async def scenario(shards: Shards) -> None:
        node = shards.nodes[await shards.primary()]
        rebuilds = spy_on_rebuilds(node)
        assert await (await shards.to_primary()).ask("INCR count") == 1
        node.start_planned_failover((await shards.replicas())[0])
        assert await (await shards.to_primary()).ask("INCR count") == 2
        await assert_data_matches_the_log(shards)
        assert not rebuilds.called

    Shards(1, nodes=2, options=SHORT).run(scenario)


def test_watch_fails_after_a_demotion_that_keeps_the_data() -> None:
    async def scenario(shards: Shards) -> None:
        node, client = shards.nodes["n1"], await shards.connect("n1")
        rebuilds = spy_on_rebuilds(node)
        assert await client.ask("WATCH key") == b"OK"
        shards.hold("n1")
        await wait_for_demotion(node)
        shards.release()
        await shards.primary()
        await client.asks("MULTI", "SET key 1", "EXEC")
        assert await client.ask("GET key") is None
        assert not rebuilds.called

    Shards(6, nodes=1, options=SHORT).run(scenario)


def test_write_whose_append_fails_is_hidden_and_then_discarded() -> None:
    """No other node exists whose election would show that the write is lost."""

    async def scenario(shards: Shards) -> None:
        writer, reader = await shards.connect("n1"), await shards.connect("n1", "READONLY")
        assert await writer.ask("SET key kept") == b"OK"
        failure = asyncio.get_running_loop().create_future()
        failure.set_exception(OSError("the append was not sent"))
        with mock.patch.object(shards.nodes["n1"].shard.log, "append", return_value=failure):
            assert await writer.ask("SET key lost") is CLOSED
        async with asyncio.timeout(30):
            while str(reply := await reader.ask("GET key")).startswith("LOADING"):
                await asyncio.sleep(0.1)
        assert reply == b"kept"

    Shards(2, nodes=1).run(scenario)


@pytest.mark.parametrize("in_flight", [False, True])
def test_subscriber_is_disconnected_only_if_it_would_miss_a_message(in_flight: bool) -> None:
    async def scenario(shards: Shards) -> None:
        client, subscriber = await shards.connect("n1"), await shards.connect("n1")
        await subscriber.ask("SUBSCRIBE news")
        await client.ask("PUBLISH news before")
        assert await subscriber.reply() == [b"message", b"news", b"before"]
        shards.hold("n1")
        if in_flight:
            client.send("PUBLISH news during")
        await wait_for_demotion(shards.nodes["n1"])
        shards.release()
        await (await shards.to_primary()).ask("PUBLISH news after")
        expected = CLOSED if in_flight else [b"message", b"news", b"after"]
        assert await subscriber.reply() == expected

    Shards(3, nodes=1, options=SHORT).run(scenario)


def test_writes_of_an_unfinished_script_are_discarded() -> None:
    async def scenario(shards: Shards) -> None:
        node, client = shards.nodes["n1"], await shards.connect("n1")
        client.send(("EVAL", "redis.call('SET', KEYS[1], 1) while true do end", 1, "half"))
        while b"half" not in node.engine.keys:
            await asyncio.sleep(0.001)
        node.start_planned_failover("n1")
        assert await client.reply() is CLOSED
        assert await (await shards.to_primary()).ask("GET half") is None

    Shards(4, nodes=1, options=SHORT).run(scenario)


@pytest.mark.parametrize(
    ("name", "entry_type"), [("n1", entries.Commit), ("n2", entries.Own), ("n1", entries.Closed)]
)
def test_demotion_during_a_transfer_of_slots(name: str, entry_type: type) -> None:
    """An entry commits after its writer's demotion. Only a finished migration needs no rebuild."""

    async def scenario(cluster: Cluster) -> None:
        node, (key,) = cluster.nodes[name], keys_in_slots(0, 99, 1)
        append, rebuilds = node.shard.appends.append_migration_entry, spy_on_rebuilds(node)

        def append_and_stall(entry: entries.MigrationEntry) -> int:
            if isinstance(entry, entry_type):
                cluster.hold(name)
            return append(entry)

        assert await Client(cluster).ask(f"INCR {key}") == 1
        with mock.patch.object(node.shard.appends, "append_migration_entry", append_and_stall):
            await cluster.move(0, 99, "s2")
            await wait_for_demotion(node)
        cluster.release()
        await cluster.settled()
        assert await cluster.wait_for_agreed_owner(0, 99) == "s2"
        assert [cluster.nodes[n].shard.slots.owns(0) for n in cluster.names] == [False, True]
        assert await Client(cluster).ask(f"INCR {key}") == 2
        assert rebuilds.called == (entry_type is not entries.Closed)

    Cluster(5, nodes=2).run(scenario)
