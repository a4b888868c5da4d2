"""Slow background saves, so that the next fault hits a server while its child process is running.

Redis has a debugging setting that makes the child sleep after each key. The child keeps its own
copy of the setting, so the server's value is restored right after the fork. Healing cannot speed
up the child, so the faults record both how long it was observed and how long it may run.

The delay is the planned duration divided by the number of keys, so each key that a client adds
before the fork lengthens the save. Filler keys make that error small, and let an empty server save
slowly. They are deleted right after the fork, because the child has its own copy of them too.

Server options select the code path that `resync` tests: `repl-diskless-sync`,
`repl-diskless-load=swapdb`, and Valkey's `dual-channel-replication-enabled=yes`. A small backlog,
such as `repl-backlog-size=16kb`, makes ordinary partitions end in a full resynchronization too.
"""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from harness.environments.protocol import Environment, runs_models
from harness.errors import EnvironmentFailed
from harness.history.events import LINGERS_MS
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import ENDED_AFTER_MS, OBSERVED_MS
from harness.nemesis import victims
from harness.nemesis.availability import STARTS
from harness.nemesis.definition import (
    ANY_NODE,
    PRIMARY,
    Definition,
    Parameter,
    integer,
    uniform,
)
from harness.nemesis.protocol import Arguments, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.redis.database import TakesCommands
from harness.redis.faults.admin_commands import ADMIN_COMMANDS, REPLICAS, send_admin_command
from harness.redis.faults.filler_keys import FILLER_KEYS, filler_keys
from harness.redis.info import key_counts, number_in, parse_info_fields
from harness.wording.by_hand import FaultCommands

SAVE_DELAY_SETTING = "rdb-key-save-delay"
# The longest delay while a few keys come and go, as a burst of new keys would multiply it.
MAX_KEY_DELAY_US = 500_000
STABLE_NS = 200 * 10**6  # an unchanged number of keys counts as stable after this time
# Linux extends each sleep by its timer slack, and a busy machine by more (about 110 µs on 2 cores).
SLEEP_OVERHEAD_US, MAX_SLEEP_OVERHEAD_US = 50, 150
POLL_S, OBSERVE_INTERVAL_S = 0.01, 0.05  # before and after the fork
FILLER_REPLICATION_TIMEOUT_NS = 10**9
FILLER_STEM_BY_HAND = (
    "temporary{0}:"  # as long as in a simulated run, so that files have equal sizes
)
FILLER_TTL_MS = 3000  # in addition to the wait for replicas
# How long to wait for a replica to reconnect. A replica retries once a second.
RESYNC_START_TIMEOUT_NS = 3 * 10**9
MAX_SYNC_DELAY_S = 15  # a longer repl-diskless-sync-delay would exceed the injection's time limit
SystemWithCommands = System[Environment, TakesCommands]
DURATION_PARAMETER = Parameter(
    integer(0, 20_000),
    "the approximate duration of the background save or rewrite (random: 0.5 to 3 s)",
    uniform(500, 3000),
)
LASTS_LONG_ENOUGH = "lasted at least half of `ms` or until the next fault or its healing"
SAVE_MEASURES = (OBSERVED_MS, ENDED_AFTER_MS, LINGERS_MS, "too_few_keys", "ended_early")


class Rewrite(Definition):
    """Make a node slowly rewrite its append-only file (BGREWRITEAOF) while other faults occur."""

    name = "rewrite"
    tags = frozenset({"momentary", "only-delays"})
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"processes"}), in_all=False, widens=True)
    requires = (STARTS, ADMIN_COMMANDS)
    parameters = {"victim": ANY_NODE, "ms": DURATION_PARAMETER}
    records = ("node", "ms")
    measures = ("node", "only_scheduled", *SAVE_MEASURES)
    effective_if = f"a rewrite was observed, and {LASTS_LONG_ENOUGH}"
    sentence = "{node} rewrote its append-only file"
    by_hand = "Send BGREWRITEAOF to the node."

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "replaces the append-only file"

    @classmethod
    def commands_by_hand(cls, fault: FaultSpan) -> FaultCommands:
        """The deletion of the filler keys matters too, because it begins the new file."""
        node, delay = fault.details["node"], f"CONFIG SET {SAVE_DELAY_SETTING}"
        key_us = fault.details["ms"] * 1000 // FILLER_KEYS
        keys = f"{FILLER_STEM_BY_HAND}{{0..{FILLER_KEYS - 1}}}"
        return FaultCommands(
            [
                f"send {node} \"MSET $(printf '%s 1 ' {keys})\" >/dev/null",
                "# Those temporary keys and a delay for each key make the rewrite slow",
                f"send {node} '{delay} {key_us}' BGREWRITEAOF '{delay} 0'",
                f'send {node} "DEL $(echo {keys})" >/dev/null',
            ]
        )

    async def inject(self, system: SystemWithCommands, arguments: Arguments) -> _SlowSave:
        node = victims.resolve(arguments["victim"], system)
        # Redis runs one child at a time. It would only schedule the rewrite, and run it unobserved.
        status = await _query_status(system, node)
        if status.save or status.rewrite:
            raise Skipped(
                f"{node} was already saving, and a server runs one save at a time; choose another "
                "`victim`, or increase --interval"
            )
        async with _slow_background_saves(system, node, arguments["ms"]) as delay:
            child, reply = None, str(await send_admin_command(system, node, "BGREWRITEAOF"))
            if "started" in reply:
                with contextlib.suppress(EnvironmentFailed, Skipped):  # the rewrite has begun
                    child = (await delay.refresh()).rewrite
        return _SlowSave(delay, child, {"only_scheduled": True} if "scheduled" in reply else {})


class Resync(Definition):
    """Force a primary's replicas into a slow full resynchronization while other faults occur. The
    servers' configuration determines whether it is disk-based, diskless or dual-channel."""

    name = "resync"
    tags = frozenset({"momentary", "only-delays"})
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False, widens=True)
    requires = (STARTS, ADMIN_COMMANDS, REPLICAS)
    parameters = {"victim": PRIMARY, "ms": DURATION_PARAMETER}
    records = ("node", "ms")
    measures = ("node", "full_syncs", *SAVE_MEASURES)
    effective_if = f"the save for a full synchronization was observed, and {LASTS_LONG_ENOUGH}"
    sentence = "the replicas of {node} were forced to resynchronize"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "makes replicas discard their data"

    async def inject(self, system: SystemWithCommands, arguments: Arguments) -> _SlowSave:
        node = victims.resolve(arguments["victim"], system)
        if not system.target.topology().is_primary(node):
            raise Skipped(f"{node} is not a primary")
        timeout_ns = RESYNC_START_TIMEOUT_NS + await _sync_delay_s(system, node) * 10**9
        async with _slow_background_saves(system, node, arguments["ms"], timeout_ns) as delay:
            before = status = await delay.refresh()
            # The topology may be outdated, and a replica would keep a changed ID permanently.
            if status.is_replica:
                raise Skipped(f"{node} is not a primary")
            # With a new replication ID, the disconnected replicas cannot resynchronize partially.
            await send_admin_command(system, node, "DEBUG", "CHANGE-REPL-ID")
            await send_admin_command(system, node, "CLIENT", "KILL", "TYPE", "replica")
            deadline, child = system.env.now() + timeout_ns, None
            while system.env.now() < deadline:
                status = await delay.refresh()
                if status.full_syncs > before.full_syncs and status.has_forked_since(before):
                    child = status.save
                    break
                await delay.apply()  # clients keep adding keys
                await asyncio.sleep(POLL_S)
        return _SlowSave(delay, child, {"full_syncs": status.full_syncs - before.full_syncs})


async def _sync_delay_s(system: SystemWithCommands, node: str) -> int:
    """Return how long a primary may wait for further replicas before it forks."""
    with contextlib.suppress(Skipped, TypeError, ValueError):  # a server may lack the setting
        _, seconds = await send_admin_command(
            system, node, "CONFIG", "GET", "repl-diskless-sync-delay"
        )
        return min(int(seconds), MAX_SYNC_DELAY_S)
    return 0


class _Child(NamedTuple):
    """Identifies a child process by its server's run ID and the number of its fork."""

    run_id: str
    fork: int | None


class _Status(NamedTuple):
    """A node's reply to INFO.

    Attributes:
        keys: The number of keys in all databases.
        keys_in_child: The number of keys at the fork of the running child; 0 if unknown.
        forks: The number of forks so far; None before Redis 6.2.
        rewrite, save: The child that rewrites the append-only file, or saves a snapshot.
    """

    keys: int
    keys_in_child: int
    full_syncs: int
    forks: int | None
    rewrite: _Child | None
    save: _Child | None
    is_replica: bool

    def has_forked_since(self, earlier: _Status) -> bool:
        return self.save is not None if self.forks is None else self.forks != earlier.forks


async def _query_status(system: SystemWithCommands, node: str) -> _Status:
    info = parse_info_fields(await send_admin_command(system, node, "INFO"))
    child = _Child(info.get("run_id", ""), number_in(info, "total_forks"))
    return _Status(
        keys=sum(key_counts(info).values()),
        keys_in_child=number_in(info, "current_save_keys_total") or 0,
        full_syncs=number_in(info, "sync_full") or 0,
        forks=child.fork,
        rewrite=child if info.get("aof_rewrite_in_progress") == "1" else None,
        save=child if info.get("rdb_bgsave_in_progress") == "1" else None,
        is_replica=info.get("role") == "slave",
    )


@dataclass
class _SaveDelay:
    """A node's delay per key.

    Attributes:
        keys: The latest number of keys, which has been unchanged since the time `counted_at`.
        saved_keys: The number of keys in the latest child, or else `keys`.
        key_us: The time that the latest setting makes the child spend on each key.
        max_key_us: The longest such time so far. The child may have inherited any of the settings.
        max_keys: The highest number of keys so far.
    """

    system: SystemWithCommands
    node: str
    ms: int
    keys: int = 0
    counted_at: int = 0
    saved_keys: int = 0
    key_us: float = 0
    max_key_us: float = 0
    max_keys: int = 0

    @property
    def total_ms(self) -> int:
        """The longest time that the child sleeps."""
        return round(self.max_key_us * self.max_keys / 1000)

    @property
    def is_sufficient(self) -> bool:
        """Whether the save takes at least half of the planned time."""
        return 2 * self.key_us * self.saved_keys >= self.ms * 1000

    async def refresh(self) -> _Status:
        """Query the node, and update the numbers of keys."""
        status = await _query_status(self.system, self.node)
        if status.keys != self.keys:
            self.keys, self.counted_at = status.keys, self.system.env.now()
        self.saved_keys = status.keys_in_child or status.keys
        self.max_keys = max(self.max_keys, status.keys, status.keys_in_child)
        return status

    async def await_keys(self, minimum: int, timeout_ns: int) -> None:
        """Count the keys until there are at least `minimum`, or until a timeout."""
        deadline = self.system.env.now() + timeout_ns
        await self.refresh()
        while self.keys < minimum and self.system.env.now() < deadline:
            await asyncio.sleep(POLL_S)
            await self.refresh()

    async def apply(self) -> None:
        """Set the delay so that a background save of the counted keys takes about `ms`."""
        env = self.system.env
        us = self.ms * 1000 / max(1, self.keys)
        is_stable = self.keys > 0 and env.now() - self.counted_at >= STABLE_NS
        self.key_us = us if is_stable or self.keys >= FILLER_KEYS else min(us, MAX_KEY_DELAY_US)
        overheads_us = (SLEEP_OVERHEAD_US, MAX_SLEEP_OVERHEAD_US)
        least_us, most_us = (0, 0) if runs_models(env) else overheads_us
        setting = _delay_setting(self.key_us, least_us)
        longest_us = setting + most_us if setting >= 0 else (1 + most_us) / -setting
        self.max_key_us = max(self.max_key_us, longest_us)
        await send_admin_command(
            self.system, self.node, "CONFIG", "SET", SAVE_DELAY_SETTING, setting
        )


def _delay_setting(key_us: float, overhead_us: int) -> int:
    """Return the value of the setting with which a child spends `key_us` on each key."""
    if key_us == 0:
        return 0
    if key_us >= overhead_us + 1:
        return round(key_us - overhead_us)
    # With a value of -N, the child sleeps for 1 µs after one in N keys.
    return -max(1, int((overhead_us + 1) / key_us))


@contextlib.asynccontextmanager
async def _slow_background_saves(
    system: SystemWithCommands, node: str, ms: int, wait_ns: int = 0
) -> AsyncIterator[_SaveDelay]:
    """Make each background save that starts inside the block take about `ms`.

    Args:
        wait_ns: How long the block may wait for the fork.
    """
    delay = _SaveDelay(system, node, ms)
    async with contextlib.AsyncExitStack() as stack:
        if (await delay.refresh()).keys < FILLER_KEYS:
            fillers = filler_keys(system, node, FILLER_TTL_MS + wait_ns // 10**6)
            if await stack.enter_async_context(fillers):
                await delay.await_keys(FILLER_KEYS, FILLER_REPLICATION_TIMEOUT_NS)
            else:
                await delay.await_keys(math.ceil(ms * 1000 / MAX_KEY_DELAY_US), STABLE_NS)
        try:
            await delay.apply()
            yield delay
        finally:
            # A server that has exited has lost the setting anyway.
            with contextlib.suppress(EnvironmentFailed):
                await system.target.ask(node, "CONFIG", "SET", SAVE_DELAY_SETTING, 0)


class _SlowSave:
    """An injected fault that polls its server until the child has exited or the fault is healed."""

    def __init__(self, delay: _SaveDelay, child: _Child | None, measured: dict[str, Any]) -> None:
        """`child` is None if no child was running right after the expected fork."""
        self.did: dict[str, Any] = {"node": delay.node, "ms": delay.ms}
        self._delay, self._child, self._measured = delay, child, measured
        self._began, self._observed_ms = delay.system.env.now(), 0
        self._ended_ms: int | None = None
        self._injections, self._is_interrupted = delay.system.injections, False
        self._observer = asyncio.create_task(self._observe())

    async def _observe(self) -> None:
        system = self._delay.system
        while await self._may_be_running():  # noqa: ASYNC110 - the server sends no notification
            await asyncio.sleep(OBSERVE_INTERVAL_S)
        self._ended_ms = system.ms_since(self._began)
        self._is_interrupted = (
            system.injections > self._injections or self._delay.node in system.down
        )

    @property
    def _ended_early(self) -> bool:
        """Whether the child exited before half of the planned time, and before any other fault.

        A save that another fault cuts short has served its purpose.
        """
        if self._child is None or self._ended_ms is None or self._is_interrupted:
            return False
        return 2 * self._ended_ms < self._delay.ms

    async def _may_be_running(self) -> bool:
        system, node = self._delay.system, self._delay.node
        if self._child is None or node in system.down:
            return False
        sent_ms = system.ms_since(self._began)
        # Cancelling the query on healing would leave its connection open.
        status = await asyncio.shield(self._status_if_available())
        if status is None:  # the child of a paused or busy server is still there
            return True
        if self._child not in (status.rewrite, status.save):
            return False
        self._observed_ms = sent_ms
        return True

    async def _status_if_available(self) -> _Status | None:
        """Query the node. This must not raise, because healing may leave it without a caller."""
        try:
            return await _query_status(self._delay.system, self._delay.node)
        except EnvironmentFailed, Skipped:
            return None

    async def heal(self) -> Effect:
        # Waiting for the child would delay the healing of the other faults.
        self._observer.cancel()
        await asyncio.wait([self._observer])
        delay = self._delay
        measured = {"node": delay.node, **self._measured, OBSERVED_MS: self._observed_ms}
        if self._ended_ms is not None:
            measured[ENDED_AFTER_MS] = self._ended_ms
        measured[LINGERS_MS] = max(delay.total_ms, self._ended_ms or self._observed_ms)
        if not delay.is_sufficient:
            measured["too_few_keys"] = delay.saved_keys
        elif self._ended_early:
            measured["ended_early"] = True
        lasted = delay.is_sufficient and not self._ended_early
        return Effect(self._child is not None and lasted, measured)
