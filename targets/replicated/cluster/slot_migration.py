"""Slot migration between the shards of a cluster: key by key, or atomically.

Key-by-key migration follows the documentation of CLUSTER SETSLOT: the target imports, the source
migrates, keys are sent, and then the slot is assigned on the target first. With the source first,
the two would redirect clients to each other until the target learns of the change, and if it
crashes before that, the slot has no owner (redis 7116).

Before the first and the last step, each primary must see the other as serving: a slot that is
assigned to a partitioned primary, which is soon replaced, ends up without an owner.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import redis.exceptions as rx

from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.redis.client import Credentials
from harness.redis.client.replies import pairs_to_dict
from harness.redis.cluster_nodes import parse_cluster_nodes
from harness.redis.info import parse_info_fields
from targets.control import ControlPath

# Atomic migration is done by the servers. In Valkey 9.0 and later the source starts it (`CLUSTER
# MIGRATESLOTS`). In Redis 8.4 and later the target does (`CLUSTER MIGRATION IMPORT`), and retries
# until it is done or cancelled, so a failed import is still in progress. Replies are parsed
# according to Redis' documentation and its `cluster_asm.c`.

_FINAL_STATES = frozenset({"success", "failed", "canceled", "cancelled", "completed"})


class AtomicSlotMigrator:
    """Starts atomic slot migrations and lists those in progress."""

    def __init__(self, control: ControlPath) -> None:
        self._control = control
        # True for Redis, False for Valkey, None until the first migration.
        self._started_by_target: bool | None = None

    async def start_migration(
        self, first: int, last: int, source: str, target: tuple[str, str]
    ) -> None:
        """Start migrating slots to `target`, a (node, id) pair. Raises `EnvironmentFailed`."""
        node, id = target
        if self._started_by_target is None:
            info = parse_info_fields(await self._control.ask(node, "INFO", "server"))
            self._started_by_target = "valkey_version" not in info
        if self._started_by_target:
            await self._control.ask(node, "CLUSTER", "MIGRATION", "IMPORT", first, last)
        else:
            slots = "SLOTSRANGE", first, last
            await self._control.ask(source, "CLUSTER", "MIGRATESLOTS", *slots, "NODE", id)

    async def describe_in_progress(self, node: str) -> list[str]:
        """Describe a primary's migrations in progress. Raises `EnvironmentFailed`."""
        if self._started_by_target is None:
            return []
        subcommand = (
            ("MIGRATION", "STATUS", "ALL") if self._started_by_target else ("GETSLOTMIGRATIONS",)
        )
        jobs = await self._control.ask(node, "CLUSTER", *subcommand)
        migrations = [pairs_to_dict(job) for job in jobs]
        return [
            f"{migration.get('slot_ranges') or migration.get('slots')} at {node}"
            for migration in migrations
            if not _has_ended(migration)
        ]


def _has_ended(migration: Mapping[str, Any]) -> bool:
    will_retry = migration["state"] == "failed" and migration.get("operation") == "import"
    return migration["state"] in _FINAL_STATES and not will_retry


SLOTS_PER_BATCH, SETSLOT_CONNECTIONS, KEYS_PER_MIGRATE, MIGRATE_TIMEOUT_MS = 500, 10, 100, 2000
# The first batch is small, so that clients see a migration early on a slow machine.
FIRST_BATCH_SLOTS = 50
MIGRATION_METHODS = ("classic", "atomic", "abandoned")
ALL_KEYS_COUNT = 1 << 30  # a key count that means all keys
RETRY_DELAY_S, ABANDON_AFTER_S, SINGLE_SLOT_PAUSE_S = 0.1, 0.5, 0.05


class SlotMigrator:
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
        self._announced_address = announced
        self._credentials = credentials
        self._atomic = AtomicSlotMigrator(control) if kind == "atomic" else None
        self._abandons = kind == "abandoned"
        # Each key is a description of the migration.
        self._classic_tasks: dict[str, asyncio.Task[None]] = {}
        self._refused: dict[str, None] = {}  # migrations whose last attempt a node refused

    async def start_migration(self, first: int, last: int, source: str, target: str) -> None:
        """Begin to move slots from one shard to another. Raises `EnvironmentFailed`."""
        if self._atomic is not None:
            source_primary = self._primary_of(source)
            await self._atomic.start_migration(
                first, last, source_primary, await self._primary_and_id(target)
            )
            return
        description = f"{first}-{last} from {source} to {target}"
        task = asyncio.get_running_loop().create_task(
            self._run_classic_migration(description, range(first, last + 1), source, target)
        )
        self._classic_tasks[description] = task
        task.add_done_callback(lambda _: self._classic_tasks.pop(description, None))

    async def _primary_and_id(self, shard: str) -> tuple[str, str]:
        """Return the primary of a shard, and its id. Raises `EnvironmentFailed`."""
        node = self._primary_of(shard)
        return node, str(await self._control.ask(node, "CLUSTER", "MYID"))

    async def describe_in_progress(self, primaries: Sequence[str]) -> list[str]:
        """Describe the migrations in progress."""
        if self._atomic is None:
            return list(self._classic_tasks)
        descriptions = []
        for primary in primaries:
            try:
                descriptions += await self._atomic.describe_in_progress(primary)
            except EnvironmentFailed:
                descriptions.append(f"possible migrations on {primary}, which is not responding")
        return descriptions

    def describe_unfinished(self) -> list[str]:
        """Describe the key-by-key migrations in progress, except those that a node refuses."""
        return [
            description for description in self._classic_tasks if description not in self._refused
        ]

    async def _run_classic_migration(
        self, description: str, slots: range, source: str, target: str
    ) -> None:
        remaining = slots
        while remaining:
            batch_size = FIRST_BATCH_SLOTS if remaining == slots else SLOTS_PER_BATCH
            batch = remaining if self._abandons else remaining[:batch_size]
            remaining = remaining[len(batch) :]
            while True:
                # Look up the primaries on every attempt, because either shard may have failed over.
                try:
                    await self._migrate_slot_batch(
                        batch,
                        await self._primary_and_id(source),
                        await self._primary_and_id(target),
                    )
                    self._refused.pop(description, None)
                    break
                except EnvironmentFailed as e:
                    self._refused.pop(description, None)
                    if e.__cause__ is None or isinstance(e.__cause__, rx.ResponseError):
                        self._refused[description] = None  # a refusal, not a timeout
                    await asyncio.sleep(RETRY_DELAY_S)

    async def _migrate_slot_batch(
        self, batch: range, from_: tuple[str, str], to: tuple[str, str]
    ) -> None:
        """Migrate the slots that the source still owns, in the order documented for SETSLOT."""
        (source, source_id), (target, target_id) = from_, to
        owned_ranges = await self._check_primaries_agree(from_, to)
        slots = [
            slot for slot in batch if any(first <= slot <= last for first, last in owned_ranges)
        ]
        await self._send_setslot(target, slots, "IMPORTING", source_id)
        await self._send_setslot(source, slots, "MIGRATING", target_id)
        if self._abandons:
            await asyncio.sleep(ABANDON_AFTER_S)  # clients create new keys at the target meanwhile
            await self._send_setslot(target, slots, "STABLE")
            await self._send_setslot(source, slots, "STABLE")
            return
        # A single slot would migrate before any client gets ASK or TRYAGAIN.
        pause_s = SINGLE_SLOT_PAUSE_S if len(batch) == 1 else 0
        await asyncio.sleep(pause_s)
        commands = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]
        counts = await self._control.ask_all(source, *commands) if commands else []
        for slot, count in zip(slots, counts, strict=True):
            if count:
                await self._migrate_keys_of_slot(slot, source, target)
        await asyncio.sleep(pause_s)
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
                m.id: m
                for m in parse_cluster_nodes(str(await self._control.ask(node, "CLUSTER", "NODES")))
            }
            if other not in known or not known[other].is_reachable_primary:
                raise EnvironmentFailed(
                    f"{node} does not see the other primary of the slot migration as available"
                )
            slots.append(known[id].slots)
        return slots[0]

    async def _send_setslot(self, node: str, slots: Sequence[int], *options: str) -> None:
        """Run CLUSTER SETSLOT for slots, over several connections.

        Valkey 8 and later replies to each command only after its replicas have acknowledged it.
        """
        commands = [("CLUSTER", "SETSLOT", slot, *options) for slot in slots]
        lanes = (
            commands[i::SETSLOT_CONNECTIONS] for i in range(min(SETSLOT_CONNECTIONS, len(commands)))
        )
        await asyncio.gather(*(self._control.ask_all(node, *lane) for lane in lanes))

    async def assign_slots(self, node: str, slots: Sequence[int], owner_id: str) -> None:
        """Mark slots as stable on a node and set their owner. Raises `EnvironmentFailed`."""
        for start in range(0, len(slots), SLOTS_PER_BATCH):
            batch = slots[start : start + SLOTS_PER_BATCH]
            await self._send_setslot(node, batch, "STABLE")
            await self._send_setslot(node, batch, "NODE", owner_id)

    async def move_stray_keys(self, slot: int, source: str, owner: tuple[str, str]) -> None:
        """Move a slot's keys from `source`, which does not own the slot, to `owner`.

        `owner` is a (node, id) pair.

        Keys that the owner already has are deleted from the source. Raises `EnvironmentFailed`.
        """
        target, owner_id = owner
        ask = self._control.ask
        # Without IMPORTING, the node refuses MIGRATE for a slot that it does not own.
        await self._send_setslot(source, [slot], "IMPORTING", owner_id)
        try:
            for key in await ask(source, "CLUSTER", "GETKEYSINSLOT", slot, ALL_KEYS_COUNT):
                try:
                    await self._send_migrate(source, target, [key])
                except EnvironmentFailed as e:
                    if "BUSYKEY" not in str(e):
                        raise
                    await self._control.ask_all(source, ("ASKING",), ("DEL", key))
        finally:
            await self._send_setslot(source, [slot], "STABLE")

    async def _migrate_keys_of_slot(self, slot: int, source: str, target: str) -> None:
        """Migrate the keys of a slot, replacing any copies left by an interrupted attempt."""
        while keys := await self._control.ask(
            source, "CLUSTER", "GETKEYSINSLOT", slot, KEYS_PER_MIGRATE
        ):
            await self._send_migrate(source, target, keys, "REPLACE")

    async def _send_migrate(
        self, source: str, target: str, keys: Sequence[str], *options: str
    ) -> None:
        host, port = self._announced_address(target)
        user, password = self._credentials.username, self._credentials.current_password
        login = (*(("AUTH2", user) if user else ("AUTH",)), password) if password else ()
        command = "MIGRATE", host, port, "", 0, MIGRATE_TIMEOUT_MS, *options, *login, "KEYS", *keys
        await self._control.ask(source, *command, timeout_s=2 * MIGRATE_TIMEOUT_MS / 1000)

    async def close(self) -> None:
        tasks = list(self._classic_tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
