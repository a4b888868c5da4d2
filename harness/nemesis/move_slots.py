"""Slot migration: hash slots move between shards, with their keys.

One migration is soon over, so clients and other faults would rarely overlap it. The slots therefore
move back and forth until the fault is healed. Only a change of owner counts as an effect; a
migration that the shards roll back is counted separately.

Few of the 16384 slots have keys. So the random range is moved to include some that do, and if
possible it begins and ends with such a slot, to expose off-by-one errors. Workloads soon
leave a single slot, so with `count=1` each migration takes the slot of a recent key instead.

That is also the default for a simulated target that migrates slot by slot. There, the commands for
thousands of empty slots would cost several times as much as the rest of the run.
"""

import asyncio
import contextlib
import copy
import random
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Annotated, Any, NamedTuple

from msgspec import Meta

from harness.db import MovesSlots
from harness.environments.protocol import Environment, runs_models
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import target_has, target_is
from harness.nemesis.definition import Definition, Parameter, integer, uniform
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.points import sometimes
from harness.topology import SLOTS, slot_of

POLL_S = 0.05
RECENT_KEYS = 100  # the number of newest keys whose slots clients may still be using
# how long healing waits for a first migration to finish
FINISH_TIMEOUT_NS = 10**9
# How long to wait for the topology to show the result of a migration.
PROPAGATION_TIMEOUT_NS = 5 * 10**8


def _choose_destination(chance: DrawContext, system: System[Any, Any]) -> int:
    return chance.rng.randrange(max(1, len(system.target.topology().shards) - 1))


class MoveSlots(Definition):
    """Migrate hash slots back and forth between shards while clients use them. The target must have
    several shards (`--option shards=3`)."""

    name = "move-slots"
    traits = Traits(layer=Layer.ROLES, disturbs=frozenset({"roles"}), moves_slots=True)
    tags = frozenset({"hands-over", "reshards"})
    requires = (
        target_has(MovesSlots, "slot migration"),
        target_is(
            "at least 2 shards",
            lambda target: len(target.topology().shards) >= 2,
            "slot migration needs at least two shards; pass --option shards=2",
        ),
    )
    parameters = {
        "slot": Parameter(
            Annotated[int, Meta(ge=0, lt=SLOTS)],
            "the hash slot around which the migrated range is chosen",
            uniform(0, SLOTS - 1),
        ),
        "count": Parameter(
            integer(1, SLOTS),
            "the maximum number of slots to migrate, all from one shard (random: an eighth to "
            "two thirds of all slots; 1 for `move-slots` without arguments in a simulated cluster "
            "with `moves=classic`)",
            uniform(SLOTS // 8, 2 * SLOTS // 3),
        ),
        "to": Parameter(
            integer(0),
            "the index of the destination shard, starting at 0 and skipping the source shard",
            _choose_destination,
        ),
        "aimed": Parameter(
            bool,
            "whether to shift the slot range so that it contains keys, and to trim empty slots "
            "from its ends if more than half of the range remains (true in random plans); with "
            "`count=1`, `move-slots` takes the slot of a recent key for each migration",
            lambda chance, system: True,
            optional=True,
        ),
    }
    records = ("first", "last", "source", "target")
    measures = ("moves", "taken_back", "goes_on", "slots")
    effective_if = "at least one slot moved to another shard"
    sentence = "slots {first} to {last} began to migrate from {source} to {target}"
    by_hand = "Migrate the named slots, for example with CLUSTER SETSLOT and MIGRATE."
    _is_specified = False  # by a plan or by arguments, which refer to a range of slots

    def narrowed(self, given: Arguments) -> Definition:
        narrowed = copy.copy(self)
        narrowed._is_specified = True
        return narrowed

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        sampled = super().draw(chance, system)
        is_costly = system.env.simulated and system.target.features.migrates_slot_by_slot
        if is_costly and system.knows_keys and not self._is_specified:
            return {**sampled, "count": 1}
        return sampled

    async def inject(
        self, system: System[Environment, MovesSlots], arguments: Arguments
    ) -> RepeatingMigration:
        if arguments["count"] == 1 and arguments.get("aimed"):
            choose = partial(migration_of_recent_key, system, random.Random(arguments["slot"]))
            return RepeatingMigration(system, choose(), choose)
        return RepeatingMigration(system, resolve_migration(system, arguments))


def migration_of_recent_key(system: System[Any, MovesSlots], rng: random.Random) -> SlotMigration:
    """Return a migration of one slot, preferring the newest keys' slots. Raises `Skipped`."""
    slots = list(dict.fromkeys(map(slot_of, islice(reversed(system.keys), RECENT_KEYS)))) or [0]
    (slot,) = rng.choices(slots, [1 / age for age in range(1, len(slots) + 1)])
    return resolve_migration(system, {"slot": slot, "count": 1, "to": rng.randrange(SLOTS)})


def resolve_migration(
    system: System[Any, MovesSlots], arguments: Arguments, to: str | None = None
) -> SlotMigration:
    """Return the migration that a fault's arguments select in the current topology.

    Args:
        to: Overrides the destination shard.

    Raises:
        Skipped: The slots have no owner, or there is no other shard.
    """
    slot, half = arguments["slot"], arguments["count"] // 2
    # Skip shards that another fault has created: they must be empty when that fault is healed.
    shards = [s for s in system.target.topology().shards if s.name not in system.borrowed]
    slots = sorted({slot_of(key) for key in system.keys}) if arguments.get("aimed") else []
    used = [each for each in slots if any(shard.serves(each) for shard in shards)]
    nearest = min(used, key=lambda each: abs(each - slot), default=slot)
    if abs(nearest - slot) >= half or not any(s.serves(slot) and s.serves(nearest) for s in shards):
        slot = nearest
    owner = next((shard for shard in shards if shard.serves(slot)), None)
    if owner is None:
        raise Skipped(f"slot {slot} has no owner, or its shard is being removed")
    first, last = next((a, b) for a, b in owner.slots if a <= slot <= b)
    first = max(first, slot - half)
    last = min(last, first + arguments["count"] - 1)
    inside = [each for each in used if first <= each <= last]
    # Trim the range to slots with keys only if more than half of it remains, because a wide range
    # also covers keys that are written later.
    if inside and 2 * (inside[-1] - inside[0]) > last - first:
        first, last = inside[0], inside[-1]
    others = [shard.name for shard in shards if shard is not owner]
    if to is None and not others:
        raise Skipped("there is no other shard to migrate the slots to")
    return SlotMigration(first, last, owner.name, to or others[arguments["to"] % len(others)])


class SlotMigration(NamedTuple):
    """A migration of the slots `first` to `last` from one shard to another."""

    first: int
    last: int
    source: str
    target: str

    async def begin(self, system: System[Any, MovesSlots]) -> None:
        """Start the migration. Raises `Skipped`."""
        try:
            await system.target.move_slots(self.first, self.last, self.target)
        except EnvironmentFailed as e:
            raise Skipped(f"{self.source} did not start the slot migration: {e}") from e


class RepeatingMigration:
    """An active fault that migrates slots back and forth.

    `did`, the details that the history stores, describes the first migration. With `choose_next`,
    the slots do not move back, and that function selects each further migration.
    """

    def __init__(
        self,
        system: System[Environment, MovesSlots],
        first: SlotMigration,
        choose_next: Callable[[], SlotMigration] | None = None,
    ) -> None:
        self._choose_next = choose_next
        self.did = first._asdict()
        self._next = first
        self._system = system
        self._slots: set[int] = set()  # the first slot of each attempted migration
        self._moves = 0
        self._rolled_back = 0
        self._in_flight = False
        self._task = asyncio.get_running_loop().create_task(self._migrate_repeatedly())

    async def _migrate_repeatedly(self) -> None:
        while True:
            # A primary that does not reply also counts as a pending migration.
            if not await self._system.target.moves_under_way():
                await self._await_migration_result()
                # The migration is skipped if another fault is migrating these slots, or a primary
                # is down.
                with contextlib.suppress(Skipped):
                    if self._choose_next is not None and self._moves:
                        self._next = self._choose_next()
                    self._slots.add(self._next.first)
                    await self._next.begin(self._system)
                    self._in_flight = True
            await asyncio.sleep(POLL_S)  # let clients use the slots on their current shard

    async def _await_migration_result(self) -> None:
        """Wait until the topology shows the result of the last migration."""
        deadline = self._system.env.now() + PROPAGATION_TIMEOUT_NS
        self._update_if_migration_finished()
        while self._in_flight and self._system.env.now() < deadline:
            await asyncio.sleep(POLL_S)
            self._update_if_migration_finished()
        if self._in_flight:
            sometimes("slots that moved were taken back")
        # a migration that did not finish in time counts as rolled back
        self._rolled_back += self._in_flight
        self._in_flight = False

    def _update_if_migration_finished(self) -> None:
        """If the slots have arrived, count the migration and reverse the direction of the next."""
        shard = self._system.target.topology().shard_named(self._next.target)
        if shard is not None and shard.serves(self._next.first) and shard.serves(self._next.last):
            self._moves += self._in_flight
            self._in_flight = False
            self._next = self._next._replace(source=self._next.target, target=self._next.source)

    async def heal(self) -> Effect:
        """Stop migrating; the shards complete or abort the last migration.

        Other faults may have kept every migration from finishing. They are healed by now, so in
        that case wait briefly for one migration to finish.
        """
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        deadline = self._system.env.now() + FINISH_TIMEOUT_NS
        while self._in_flight and not self._moves and self._system.env.now() < deadline:
            await asyncio.sleep(POLL_S)
            self._update_if_migration_finished()
        shard = self._system.target.topology().shard_named(self._next.target)
        # When slots migrate one by one, the first slot changes its owner long before the last.
        begun = self._in_flight and shard is not None and shard.serves(self._next.first)
        measured: dict[str, Any] = {"moves": self._moves, "taken_back": self._rolled_back}
        if self._choose_next is not None:
            measured["slots"] = sorted(self._slots)
        # A Python model's migrations finish within a second.
        if self._in_flight and not runs_models(self._system.env):
            measured["goes_on"] = True
        return Effect(self._moves > 0 or begun, measured)
