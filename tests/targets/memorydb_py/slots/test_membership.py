"""Tests the cluster topology that nodes report, including stopped nodes and migrating slots."""

from __future__ import annotations

import asyncio
from typing import Any

from targets.memorydb_py.slots.ownership import SLOTS
from tests.targets.memorydb_py.clusters import Cluster, keys_in
from tests.targets.memorydb_py.shards import QUIET


async def nodes_in_slots(talk: Any) -> set[bytes]:
    return {node[0] for entry in await talk.ask("CLUSTER SLOTS") for node in entry[2:]}


def test_stopped_node_is_omitted_and_can_be_forgotten() -> None:
    async def scenario(cluster: Cluster) -> None:
        primary, other = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        (replica,) = (n for n in cluster.nodes_of("s1") if n != primary)
        talks = [await cluster.connect(n) for n in (primary, other)]
        ids = {n: await (await cluster.connect(n)).ask("CLUSTER MYID") for n in (replica, primary)}
        forget = f"CLUSTER FORGET {ids[replica].decode()}"
        for talk in talks:
            assert replica.encode() in await nodes_in_slots(talk)
            assert "stop it first" in str(await talk.ask(forget))
        assert "forget myself" in str(await talks[0].ask(f"CLUSTER FORGET {ids[primary].decode()}"))
        cluster.world.kill(cluster.processes[replica])
        await asyncio.sleep(1)
        for talk in talks:
            assert replica.encode() not in await nodes_in_slots(talk)
            (line,) = (text for text in (await talk.ask("CLUSTER NODES")).splitlines()
                       if text.startswith(ids[replica]))  # fmt: skip
            assert b"slave,fail" in line
            assert line.endswith(b"disconnected")
            assert await talk.ask(forget) == b"OK"
            assert ids[replica] not in await talk.ask("CLUSTER NODES")
            assert "Unknown node" in str(await talk.ask(forget))
        cluster.start_node(replica)
        while replica not in cluster.nodes:
            await asyncio.sleep(0.01)
        await cluster.settled()
        await asyncio.sleep(0.1)
        for talk in talks:
            assert replica.encode() in await nodes_in_slots(talk)

    Cluster(3).run(scenario)


def test_published_message_reaches_subscribers_on_all_shards_once() -> None:
    async def scenario(cluster: Cluster) -> None:
        listeners = [await cluster.connect(name) for name in cluster.names]
        for talk in listeners:
            assert await talk.ask("SUBSCRIBE news") == [b"subscribe", b"news", 1]
            assert await talk.ask("PSUBSCRIBE n*") == [b"psubscribe", b"n*", 2]
        for shard in ("s1", "s2"):
            talk = await cluster.connect(await cluster.primary_of(shard))
            assert isinstance(await talk.ask(f"PUBLISH news {shard}"), int)
            for talk in listeners:
                assert await talk.reply() == [b"message", b"news", shard.encode()]
                assert await talk.reply() == [b"pmessage", b"n*", b"news", shard.encode()]
        for talk in listeners:
            assert await talk.reply(0.5) is QUIET

    Cluster(4).run(scenario)


def test_slot_transfer_causes_no_redirect_loop() -> None:
    """Regression test: during a migration, nodes reported an inconsistent topology.

    They redirected clients to themselves, replied CLUSTERDOWN, or omitted slots from CLUSTER SLOTS.
    Node.js clients then gave up or sent writes twice.
    """

    async def scenario(cluster: Cluster) -> None:
        (key,) = keys_in(0, 4000, 1)
        seen: list[Any] = []
        over = False

        async def ask(name: str) -> None:
            """Query a node on a new connection, because the node may delay replies during a
            migration."""
            talk = await cluster.connect(name)
            owned = sum(b - a + 1 for a, b, *_ in await talk.ask("CLUSTER SLOTS"))
            seen.append((name, owned, str(await talk.ask(f"GET {key}"))))
            talk.close()

        async def ask_often() -> None:
            async with asyncio.TaskGroup() as asking:
                while not over:
                    for name in primaries:
                        asking.create_task(ask(name))
                    await asyncio.sleep(0.001)

        primaries = [await cluster.primary_of(shard) for shard in ("s1", "s2", "s3")]
        asking = asyncio.create_task(ask_often())
        for target in ("s2", "s1") * 4:
            await cluster.move(0, 4000, target)
            await cluster.moved(0, 4000, target)
        over = True
        await asking
        assert {owned for _, owned, _ in seen} == {SLOTS}
        assert {reply.split()[0] for _, _, reply in seen} == {"None", "MOVED"}
        assert not [s for s in seen if s[0] in s[2]]
        assert len(seen) > 1000

    Cluster(5, shards=3, nodes=3).run(scenario)
