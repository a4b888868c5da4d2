"""A shard's slots and slot migrations, derived from its log identically on every node.

Source and target must agree on which writes are forwarded and which keys are copied again, even
after a failover of either, so `split_migrating_effects` decides that from the log alone. Imported
keys are staged in a separate engine until this shard owns the slots. In the main engine they would
show up in SCAN, expire, and be hard to remove after an abort. docs/slot-migration.md has the
protocol.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from targets.engine.parsing import printable
from targets.engine.protocol import Engine, Movable, PlainEngine
from targets.engine.serialization.rdb import Malformed
from targets.engine.serialization.rdb_file import assemble
from targets.engine.table import CommandSpec, find
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check
from targets.memorydb_py.slots.ownership import (
    EVERY_SLOT,
    Ownership,
    Range,
    from_text,
    slot_of,
    to_text,
)

_state = msgspec.msgpack.Decoder(
    tuple[
        tuple[str, str],
        list[tuple[str, str, str, int, bool, list[bytes]]],
        list[tuple[str, str, str, int, bytes, list[bytes]]],
    ]
)
FLUSHES = (b"FLUSHALL", b"FLUSHDB")
# The result of `MigrationState.encode` for a shard that owns all slots and has never migrated any.
OF_EVERY_SLOT = msgspec.msgpack.encode(((to_text(EVERY_SLOT), ""), (), ()))


def slot_in_ranges(slot: int, ranges: Sequence[Range]) -> bool:
    """Return whether a slot is in some ranges."""
    return any(first <= slot <= last for first, last, _ in ranges)


def split_migrating_effects(
    effects: entries.Effects,
    slots: Sequence[Range],
    copied: Collection[bytes],
    commands: Mapping[bytes, CommandSpec[Any]],
) -> tuple[list[Sequence[bytes]], dict[bytes, None]]:
    """Split an entry's effects on migrating slots into effects to forward and keys to copy.

    An effect is forwarded if all its keys were already copied. Otherwise its migrating keys must be
    copied after this entry. Source and target compute the same split, so it need not be logged.
    Raises `InapplicableEntry` for an unknown command.
    """
    wanted: list[Sequence[bytes]] = []
    missing: dict[bytes, None] = {}
    for effect in effects:
        command = tuple(effect)
        spec = find(commands, command)
        if spec is None:
            raise InapplicableEntry(f"{printable(command[0])} is not known")
        keys = spec.keys_of(command)
        if not keys:
            if command[0].upper() in FLUSHES:
                wanted.append(effect)
            continue
        moving = [key for key in keys if slot_in_ranges(slot_of(key), slots)]
        if not moving:
            continue
        if all(key in copied and key not in missing for key in keys):
            wanted.append(effect)
        else:  # one command from a script may also change keys in several slots
            missing.update(dict.fromkeys(moving))
    return wanted, missing


@dataclass
class Outgoing:
    """A migration of slots to the shard `target`.

    Attributes:
        began: The position of the `Export` entry.
        committed: Whether the target owns the slots. It may still need this log.
        copied: The keys copied so far, including those deleted since.
    """

    target: str
    slots: Sequence[Range]
    began: int
    committed: bool = False
    copied: dict[bytes, None] = field(default_factory=dict)


@dataclass
class Incoming:
    """A migration of slots from the shard `source`.

    Attributes:
        upto: The position up to which the source's log has been received.
        data: The staged keys as of that position, invisible to clients.
        copied: The keys copied so far, including those deleted since.
    """

    source: str
    slots: Sequence[Range]
    upto: int
    data: PlainEngine
    copied: dict[bytes, None] = field(default_factory=dict)

    def receive(self, upto: int, parts: Sequence[entries.Part]) -> None:
        """Stage the effects received from the source's log up to position `upto`.

        Raises `InapplicableEntry`.
        """
        for recreates, effects in parts:
            check(self.data.apply(effects))
            if recreates:
                self.copied.update(dict.fromkeys(effect[1] for effect in effects))
        self.upto = upto


class Moves:
    """The slots that a shard owns, and its outgoing and incoming migrations by name."""

    def __init__(self, engine: Engine) -> None:
        self.slots = Ownership()
        self.outgoing: dict[str, Outgoing] = {}
        self.incoming: dict[str, Incoming] = {}
        self._engine = engine

    def reset(self) -> None:
        """Clear the slots and migrations, returning to the state of an empty log."""
        self.slots.set(None)
        self.outgoing.clear()
        self.incoming.clear()

    def apply(self, n: int, entry: entries.Moving) -> bool:
        """Apply entry n; return whether slot ownership changed. Raises `InapplicableEntry`."""
        match entry:
            case entries.Export(move, target, slots):
                self.outgoing[move] = Outgoing(target, from_text(slots), n)
            case entries.Copied(move, commands):
                keys = (effect[1] for effect in entries.decode_commands(commands))
                self.outgoing[move].copied.update(dict.fromkeys(keys))
            case entries.Commit(move):
                out = self.outgoing[move]
                assert isinstance(self._engine, Movable)
                self._engine.forget(out.copied)
                out.committed, out.copied = True, {}
                self.slots.remove(out.slots)
                return True
            case entries.Abort(move) | entries.Closed(move):
                self.outgoing.pop(move, None)
            case entries.Import(move, source, after, slots):
                self.incoming[move] = Incoming(source, from_text(slots), after, self._staging())
            case entries.Received(move, upto, parts):
                self.incoming[move].receive(upto, entries.decode_parts(parts))
            case entries.Own(move):
                self.slots.add(self.take(move))
                return True
            case entries.Drop(move):
                self.incoming.pop(move, None)
        return False

    @property
    def under_way(self) -> bool:
        return bool(self.outgoing or self.incoming)

    @property
    def needed_after(self) -> int:
        """The last position that may be trimmed; migration targets still need the later entries."""
        return min((out.began for out in self.outgoing.values()), default=sys.maxsize) - 1

    # --- serialization for snapshots

    def encode(self) -> bytes:
        """Serialize the state for `restore`."""
        outgoing = [
            (move, out.target, to_text(out.slots), out.began, out.committed, list(out.copied))
            for move, out in self.outgoing.items()
        ]
        incoming = [
            (move, its.source, to_text(its.slots), its.upto, assemble(its.data.rdb(), {}),
             list(its.copied))
            for move, its in self.incoming.items()
        ]  # fmt: skip
        slots = to_text(self.slots.ranges), to_text(self.slots.past)
        return msgspec.msgpack.encode((slots, outgoing, incoming))

    def restore(self, encoded: bytes) -> None:
        """Replace the state with a result of `encode`. Raises `Malformed`."""
        self.reset()
        try:
            (owned, past), outgoing, incoming = _state.decode(encoded)
            self.slots.set(from_text(owned), from_text(past))
            for move, target, its, began, committed, keys in outgoing:
                self.outgoing[move] = Outgoing(
                    target, from_text(its), began, committed, dict.fromkeys(keys)
                )
            for move, source, its, upto, file, copied in incoming:
                data = self._staging()
                for _ in data.load(file, sys.maxsize):
                    pass
                self.incoming[move] = Incoming(
                    source, from_text(its), upto, data, dict.fromkeys(copied)
                )
        except (msgspec.MsgspecError, ValueError) as e:
            raise Malformed(f"the slots can't be read: {e}") from e

    def take(self, move: str) -> list[Range]:
        """Merge an import's staged keys into the engine.

        Returns the imported slots with their migration count incremented.
        """
        taken = self.incoming.pop(move)
        assert isinstance(self._engine, Movable)
        self._engine.absorb(taken.data)
        slots = [(first, last, moves + 1) for first, last, moves in taken.slots]
        self.slots.record_migration_counts(slots)
        return slots

    def _staging(self) -> PlainEngine:
        assert isinstance(self._engine, Movable), "only shards with such engines move slots"
        return self._engine.staging()
