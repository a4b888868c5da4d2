"""Slow background saves, so that the next fault hits a server while its child process is running.

Redis has a debugging setting that makes the child sleep after each key. The child keeps its own
copy of the setting, so the server's value is restored right after the fork. Healing cannot speed
up the child, so the faults record how long it may run.

Server options select the code path that `resync` tests: `repl-diskless-sync`,
`repl-diskless-load=swapdb`, and Valkey's `dual-channel-replication-enabled=yes`. A small backlog,
such as `repl-backlog-size=16kb`, makes ordinary partitions end in a full resynchronization too.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.history.events import LINGERS_MS
from harness.nemesis import victims
from harness.nemesis.availability import STARTS
from harness.nemesis.definition import (
    ANY_NODE,
    PRIMARY,
    CompletedFault,
    Definition,
    Parameter,
    integer,
    uniform,
)
from harness.nemesis.protocol import Arguments, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.redis.database import TakesCommands
from harness.redis.faults.admin_commands import ADMIN_COMMANDS, REPLICAS, send_admin_command
from harness.redis.info import key_counts, number_in, parse_info_fields

SAVE_DELAY_SETTING = "rdb-key-save-delay"
# The delay per key is capped, because keys may be added between counting them and the fork.
MAX_KEY_DELAY_US = 100_000
# How long to wait for a replica to reconnect. A replica retries once a second.
RESYNC_START_TIMEOUT_NS = 3 * 10**9
SystemWithCommands = System[Environment, TakesCommands]
DURATION_PARAMETER = Parameter(
    integer(0, 20_000),
    "the approximate duration of the background save or rewrite (random: 0.5 to 3 s)",
    uniform(500, 3000),
)


class Rewrite(Definition):
    """Make a node slowly rewrite its append-only file (BGREWRITEAOF) while other faults occur."""

    name = "rewrite"
    tags = frozenset({"momentary"})
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"processes"}), in_all=False, widens=True)
    requires = (STARTS, ADMIN_COMMANDS)
    parameters = {"victim": ANY_NODE, "ms": DURATION_PARAMETER}
    records = ("node", "ms")
    measures = ("node", LINGERS_MS)
    effective_if = "a rewrite began"
    sentence = "{node} rewrote its append-only file"

    async def inject(self, system: SystemWithCommands, arguments: Arguments) -> CompletedFault:
        node = victims.resolve(arguments["victim"], system)
        async with _slow_background_saves(system, node, arguments["ms"]) as delay:
            began = "started" in str(await send_admin_command(system, node, "BGREWRITEAOF"))
        measured = {"node": node, LINGERS_MS: delay.total_ms}
        return CompletedFault({"node": node, "ms": arguments["ms"]}, Effect(began, measured))


class Resync(Definition):
    """Force a primary's replicas into a slow full resynchronization while other faults occur. The
    servers' configuration determines whether it is disk-based, diskless or dual-channel."""

    name = "resync"
    tags = frozenset({"momentary"})
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False, widens=True)
    requires = (STARTS, ADMIN_COMMANDS, REPLICAS)
    parameters = {"victim": PRIMARY, "ms": DURATION_PARAMETER}
    records = ("node", "ms")
    measures = ("node", "full_syncs", LINGERS_MS)
    effective_if = "a full synchronization began"
    sentence = "the replicas of {node} were forced to resynchronize"

    async def inject(self, system: SystemWithCommands, arguments: Arguments) -> CompletedFault:
        node = victims.resolve(arguments["victim"], system)
        if not system.target.topology().is_primary(node):
            raise Skipped(f"{node} is not a primary")
        before, _ = await _full_sync_status(system, node)
        async with _slow_background_saves(system, node, arguments["ms"]) as delay:
            # With a new replication ID, the disconnected replicas cannot resynchronize partially.
            await send_admin_command(system, node, "DEBUG", "CHANGE-REPL-ID")
            await send_admin_command(system, node, "CLIENT", "KILL", "TYPE", "replica")
            deadline, count, forked = system.env.now() + RESYNC_START_TIMEOUT_NS, before, False
            while not (count > before and forked) and system.env.now() < deadline:
                await asyncio.sleep(0.02)
                # Recompute the delay per key, because clients keep adding keys.
                await delay.adjust()
                count, forked = await _full_sync_status(system, node)
        measured = {"node": node, "full_syncs": count - before, LINGERS_MS: delay.total_ms}
        return CompletedFault(
            {"node": node, "ms": arguments["ms"]}, Effect(count > before, measured)
        )


async def _full_sync_status(system: SystemWithCommands, node: str) -> tuple[int, bool]:
    """Return how many full syncs a node has started, and whether a background save is running."""
    info = parse_info_fields(await send_admin_command(system, node, "INFO"))
    return number_in(info, "sync_full") or 0, info.get("rdb_bgsave_in_progress") == "1"


@dataclass
class _SaveDelay:
    """A node's delay per key.

    Attributes:
        max_key_us: The longest delay so far. The child may have inherited any of the delays.
        max_keys: The highest number of keys so far.
    """

    system: SystemWithCommands
    node: str
    ms: int
    max_key_us: int = 0
    max_keys: int = 0

    @property
    def total_ms(self) -> int:
        """The longest time that the child sleeps."""
        return self.max_key_us * self.max_keys // 1000

    async def count_keys(self) -> int:
        """Return the number of keys in all databases, and update `max_keys`."""
        info = parse_info_fields(await send_admin_command(self.system, self.node, "INFO"))
        keys = sum(key_counts(info).values())
        in_child = number_in(info, "current_save_keys_total") or 0
        self.max_keys = max(self.max_keys, keys, in_child)
        return keys

    async def adjust(self) -> None:
        """Set the delay so that a background save takes about `ms`."""
        us = min(self.ms * 1000 // max(1, await self.count_keys()), MAX_KEY_DELAY_US)
        self.max_key_us = max(self.max_key_us, us)
        await send_admin_command(self.system, self.node, "CONFIG", "SET", SAVE_DELAY_SETTING, us)


@contextlib.asynccontextmanager
async def _slow_background_saves(
    system: SystemWithCommands, node: str, ms: int
) -> AsyncIterator[_SaveDelay]:
    """Make each background save that starts inside the block take about `ms`."""
    delay = _SaveDelay(system, node, ms)
    try:
        await delay.adjust()
        yield delay
        with contextlib.suppress(EnvironmentFailed, Skipped):  # the fault has already taken effect
            await delay.count_keys()
    finally:
        # A server that has exited has lost the setting anyway.
        with contextlib.suppress(EnvironmentFailed):
            await system.target.ask(node, "CONFIG", "SET", SAVE_DELAY_SETTING, 0)
