"""The log positions in INFO replication identify exactly the writes that survive a failover."""

import asyncio

import pytest

from targets.bugs import enable_bug
from targets.memorydb_py.bugs import BUGS
from tests.targets.memorydb_py.clusters import Cluster
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, NodeConnection, Shards

pytestmark = pytest.mark.system


async def replication_info(client: NodeConnection) -> dict[str, str]:
    lines = (await client.ask("INFO replication")).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


async def log_offset(client: NodeConnection) -> int:
    return int((await replication_info(client))["log_offset"])


def test_a_client_gets_the_positions_of_its_own_commands() -> None:
    async def scenario(shards: Shards) -> None:
        client, other = await shards.to_primary(), await shards.to_primary()
        await client.ask("INFO")
        expected = []
        for name, wrote, commands in (
            ("SET", True, ["SET a x", "INCR a"]),
            ("DEL", False, ["DEL missing"]),
            ("BLPOP", False, ["BLPOP missing 0.01"]),
            ("EXEC", True, ["MULTI", "SET a 1", "INCR a", "EXEC"]),
            ("EVAL", True, [("EVAL", "return redis.call('DEL', KEYS[1])", 1, "a")]),
        ):
            await client.asks(*commands)
            offset = await log_offset(client)
            expected.append(f"{name}={offset - wrote}-{offset}")
            await other.ask("INCR n")
        for each, entries in (client, expected), (client, []), (other, []):
            reply = await each.ask("INFO positions")
            assert reply.decode().split()[-1] == "client_positions:" + ",".join(entries)

    Shards(1, options=SHORT).run(scenario)


def test_offset_advances_only_with_writes() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        first = await replication_info(client)
        assert not {"log_parent_history", "log_fork_offset"} & {*first}
        assert "log_history" not in await replication_info(await shards.to_replica())
        offset = int(first["log_offset"])
        for write in (
            ["SET a 1"],
            ["MULTI", "INCR a", "INCR a", "EXEC"],
            [("EVAL", "return redis.call('DEL', KEYS[1])", 1, "a")],
        ):
            await client.asks(*write)
            before, offset = offset, await log_offset(client)
            assert offset > before
            await client.asks("GET a", "DEL missing")
            await asyncio.sleep(0.5)  # several lease renewals
            assert await log_offset(client) == offset
        # Writes that are committed in one batch still have their own offsets.
        replies = await client.asks(*["INCR a", "INFO replication"] * 5)
        assert len({info.partition(b"log_offset:")[2].split()[0] for info in replies[1::2]}) == 5

    Shards(1, options=SHORT).run(scenario)


@pytest.mark.parametrize("acknowledges_early", [False, True])
def test_fork_offset_separates_surviving_from_lost_writes(
    acknowledges_early: bool, request: pytest.FixtureRequest
) -> None:
    if acknowledges_early:
        request.addfinalizer(enable_bug(BUGS["reply-before-commit"], lambda: None))

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        observer = await shards.connect(primary)
        parent = (await replication_info(observer))["log_history"]
        writers = [await shards.connect(primary) for _ in range(9)]
        offsets = []
        for i, writer in enumerate(writers):
            if i == 3:  # the next writes commit, but the primary does not learn of it
                shards.hold(primary)
            elif i == 6:
                shards.cut_from_log(primary)
            reply = await writer.ask(f"SET k{i} 1", within=0.015)
            if acknowledges_early or i >= 3:
                assert (reply == b"OK") == acknowledges_early
            offsets.append(await log_offset(observer))
        shards.kill(primary)
        client = await shards.to_primary()
        info = await replication_info(client)
        assert info["log_parent_history"] == parent != info["log_history"]
        survived = [await client.ask(f"EXISTS k{i}") == 1 for i in range(9)]
        assert survived == [offset <= int(info["log_fork_offset"]) for offset in offsets]
        assert survived[:4] == [True] * 4
        assert survived[6:] == [False] * 3

    shards = Shards(2, options=SHORT)
    shards.context["checks_replies"] = not acknowledges_early  # the check would catch the bug
    shards.run(scenario)


@pytest.mark.parametrize("from_snapshot", [False, True])
def test_ancestry_survives_a_restart_of_all_nodes(from_snapshot: bool) -> None:
    async def scenario(shards: Shards) -> None:
        if from_snapshot:
            shards.start_snapshotter(every=10)
        histories = set()
        for _ in range(3):
            client = await shards.to_primary()
            await client.asks(*["INCR a"] * 30)
            await asyncio.sleep(2)
            before = await replication_info(client)
            shards.restart_nodes()
            after = await replication_info(await shards.connect(await shards.primary(within=60)))
            assert after["log_parent_history"] == before["log_history"]
            assert int(before["log_offset"]) <= int(after["log_fork_offset"])
            assert int(after["log_fork_offset"]) < int(after["log_offset"])
            histories.add(after["log_history"])
        assert len(histories) == 3
        assert bool(shards.roles("replica, begins with")) == from_snapshot

    Shards(3, options=SHORT, objects=MemoryStore() if from_snapshot else None).run(scenario)


def test_shards_have_different_histories() -> None:
    async def scenario(cluster: Cluster) -> None:
        clients = [await cluster.connect(await cluster.primary_of(s)) for s in ("s1", "s2")]
        assert len({(await replication_info(client))["log_history"] for client in clients}) == 2

    Cluster(4).run(scenario)
