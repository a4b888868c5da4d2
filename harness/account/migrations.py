"""Which slots and nodes may have moved between which shards, and until when. Times are in ns."""

import math
from collections.abc import Collection, Container
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.history.events import SlotsSeen
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.topology import SLOTS, slot_of

_NODE_FIELDS: Final = ("left", "for", "founded", "joined")  # the shards of a node that moved


class Migration(NamedTuple):
    """The movements of one fault, which may take the same slots back and forth.

    Attributes:
        until: When the last movement had ended; inf if that is not known.
        shards: The sources and destinations; empty if they may be any shards.
        moves_nodes: Whether a node may have changed its shard, which concerns all of their slots.
    """

    fault: FaultSpan
    until: float
    slots: Container[int]
    shards: frozenset[str]
    moves_nodes: bool

    def involves(self, shard: str | None) -> bool:
        return shard is None or not self.shards or shard in self.shards

    def may_turn_back(self, since: int) -> bool:
        """Return whether a key may leave a shard after a time, and return to it."""
        return since <= self.fault.possibly_until and self.fault.effect.get("moves", 0) > 0

    def concerns(self, slots: Collection[int], shard: str | None) -> bool:
        """Return whether it may have moved data of a shard's slots, which are empty if unknown."""
        if any(each in self.slots for each in slots):
            return True
        return (self.moves_nodes or not slots) and self.involves(shard)


def migrations_between(since: int, until: int, recorded: Recorded) -> list[Migration]:
    """Return the migrations that may have been in progress in an interval."""
    return [m for m in recorded.derived(_derive) if m.fault.began <= until and since <= m.until]


def slots_of(pair: Pair, recorded: Recorded) -> frozenset[int]:
    """Return the slots of an operation's keys; empty if they are unknown, or if no slot moved."""
    keys = recorded.keys_of(pair.invoke) if recorded.derived(_derive) else ()
    return frozenset(map(slot_of, keys))


def _derive(recorded: Recorded) -> list[Migration]:
    return [_migration(each, recorded) for each in Faults.of(recorded).tagged("reshards")]


def _migration(fault: FaultSpan, recorded: Recorded) -> Migration:
    facts = {**fault.details, **fault.effect}
    moves_nodes = "source" not in facts or "left" in facts
    shards = frozenset(facts[e] for e in ("source", "target", *_NODE_FIELDS) if facts.get(e))
    slots: Container[int] = () if moves_nodes and shards else range(SLOTS)
    if fault.arguments.get("count") == 1 and fault.arguments.get("aimed") and not moves_nodes:
        slots, shards = facts.get("slots", slots), frozenset()  # the details name only the first
    elif "first" in facts:
        slots = range(facts["first"], facts["last"] + 1)
    if facts.get("founded"):
        shards = frozenset()  # healing gives the new shard's slots to any other shard
    # Only `move-slots` follows its migrations, and reports whether the last one has ended.
    goes_on = facts.get("goes_on") or (not moves_nodes and fault.facts.has("kills"))
    until = _agreed_at(fault, recorded) if goes_on else fault.possibly_until
    return Migration(fault, until, slots, shards, moves_nodes)


def _agreed_at(fault: FaultSpan, recorded: Recorded) -> float:
    """Return when the nodes agreed that a migration which outlasted its fault had ended."""
    for event in recorded.events.of(SlotsSeen):
        views = set(event.what.owners.values())
        if len(views) == 1 and None not in views and not event.what.moving:
            return max(fault.possibly_until, event.time - event.what.unchanged_ms * 10**6)
    return math.inf
