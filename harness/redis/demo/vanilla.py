"""The lost read on a real redis-server.

A writes and waits for a replica. B reads A's value while A is still waiting. The primary is killed,
a replica that never received the write is promoted, and the value that B read is lost.
"""

from __future__ import annotations

import asyncio

from harness.db import Failover
from harness.environments.protocol import CanKill, CanPartition
from harness.history.sentences import counted
from harness.redis.demo.script import Script
from harness.redis.demo.story import KEY, Client, Story
from harness.workloads.base import ScriptContext

WAIT_MS = 500
FOREVER = 0  # as the timeout of WAIT


class LostRead(Script):
    """B reads a value whose writer still waits for a replica; the value is lost in a failover."""

    name = "lost-read-on-redis"

    async def steps(self, stage: ScriptContext, story: Story) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanKill)
        assert isinstance(env, CanPartition)
        assert isinstance(target, Failover)
        a, b = await story.connect("A", "n1"), await story.connect("B", "n1")
        await _write(story, a, 1, 2, FOREVER, asyncio.Event())

        story.began("partition", kind="n1 to n2 and n3")
        await env.network.apply({"n2": frozenset({"n1"}), "n3": frozenset({"n1"})})
        story.announce("Partition", "the primary cannot reach its replicas")
        executed = asyncio.Event()
        writing = story.start(_write(story, a, 2, 1, WAIT_MS, executed))
        await executed.wait()
        story.waiting(a, "waits for a replica")
        seen = await story.get(b)
        if seen == 2:
            story.remark(b, "not replicated yet")
        await writing

        await env.kill("n1", drop_held=True)
        story.began("kill", node="n1")
        lost = sum(flow["dropped"] for flow in (await env.network.stats()).values())
        done = await target.promote("n2")
        await env.network.heal()
        await target.repoint(["n3"])
        story.began("failover", **done)
        story.announce("Failover", "the primary is killed, a replica takes over")
        b = await story.connect("B", "n2")
        if (seen, await story.get(b)) == (2, 1):
            story.remark(b, "the 2 is lost")
        story.ended("partition", effective=lost > 0, bytes_held_and_lost=lost)
        dead = await env.state("n1") == "dead"
        story.ended("kill", effective=dead, node="n1", restarted=False)
        story.ended("failover", effective=target.topology().is_primary("n2"))


async def _write(
    story: Story, client: Client, value: int, replicas: int, wait_ms: int, executed: asyncio.Event
) -> None:
    """Send SET, then WAIT. The write counts as acknowledged only if enough replicas have it.
    `executed` is set between the two commands."""
    op = story.invoke(client, "write", KEY, value)
    reply = await story.send(client, op, "SET", KEY, value)
    executed.set()
    if isinstance(reply, Exception):
        return
    reached = await story.send(client, op, "WAIT", replicas, wait_ms)
    if isinstance(reached, Exception):
        return
    # A bare number could be mistaken for a value of the key.
    story.remark(client, f"{counted(reached, 'replica')} confirmed")
    if reached >= replicas:
        story.complete(client, op, "ok")
    else:
        error = f"WAIT reached {reached} of {counted(replicas, 'replica')}"
        story.complete(client, op, "info", error=error)
