"""Reads at the primary and at a replica of the reference MemoryDB.

A replica is partitioned from the transaction log while A writes. B reads the new value at the
primary, and C reads the old value at the replica. After healing, the replica catches up. The key is
a list, because the checkers of replica reads compare prefixes of lists.
"""

from __future__ import annotations

import asyncio

from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import Converged, GrowingPrefixes, Staleness
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.verdict import Checker
from harness.environments.protocol import CanPartition
from harness.history.events import FinalBegan, Healed
from harness.models.list_append import ListAppend
from harness.redis.database import RedisDatabase
from harness.redis.demo.script import POLL_S, Script, held_bytes
from harness.redis.demo.story import Client, Story
from harness.redis.demo.transcript import STALE
from harness.workloads.base import ScriptContext

LIST = "L"


class StaleReplica(Script):
    """Reads at the primary are linearizable; reads at a replica are stale, and then converge."""

    name = "stale-replica-on-memorydb"

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(ListAppend()),
            "converged": Converged(self.options.nodes),
            "replica-prefixes": GrowingPrefixes(judged=True),
            "sessions": ModelsByNode(prefixes=True),
            "staleness": Staleness(),
        }

    async def steps(self, stage: ScriptContext, story: Story) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanPartition)
        assert isinstance(target, RedisDatabase)
        (primary,) = target.topology().primaries
        replicas = [node for node in env.nodes if node != primary]
        replica = replicas[-1]
        a, b = await story.connect("A", primary), await story.connect("B", primary)
        c = await story.connect("C", replica, any_role=True)

        await _append(story, a, 1)
        await _until_caught_up(target, replicas)
        await _read(story, b)
        await _read(story, c, "replica")

        azs = frozenset(target.features.azs)
        story.began("partition-log", kind=f"{replica} from the log")
        await env.network.apply({replica: azs} | {az: frozenset({replica}) for az in azs})
        story.announce("Partition", "a replica cannot reach the log")
        await _append(story, a, 2)
        if await _read(story, b) == [1, 2]:
            story.remark(b, "up to date")
        if await _read(story, c, "replica") == [1]:
            story.remark(c, STALE)
        # The log's message to the replica may not have reached the partition yet.
        while not await held_bytes(env):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

        await env.network.heal()
        story.ended("partition-log", effective=True)
        story.note(Healed())
        await _until_caught_up(target, replicas)
        story.announce("Healed", "the replica catches up with the log", is_fault=False)
        story.note(FinalBegan())
        latest = await _read(story, b)
        if await _read(story, c, "replica") == latest and latest:
            story.remark(c, "converged")
        for node in env.nodes:  # convergence is a property of all nodes
            if node != replica:
                d = await story.connect("D", node, any_role=True)
                await _read(story, d, "primary" if node == primary else "replica")


async def _append(story: Story, client: Client, value: int) -> None:
    op = story.invoke(client, "append", LIST, value)
    length = await story.send(client, op, "RPUSH", LIST, value)
    if not isinstance(length, Exception):
        story.complete(client, op, "ok", value=[LIST, [value, length]])


async def _read(story: Story, client: Client, role: str | None = None) -> list[int] | None:
    """Read the list; return None if the read failed. `role`: that of the client's node."""
    op = story.invoke(client, "read", LIST)
    reply = await story.send(client, op, "LRANGE", LIST, 0, -1)
    if isinstance(reply, Exception):
        return None
    values = [int(each) for each in reply]
    story.complete(client, op, "ok", value=[LIST, values], role=role)
    return values


async def _until_caught_up(target: RedisDatabase, replicas: list[str]) -> None:
    """Wait until each replica has been seen with all the entries of the primary."""
    behind = set(replicas)
    while behind:
        await asyncio.sleep(POLL_S)
        behind -= {node for node, lag in (await target.lag()).items() if lag == 0}
