"""The steps of the lost read on the reference MemoryDB, where the read blocks instead.

The primary is partitioned from the transaction log, so A's write cannot commit, and the primary
holds the replies to both A's write and B's read. A replica takes over, the old primary disconnects
both clients, and B never sees the value.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import Any

import redis.exceptions as rx

from harness.environments.protocol import CanPartition
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.database import RedisDatabase
from harness.redis.demo.script import POLL_S, Script, held_bytes
from harness.redis.demo.story import KEY, Client, Story
from harness.workloads.base import ScriptContext


class NoLostRead(Script):
    """B's read of an uncommitted value blocks, until a failover disconnects B."""

    name = "lost-read-on-memorydb"

    async def steps(self, stage: ScriptContext, story: Story) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanPartition)
        assert isinstance(target, RedisDatabase)
        (primary,) = target.topology().primaries
        a, b = await story.connect("A", primary), await story.connect("B", primary)
        observer = (await story.connect("C", primary, any_role=True)).connection
        if await _write(story, a, 1):
            story.remark(a, "committed to the log")

        azs = frozenset(target.features.azs)
        story.began("partition-log", kind=f"{primary} from the log")
        await env.network.apply({primary: azs} | {az: frozenset({primary}) for az in azs})
        story.announce("Partition", "the primary cannot reach the log")
        writing = story.start(_write(story, a, 2))
        await _until_held(observer, 1, writing)
        story.waiting(a, "waits for the log")
        reading = story.start(story.get(b))
        await _until_held(observer, 2, reading)
        story.waiting(b, "waits for A's write")

        new = await _successor(target, [node for node in env.nodes if node != primary])
        story.announce("Failover", "a replica takes over, the partition heals")
        await env.network.heal()
        story.ended("partition-log", effective=await held_bytes(env) > 0)
        await asyncio.gather(writing, reading)
        await story.get(await story.connect("B", new))


async def _write(story: Story, client: Client, value: int) -> bool:
    """Send SET; return whether it was acknowledged."""
    op = story.invoke(client, "write", KEY, value)
    if isinstance(await story.send(client, op, "SET", KEY, value), Exception):
        return False
    story.complete(client, op, "ok")
    return True


async def _until_held(observer: RedisConnection, replies: int, task: asyncio.Task[Any]) -> None:
    """Wait until the primary holds that many replies, or `task` has received its reply. Unlike a
    pause, this fixes the order of the commands on a busy machine too."""
    while not task.done():
        held = re.search(r"parked_replies:(\d+)", await observer.call("INFO", "clients"))
        if held and int(held[1]) >= replies:
            return
        await asyncio.sleep(POLL_S)


async def _successor(target: RedisDatabase, replicas: list[str]) -> str:
    """Wait until one of the replicas is the primary, and return it."""
    while True:
        for node in replicas:
            connection = target.open_to(node, "c3")
            with contextlib.suppress(ConnectFailed, rx.RedisError, OSError):
                try:
                    await connection.open()
                    if (await connection.call("ROLE"))[0] == "master":
                        return node
                finally:
                    await connection.close()
        await asyncio.sleep(2 * POLL_S)
