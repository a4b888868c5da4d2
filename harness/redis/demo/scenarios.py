"""The scripts of the demo: a lost write, a blocked read, and a stale read at a replica."""

import asyncio
import contextlib
from typing import Any

import redis.exceptions as rx

from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import Converged, GrowingPrefixes
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.replication.staleness import Staleness
from harness.checkers.verdict import Checker
from harness.db import Failover
from harness.environments.protocol import CanKill, CanPartition
from harness.history.events import FinalBegan, Healed
from harness.history.operations import Pair
from harness.history.values.exchanges import Exchange
from harness.models.list_append import ListAppend
from harness.redis.bindings.write_variants import describe_set_and_wait
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.database import RedisDatabase
from harness.redis.demo.script import KEY, POLL_S, Client, Script, ScriptRecorder, held_bytes
from harness.redis.demo.transcript import STALE
from harness.redis.info import parse_info_fields
from harness.wording.sentences import format_count
from harness.workloads.base import ScriptContext

# The lost write on a real redis-server.
#
# A writes and waits for a replica. B reads A's value while A is still waiting. The primary is
# killed, a replica that never received the write is promoted, and the value that B read is lost.

WAIT_MS = 500
FOREVER = 0  # a WAIT timeout of 0 blocks indefinitely
ISOLATE_PRIMARY = {"n2": frozenset({"n1"}), "n3": frozenset({"n1"})}


class LostRead(Script):
    """Client B reads a value whose writer still waits for a replica; a failover then loses it."""

    name = "lost-read-on-redis"

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        return describe_set_and_wait(pair, key)

    async def steps(self, stage: ScriptContext, story: ScriptRecorder) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanKill)
        assert isinstance(env, CanPartition)
        assert isinstance(target, Failover)
        a, b = await story.connect("A", "n1"), await story.connect("B", "n1")
        await _write_and_wait(story, a, 1, 2, FOREVER, asyncio.Event())

        grudge = {node: sorted(sources) for node, sources in ISOLATE_PRIMARY.items()}
        story.began("partition", kind="n1 to n2 and n3", grudge=grudge)
        await env.network.apply(ISOLATE_PRIMARY)
        story.announce("Partition", "the primary cannot reach its replicas")
        executed = asyncio.Event()
        writing = story.start(_write_and_wait(story, a, 2, 1, WAIT_MS, executed))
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


async def _write_and_wait(
    recorder: ScriptRecorder,
    client: Client,
    value: int,
    replicas: int,
    wait_ms: int,
    executed: asyncio.Event,
) -> None:
    """Send SET, then WAIT. The write counts as acknowledged only if enough replicas have it.

    Args:
        executed: An event that is set between the two commands.
    """
    op = recorder.invoke(client, "write", KEY, value)
    reply = await recorder.send(client, op, "SET", KEY, value)
    executed.set()
    if isinstance(reply, Exception):
        return
    reached = await recorder.send(client, op, "WAIT", replicas, wait_ms)
    if isinstance(reached, Exception):
        return
    # A bare number could be mistaken for a value of the key.
    recorder.remark(client, f"{format_count(reached, 'replica')} confirmed")
    if reached >= replicas:
        recorder.complete(client, op, "ok")
    else:
        error = f"WAIT reached {reached} of {format_count(replicas, 'replica')}"
        recorder.complete(client, op, "info", error=error)


# The steps of the lost write on the reference MemoryDB, where the read blocks instead.
#
# The primary is partitioned from the transaction log, so A's write cannot commit, and the primary
# holds the replies to both A's write and B's read. A replica takes over, the old primary
# disconnects both clients, and B never sees the value.


class NoLostRead(Script):
    """Client B's read of an uncommitted value blocks, until a failover disconnects B."""

    name = "lost-read-on-memorydb"

    async def steps(self, stage: ScriptContext, story: ScriptRecorder) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanPartition)
        assert isinstance(target, RedisDatabase)
        (primary,) = target.topology().primaries
        a, b = await story.connect("A", primary), await story.connect("B", primary)
        observer = (await story.connect("C", primary, any_role=True)).connection
        if await _set_key(story, a, 1):
            story.remark(a, "committed to the log")

        azs = frozenset(target.features.azs)
        story.began("partition-log", kind=f"{primary} from the log")
        await env.network.apply({primary: azs} | {az: frozenset({primary}) for az in azs})
        story.announce("Partition", "the primary cannot reach the log")
        writing = story.start(_set_key(story, a, 2))
        await _wait_for_held_replies(observer, 1, writing)
        story.waiting(a, "waits for the log")
        reading = story.start(story.get(b))
        await _wait_for_held_replies(observer, 2, reading)
        story.waiting(b, "waits for A's write")

        new = await _wait_for_new_primary(target, [node for node in env.nodes if node != primary])
        story.announce("Failover", "a replica takes over, the partition heals")
        await env.network.heal()
        story.ended("partition-log", effective=await held_bytes(env) > 0)
        await asyncio.gather(writing, reading)
        await story.get(await story.connect("B", new))


async def _set_key(recorder: ScriptRecorder, client: Client, value: int) -> bool:
    """Send SET; return whether it was acknowledged."""
    op = recorder.invoke(client, "write", KEY, value)
    if isinstance(await recorder.send(client, op, "SET", KEY, value), Exception):
        return False
    recorder.complete(client, op, "ok")
    return True


async def _wait_for_held_replies(
    observer: RedisConnection, replies: int, task: asyncio.Task[Any]
) -> None:
    """Wait until the primary holds back `replies` replies, or `task` has received its reply.

    Unlike a fixed sleep, polling keeps the order of the commands on a busy machine too.
    """
    while not task.done():
        info = parse_info_fields(await observer.call("INFO", "clients"))
        if int(info.get("parked_replies", 0)) >= replies:
            return
        await asyncio.sleep(POLL_S)


async def _wait_for_new_primary(target: RedisDatabase, replicas: list[str]) -> str:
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


# Reads at the primary and at a replica of the reference MemoryDB.
#
# A replica is partitioned from the transaction log while A writes. B reads the new value at the
# primary, and C reads the old value at the replica. After healing, the replica catches up. The key
# is a list, because the checkers of replica reads compare prefixes of lists.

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

    async def steps(self, stage: ScriptContext, story: ScriptRecorder) -> None:
        env, target = stage.env, stage.target
        assert isinstance(env, CanPartition)
        assert isinstance(target, RedisDatabase)
        (primary,) = target.topology().primaries
        replicas = [node for node in env.nodes if node != primary]
        replica = replicas[-1]
        a, b = await story.connect("A", primary), await story.connect("B", primary)
        c = await story.connect("C", replica, any_role=True)

        await _append_to_list(story, a, 1)
        await _wait_until_caught_up(target, replicas)
        await _read_list(story, b)
        await _read_list(story, c, "replica")

        azs = frozenset(target.features.azs)
        story.began("partition-log", kind=f"{replica} from the log")
        await env.network.apply({replica: azs} | {az: frozenset({replica}) for az in azs})
        story.announce("Partition", "a replica cannot reach the log")
        await _append_to_list(story, a, 2)
        if await _read_list(story, b) == [1, 2]:
            story.remark(b, "up to date")
        if await _read_list(story, c, "replica") == [1]:
            story.remark(c, STALE)
        # Wait until the partition has held back a message from the transaction log to the replica.
        while not await held_bytes(env):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

        await env.network.heal()
        story.ended("partition-log", effective=True)
        story.record_event(Healed())
        await _wait_until_caught_up(target, replicas)
        story.announce("Healed", "the replica catches up with the log", is_fault=False)
        story.record_event(FinalBegan())
        latest = await _read_list(story, b)
        if await _read_list(story, c, "replica") == latest and latest:
            story.remark(c, "converged")
        for node in env.nodes:  # convergence is a property of all nodes
            if node != replica:
                d = await story.connect("D", node, any_role=True)
                await _read_list(story, d, "primary" if node == primary else "replica")


async def _append_to_list(recorder: ScriptRecorder, client: Client, value: int) -> None:
    op = recorder.invoke(client, "append", LIST, value)
    length = await recorder.send(client, op, "RPUSH", LIST, value)
    if not isinstance(length, Exception):
        recorder.complete(client, op, "ok", value=[LIST, [value, length]])


async def _read_list(
    recorder: ScriptRecorder, client: Client, role: str | None = None
) -> list[int] | None:
    """Read the list; return None if the read failed.

    Args:
        role: The role of the client's node, to record with the operation.
    """
    op = recorder.invoke(client, "read", LIST)
    reply = await recorder.send(client, op, "LRANGE", LIST, 0, -1)
    if isinstance(reply, Exception):
        return None
    values = [int(each) for each in reply]
    recorder.complete(client, op, "ok", value=[LIST, values], role=role)
    return values


async def _wait_until_caught_up(target: RedisDatabase, replicas: list[str]) -> None:
    """Wait until each replica has been seen with all the entries of the primary."""
    behind = set(replicas)
    while behind:
        await asyncio.sleep(POLL_S)
        behind -= {node for node, lag in (await target.lag()).items() if lag == 0}
