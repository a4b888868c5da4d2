"""Slot migration between the shards of a cluster: key by key, or atomically.

Key-by-key migration follows the documentation of CLUSTER SETSLOT: the target imports, the source
migrates, keys are sent, and then the slot is assigned on the target first. With the source first,
the two would redirect clients to each other until the target learns of the change, and if it
crashes before that, the slot has no owner (redis 7116).

Before the first and the last step, each primary must see the other as serving: a slot that is
assigned to a partitioned primary, which is soon replaced, ends up without an owner.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import redis.exceptions as rx

from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.redis.client import Credentials
from targets.control import ControlPath, parse_info_fields
from targets.replicated.discovery import members

# Atomic migration is done by the servers. In Valkey 9.0 and later the source starts it (`CLUSTER
# MIGRATESLOTS`). In Redis 8.4 and later the target does (`CLUSTER MIGRATION IMPORT`), and retries
# until it is done or cancelled, so a failed import is still in progress. Replies are parsed
# according to Redis' documentation and its `cluster_asm.c`.

_FINAL_STATES = frozenset({"success", "failed", "canceled", "cancelled", "completed"})


class AtomicMoves:
    """Starts atomic slot migrations and lists those in progress."""

    def __init__(self, control: ControlPath) -> None:
        self._control = control
        # True for Redis, False for Valkey, None until the first migration.
        self._imports: bool | None = None

    async def begin(self, first: int, last: int, source: str, target: tuple[str, str]) -> None:
        """Start migrating slots to `target`, a (node, id) pair. Raises `EnvironmentFailed`."""
        node, id = target
        if self._imports is None:
            info = parse_info_fields(await self._control.ask(node, "INFO", "server"))
            self._imports = "valkey_version" not in info
        if self._imports:
            await self._control.ask(node, "CLUSTER", "MIGRATION", "IMPORT", first, last)
        else:
            slots = "SLOTSRANGE", first, last
            await self._control.ask(source, "CLUSTER", "MIGRATESLOTS", *slots, "NODE", id)

    async def under_way(self, node: str) -> list[str]:
        """Describe a primary's migrations in progress. Raises `EnvironmentFailed`."""
        if self._imports is None:
            return []
        how = ("MIGRATION", "STATUS", "ALL") if self._imports else ("GETSLOTMIGRATIONS",)
        jobs = await self._control.ask(node, "CLUSTER", *how)
        found = [dict(zip(job[::2], job[1::2], strict=True)) for job in jobs]
        return [f"{migration.get('slot_ranges') or migration.get('slots')} at {node}"
                for migration in found if not _has_ended(migration)]  # fmt: skip


def _has_ended(migration: Mapping[str, Any]) -> bool:
    will_retry = migration["state"] == "failed" and migration.get("operation") == "import"
    return migration["state"] in _FINAL_STATES and not will_retry


SLOTS_AT_ONCE, LANES, KEYS_AT_ONCE, MIGRATE_MS = 500, 10, 100, 2000
FIRST_BATCH_SLOTS = (
    50  # a small first batch, so that clients see a migration early on a slow machine
)
KINDS = ("classic", "atomic", "abandoned")
ALL_KEYS_COUNT = 1 << 30  # a key count that means all keys
TRY_S, HALF_WAY_S = 0.1, 0.5


class Moves:
    """Migrates slots by one of three methods.

    - classic: key by key, in batches of slots, retrying through faults until it is done.
    - atomic: the servers perform the migration, or roll it back.
    - abandoned: a classic migration that the operator gives up halfway.
    """

    def __init__(
        self,
        control: ControlPath,
        primary_of: Callable[[str], str],
        announced: Callable[[str], Address],
        credentials: Credentials,
        kind: str,
    ) -> None:
        """Create a migrator.

        Args:
            primary_of: Returns a shard's current primary, or raises `EnvironmentFailed`.
            announced: Returns the address at which other nodes reach a node.
            kind: The method: `classic`, `atomic` or `abandoned`.
        """
        self._control = control
        self._primary_of = primary_of
        self._announced = announced
        self._credentials = credentials
        self._atomic = AtomicMoves(control) if kind == "atomic" else None
        self._abandons = kind == "abandoned"
        self._classic: dict[str, asyncio.Task[None]] = {}  # keyed by a description of the migration
        self._refused: dict[str, None] = {}  # migrations whose last attempt a node refused

    async def begin(self, first: int, last: int, source: str, target: str) -> None:
        """Begin to move slots from one shard to another. Raises `EnvironmentFailed`."""
        if self._atomic is not None:
            own = self._primary_of(source)
            await self._atomic.begin(first, last, own, await self._node(target))
            return
        what = f"{first}-{last} from {source} to {target}"
        task = asyncio.get_running_loop().create_task(
            self._move(what, range(first, last + 1), source, target)
        )
        self._classic[what] = task
        task.add_done_callback(lambda _: self._classic.pop(what, None))

    async def _node(self, shard: str) -> tuple[str, str]:
        """Return the primary of a shard, and its id. Raises `EnvironmentFailed`."""
        node = self._primary_of(shard)
        return node, str(await self._control.ask(node, "CLUSTER", "MYID"))

    async def under_way(self, primaries: Sequence[str]) -> list[str]:
        """Describe the migrations in progress."""
        if self._atomic is None:
            return list(self._classic)
        found = []
        for primary in primaries:
            try:
                found += await self._atomic.under_way(primary)
            except EnvironmentFailed:
                found.append(f"possible migrations on {primary}, which is not responding")
        return found

    def unfinished(self) -> list[str]:
        """Describe the classic migrations in progress, except those that a node refuses."""
        return [what for what in self._classic if what not in self._refused]

    async def _move(self, what: str, slots: range, source: str, target: str) -> None:
        remaining = slots
        while remaining:
            batch_size = FIRST_BATCH_SLOTS if remaining == slots else SLOTS_AT_ONCE
            batch = remaining if self._abandons else remaining[:batch_size]
            remaining = remaining[len(batch) :]
            while True:
                # Look up the primaries on every attempt, because either shard may have failed over.
                try:
                    await self._move_some(batch, await self._node(source), await self._node(target))
                    self._refused.pop(what, None)
                    break
                except EnvironmentFailed as e:
                    self._refused.pop(what, None)
                    if e.__cause__ is None or isinstance(e.__cause__, rx.ResponseError):
                        self._refused[what] = None  # a refusal, not a timeout
                    await asyncio.sleep(TRY_S)

    async def _move_some(self, batch: range, from_: tuple[str, str], to: tuple[str, str]) -> None:
        """Migrate the slots that the source still owns, in the order documented for SETSLOT."""
        (source, source_id), (target, target_id) = from_, to
        own = await self._check_primaries_agree(from_, to)
        slots = [slot for slot in batch if any(first <= slot <= last for first, last in own)]
        await self._send_setslot(target, slots, "IMPORTING", source_id)
        await self._send_setslot(source, slots, "MIGRATING", target_id)
        if self._abandons:
            await asyncio.sleep(HALF_WAY_S)  # clients create new keys at the target meanwhile
            await self._send_setslot(target, slots, "STABLE")
            await self._send_setslot(source, slots, "STABLE")
            return
        commands = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]
        counts = await self._control.ask_all(source, *commands) if commands else []
        for slot, count in zip(slots, counts, strict=True):
            if count:
                await self._migrate(slot, source, target)
        await self._check_primaries_agree(from_, to)
        for node in (target, source):
            await self._send_setslot(node, slots, "NODE", target_id)

    async def _check_primaries_agree(self, *both: tuple[str, str]) -> Sequence[tuple[int, int]]:
        """Check that two primaries see each other as serving; return the first one's slots.

        Each primary is a (node, id) pair. Slots assigned to a partitioned primary that is then
        replaced would have no owner. Raises `EnvironmentFailed`.
        """
        slots = []
        for (node, id), (_, other) in (both, both[::-1]):
            known = {
                m.id: m for m in members(str(await self._control.ask(node, "CLUSTER", "NODES")))
            }
            if other not in known or not known[other].serves:
                raise EnvironmentFailed(
                    f"{node} does not see the other primary of the slot migration as available"
                )
            slots.append(known[id].slots)
        return slots[0]

    async def _send_setslot(self, node: str, slots: Sequence[int], *how: str) -> None:
        """Run CLUSTER SETSLOT for slots, over several connections.

        Valkey 8 and later replies to each command only after its replicas have acknowledged it.
        """
        commands = [("CLUSTER", "SETSLOT", slot, *how) for slot in slots]
        lanes = (commands[i::LANES] for i in range(min(LANES, len(commands))))
        await asyncio.gather(*(self._control.ask_all(node, *lane) for lane in lanes))

    async def assign(self, node: str, slots: Sequence[int], owner_id: str) -> None:
        """Mark slots as stable on a node and set their owner. Raises `EnvironmentFailed`."""
        for start in range(0, len(slots), SLOTS_AT_ONCE):
            batch = slots[start : start + SLOTS_AT_ONCE]
            await self._send_setslot(node, batch, "STABLE")
            await self._send_setslot(node, batch, "NODE", owner_id)

    async def move_stray_keys(self, slot: int, source: str, owner: tuple[str, str]) -> None:
        """Move a slot's stray keys from `source` to its `owner`, a (node, id) pair.

        Keys that the owner already has are deleted from the source. Raises `EnvironmentFailed`.
        """
        target, owner_id = owner
        ask = self._control.ask
        await self._send_setslot(
            source, [slot], "IMPORTING", owner_id
        )  # otherwise the node refuses MIGRATE for a slot that it does not own
        try:
            for key in await ask(source, "CLUSTER", "GETKEYSINSLOT", slot, ALL_KEYS_COUNT):
                try:
                    await self._send(source, target, [key])
                except EnvironmentFailed as e:
                    if "BUSYKEY" not in str(e):
                        raise
                    await self._control.ask_all(source, ("ASKING",), ("DEL", key))
        finally:
            await self._send_setslot(source, [slot], "STABLE")

    async def _migrate(self, slot: int, source: str, target: str) -> None:
        """Migrate the keys of a slot, replacing any copies left by an interrupted attempt."""
        while keys := await self._control.ask(
            source, "CLUSTER", "GETKEYSINSLOT", slot, KEYS_AT_ONCE
        ):
            await self._send(source, target, keys, "REPLACE")

    async def _send(self, source: str, target: str, keys: Sequence[str], *how: str) -> None:
        host, port = self._announced(target)
        password = self._credentials.password
        login = ("AUTH", password) if password else ()
        command = "MIGRATE", host, port, "", 0, MIGRATE_MS, *how, *login, "KEYS", *keys
        await self._control.ask(source, *command, timeout_s=2 * MIGRATE_MS / 1000)

    async def close(self) -> None:
        tasks = list(self._classic.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
