"""Slots that move from one shard to another, with their keys.

One move is soon over, and clients and other faults would seldom meet it. So the slots go there and
back until the fault is healed. What counts as an effect is that they have changed their owner: a
move that the shards take back is measured, but shows nothing.

Few of the 16384 slots have keys. So the range that is drawn is aimed: it gets some that have, and
if it can, it begins and ends with one, as that is where a range is read wrongly.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Annotated, Any, NamedTuple, TypedDict

from msgspec import Meta

from harness.db import MovesSlots, Target
from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.points import sometimes
from harness.topology import SLOTS, slot_of

LOOK_S = 0.05
ENDS_NS = 10**9
HEARD_NS = 5 * 10**8
AT_LEAST, AT_MOST = SLOTS // 8, 2 * SLOTS // 3  # up to all slots of a shard


class Aimed(TypedDict, total=False):
    """`aimed`: the range goes where keys are; else it is just as it is given."""

    aimed: bool


class SlotsArguments(Aimed):
    """Which slots move where. `slot`: one of them; `count`: as many as its shard has around it, at
    most; `to`: which of the other shards, in their order, gets them."""

    slot: Annotated[int, Meta(ge=0, lt=SLOTS)]
    count: Annotated[int, Meta(ge=1, le=SLOTS)]
    to: Annotated[int, Meta(ge=0)]


class MoveSlots:
    """Migrate hash slots back and forth between shards while clients use them. The target must have
    several shards (`--option shards=3`)."""

    name = "move-slots"
    traits = Traits(layer=Layer.ROLES, disturbs=frozenset({"roles"}), moves_slots=True)
    takes = SlotsArguments

    def available(self, target: Target, env: Environment) -> str | None:
        reason = lacking(target, env, capability=(MovesSlots, "does not support slot migration"))
        if reason is None and len(target.topology().shards) < 2:
            return "slot migration needs at least two shards; pass --option shards=2"
        return reason

    def draw(self, chance: DrawContext, system: System[Environment, MovesSlots]) -> Arguments:
        return drawn_move(chance, system)

    async def inject(self, system: System[Environment, MovesSlots], arguments: Arguments) -> Moving:
        return Moving(system, chosen(system, arguments))


def drawn_move(chance: DrawContext, system: System[Any, MovesSlots]) -> Arguments:
    """Draw which slots move where."""
    return {
        "slot": chance.rng.randrange(SLOTS),
        "count": chance.rng.randint(AT_LEAST, AT_MOST),
        "to": chance.rng.randrange(max(1, len(system.target.topology().shards) - 1)),
        "aimed": True,
    }


def chosen(system: System[Any, MovesSlots], arguments: Arguments, to: str | None = None) -> Move:
    """Return the move that arguments denote now. `to`: the shard that gets the slots, instead of
    the one in the arguments. Raises `Skipped`."""
    slot, half = arguments["slot"], arguments["count"] // 2
    # A shard that another fault has founded must be empty when that is healed.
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
    if inside and 2 * (inside[-1] - inside[0]) > last - first:  # later keys shall move, too
        first, last = inside[0], inside[-1]
    others = [shard.name for shard in shards if shard is not owner]
    if to is None and not others:
        raise Skipped("there is no other shard to migrate the slots to")
    return Move(first, last, owner.name, to or others[arguments["to"] % len(others)])


class Move(NamedTuple):
    """Slots that move from one shard to another."""

    first: int
    last: int
    source: str
    target: str

    async def begin(self, system: System[Any, MovesSlots]) -> None:
        """Begin the move. Raises `Skipped`."""
        try:
            await system.target.move_slots(self.first, self.last, self.target)
        except EnvironmentFailed as e:
            raise Skipped(f"{self.source} did not start the slot migration: {e}") from e


class Moving:
    """Slots that move between two shards, again and again. `did`: the first move."""

    def __init__(self, system: System[Environment, MovesSlots], first: Move) -> None:
        self.did = first._asdict()
        self._next = first
        self._system = system
        self._moves = 0
        self._taken_back = 0
        self._begun = False
        self._task = asyncio.get_running_loop().create_task(self._go_on())

    async def _go_on(self) -> None:
        while True:
            # There is one while a primary does not answer.
            if not await self._system.target.moves_under_way():
                await self._await_arrival()
                with contextlib.suppress(Skipped):  # another fault moves them, or a primary is away
                    await self._next.begin(self._system)
                    self._begun = True
            await asyncio.sleep(LOOK_S)  # clients use the slots where they are

    async def _await_arrival(self) -> None:
        """Notice where the slots are after a move, of which nodes may hear a little later."""
        deadline = self._system.env.now() + HEARD_NS
        self._look()
        while self._begun and self._system.env.now() < deadline:
            await asyncio.sleep(LOOK_S)
            self._look()
        if self._begun:
            sometimes("slots that moved were taken back")
        self._taken_back += self._begun  # they are where they were
        self._begun = False

    def _look(self) -> None:
        """If the slots have arrived, they are to move back next."""
        shard = self._system.target.topology().shard_named(self._next.target)
        if shard is not None and shard.serves(self._next.first) and shard.serves(self._next.last):
            self._moves += self._begun
            self._begun = False
            self._next = self._next._replace(source=self._next.target, target=self._next.source)

    async def heal(self) -> Effect:
        """End the moves: the last one is completed or aborted by the shards. If none has ended yet,
        because of other faults, which are healed by now, it gets a moment for that."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        deadline = self._system.env.now() + ENDS_NS
        while self._begun and not self._moves and self._system.env.now() < deadline:
            await asyncio.sleep(LOOK_S)
            self._look()
        shard = self._system.target.topology().shard_named(self._next.target)
        # Slots that move one by one have changed their owners long before the last one arrives.
        begun = self._begun and shard is not None and shard.serves(self._next.first)
        measured = {"moves": self._moves, "taken_back": self._taken_back}
        if self._begun and not self._system.env.simulated:  # there a move takes no second
            measured["goes_on"] = True
        return Effect(self._moves > 0 or begun, measured)
