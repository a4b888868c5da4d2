"""Tests the cluster topology that nodes report, including stopped nodes and migrating slots."""

import asyncio
from typing import Any

import pytest

from harness.topology import SLOTS
from tests.targets.memorydb_py.clusters import Cluster, keys_in_slots
from tests.targets.memorydb_py.shards import TIMED_OUT

pytestmark = pytest.mark.system


async def nodes_in_cluster_slots(client: Any) -> set[bytes]:
    return {node[0] for entry in await client.ask("CLUSTER SLOTS") for node in entry[2:]}


def test_stopped_node_is_omitted_and_can_be_forgotten() -> None:
    async def scenario(cluster: Cluster) -> None:
        primary, other = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        (replica,) = (n for n in cluster.nodes_of("s1") if n != primary)
        clients = [await cluster.connect(n) for n in (primary, other)]
        ids = {n: await (await cluster.connect(n)).ask("CLUSTER MYID") for n in (replica, primary)}
        forget = f"CLUSTER FORGET {ids[replica].decode()}"
        for client in clients:
            assert replica.encode() in await nodes_in_cluster_slots(client)
            assert "stop it first" in str(await client.ask(forget))
        assert "forget myself" in str(
            await clients[0].ask(f"CLUSTER FORGET {ids[primary].decode()}")
        )
        cluster.world.kill(cluster.processes[replica])
        await asyncio.sleep(1)
        for client in clients:
            assert replica.encode() not in await nodes_in_cluster_slots(client)
            (line,) = (
                text
                for text in (await client.ask("CLUSTER NODES")).splitlines()
                if text.startswith(ids[replica])
            )
            assert b"slave,fail" in line
            assert line.endswith(b"disconnected")
            assert await client.ask(forget) == b"OK"
            assert ids[replica] not in await client.ask("CLUSTER NODES")
            assert "Unknown node" in str(await client.ask(forget))
        cluster.start_node(replica)
        while replica not in cluster.nodes:
            await asyncio.sleep(0.01)
        await cluster.settled()
        await asyncio.sleep(0.1)
        for client in clients:
            assert replica.encode() in await nodes_in_cluster_slots(client)

    Cluster(3).run(scenario)


def test_published_message_reaches_subscribers_on_all_shards_once() -> None:
    async def scenario(cluster: Cluster) -> None:
        listeners = [await cluster.connect(name) for name in cluster.names]
        for client in listeners:
            assert await client.ask("SUBSCRIBE news") == [b"subscribe", b"news", 1]
            assert await client.ask("PSUBSCRIBE n*") == [b"psubscribe", b"n*", 2]
        for shard in ("s1", "s2"):
            client = await cluster.connect(await cluster.primary_of(shard))
            assert isinstance(await client.ask(f"PUBLISH news {shard}"), int)
            for client in listeners:
                assert await client.reply() == [b"message", b"news", shard.encode()]
                assert await client.reply() == [b"pmessage", b"n*", b"news", shard.encode()]
        for client in listeners:
            assert await client.reply(0.5) is TIMED_OUT

    Cluster(4).run(scenario)


def test_slot_transfer_causes_no_redirect_loop() -> None:
    """Regression test: during a migration, nodes reported an inconsistent topology.

    They redirected clients to themselves, replied CLUSTERDOWN, or omitted slots from CLUSTER SLOTS.
    Node.js clients then gave up or sent writes twice.
    """

    async def scenario(cluster: Cluster) -> None:
        (key,) = keys_in_slots(0, 4000, 1)
        seen: list[Any] = []
        finished = False

        async def probe_node(name: str) -> None:
            """Query a node on a new connection, because the node may delay replies during a
            migration."""
            client = await cluster.connect(name)
            owned = sum(b - a + 1 for a, b, *_ in await client.ask("CLUSTER SLOTS"))
            seen.append((name, owned, str(await client.ask(f"GET {key}"))))
            client.close()

        async def probe_continuously() -> None:
            async with asyncio.TaskGroup() as asking:
                while not finished:
                    for name in primaries:
                        asking.create_task(probe_node(name))
                    await asyncio.sleep(0.001)

        primaries = [await cluster.primary_of(shard) for shard in ("s1", "s2", "s3")]
        asking = asyncio.create_task(probe_continuously())
        for target in ("s2", "s1") * 4:
            await cluster.move(0, 4000, target)
            await cluster.moved(0, 4000, target)
        finished = True
        await asking
        assert {owned for _, owned, _ in seen} == {SLOTS}
        assert {reply.split()[0] for _, _, reply in seen} == {"None", "MOVED"}
        assert not [s for s in seen if s[0] in s[2]]
        assert len(seen) > 1000

    Cluster(5, shards=3, nodes=3).run(scenario)
