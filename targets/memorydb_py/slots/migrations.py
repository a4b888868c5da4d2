"""A shard's slots and slot migrations, derived from its log identically on every node.

Source and target must agree on which writes are forwarded and which keys are copied again, even
after a failover of either, so `split_migrating_effects` decides that from the log alone. Imported
keys are staged in a separate engine until this shard owns the slots. In the main engine they would
show up in SCAN, expire, and be hard to remove after an abort. docs/design/slot-migration.md has the
protocol.
"""

import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from harness.topology import slot_of
from targets.engine.parsing import quote_for_error
from targets.engine.protocol import Engine, KeyMigrationEngine, SynchronousEngine
from targets.engine.serialization.rdb import Malformed
from targets.engine.serialization.rdb_file import assemble_file
from targets.engine.table import CommandSpec, find
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check_applied
from targets.memorydb_py.slots.ownership import (
    EVERY_SLOT,
    Ownership,
    Range,
    format_slot_ranges,
    parse_slot_ranges,
)

_state_decoder = msgspec.msgpack.Decoder(
    tuple[
        tuple[str, str],
        list[tuple[str, str, str, int, bool, list[bytes]]],
        list[tuple[str, str, str, int, bytes, list[bytes]]],
    ]
)
FLUSHES = (b"FLUSHALL", b"FLUSHDB")
# The result of `MigrationState.encode` for a shard that owns all slots and has never migrated any.
ENCODED_ALL_SLOTS_OWNED = msgspec.msgpack.encode(((format_slot_ranges(EVERY_SLOT), ""), (), ()))


def slot_in_ranges(slot: int, ranges: Sequence[Range]) -> bool:
    """Return whether a slot is in some ranges."""
    return any(first <= slot <= last for first, last, _ in ranges)


def split_migrating_effects(
    effects: entries.Effects,
    slots: Sequence[Range],
    copied: Collection[bytes],
    commands: Mapping[bytes, CommandSpec[Any]],
) -> tuple[list[Sequence[bytes]], dict[bytes, None]]:
    """Split an entry's writes on migrating slots into writes to forward and keys to copy.

    A command is forwarded if all its keys were already copied. Otherwise its migrating keys must be
    copied after this entry. Source and target compute the same split, so it need not be logged.
    Raises `InapplicableEntry` for an unknown command.
    """
    forwarded: list[Sequence[bytes]] = []
    keys_to_copy: dict[bytes, None] = {}
    for effect in effects:
        command = tuple(effect)
        spec = find(commands, command)
        if spec is None:
            raise InapplicableEntry(f"{quote_for_error(command[0])} is not known")
        keys = spec.keys_of(command)
        if not keys:
            if command[0].upper() in FLUSHES:
                forwarded.append(effect)
            continue
        migrating_keys = [key for key in keys if slot_in_ranges(slot_of(key), slots)]
        if not migrating_keys:
            continue
        if all(key in copied and key not in keys_to_copy for key in keys):
            forwarded.append(effect)
        else:  # one command from a script may also change keys in several slots
            keys_to_copy.update(dict.fromkeys(migrating_keys))
    return forwarded, keys_to_copy


@dataclass
class OutgoingMigration:
    """A migration of slots to the shard `target`.

    Attributes:
        began: The position of the log entry that started the migration (`Export`).
        committed: Whether the target owns the slots. It may still need this log.
        copied: The keys copied so far, including those deleted since.
    """

    target: str
    slots: Sequence[Range]
    began: int
    committed: bool = False
    copied: dict[bytes, None] = field(default_factory=dict)


@dataclass
class IncomingMigration:
    """A migration of slots from the shard `source`.

    Attributes:
        upto: The position up to which the source's log has been received.
        data: The keys received up to that position, still invisible to clients.
        copied: The keys copied so far, including those deleted since.
    """

    source: str
    slots: Sequence[Range]
    upto: int
    data: SynchronousEngine
    copied: dict[bytes, None] = field(default_factory=dict)

    def receive(self, upto: int, parts: Sequence[entries.MigratedPart]) -> None:
        """Apply the writes in the source's log up to `upto` to the keys being imported.

        Raises `InapplicableEntry`.
        """
        for recreates, effects in parts:
            check_applied(self.data.apply(effects))
            if recreates:
                self.copied.update(dict.fromkeys(effect[1] for effect in effects))
        self.upto = upto


class MigrationState:
    """The slots that a shard owns, and its outgoing and incoming migrations by name.

    Attributes:
        awaiting_ownership: On a primary, the incoming migrations whose keys are merged, but whose
            slots are added only when their `Own` entry commits.
    """

    def __init__(self, engine: Engine) -> None:
        self.slots = Ownership()
        self.outgoing: dict[str, OutgoingMigration] = {}
        self.incoming: dict[str, IncomingMigration] = {}
        self.awaiting_ownership: dict[str, None] = {}
        self._engine = engine

    def reset(self) -> None:
        """Clear the slots and migrations, returning to the state of an empty log."""
        self.slots.set(None)
        self.outgoing.clear()
        self.incoming.clear()
        self.awaiting_ownership.clear()

    def apply(self, n: int, entry: entries.MigrationEntry) -> bool:
        """Apply entry n; return whether slot ownership changed. Raises `InapplicableEntry`."""
        match entry:
            case entries.Export(move, target, slots):
                self.outgoing[move] = OutgoingMigration(target, parse_slot_ranges(slots), n)
            case entries.Copied(move, commands):
                keys = (effect[1] for effect in entries.decode_commands(commands))
                self.outgoing[move].copied.update(dict.fromkeys(keys))
            case entries.Commit(move):
                out = self.outgoing[move]
                assert isinstance(self._engine, KeyMigrationEngine)
                self._engine.forget(out.copied)
                out.committed, out.copied = True, {}
                self.slots.remove(out.slots)
                return True
            case entries.Abort(move) | entries.Closed(move):
                self.outgoing.pop(move, None)
            case entries.Import(move, source, after, slots):
                self.incoming[move] = IncomingMigration(
                    source, parse_slot_ranges(slots), after, self._new_staging_engine()
                )
            case entries.Received(move, upto, parts):
                self.incoming[move].receive(upto, entries.decode_parts(parts))
            case entries.Own(move):
                self.slots.add(self.merge_staged_keys(move))
                return True
            case entries.Drop(move):
                self.incoming.pop(move, None)
        return False

    @property
    def has_open_migrations(self) -> bool:
        return bool(self.outgoing or self.incoming or self.awaiting_ownership)

    @property
    def trim_limit(self) -> int:
        """The last position that may be trimmed; migration targets still need the later entries."""
        return min((out.began for out in self.outgoing.values()), default=sys.maxsize) - 1

    # --- serialization for snapshots

    def encode(self) -> bytes:
        """Serialize the state for `restore`."""
        outgoing = [
            (
                move,
                out.target,
                format_slot_ranges(out.slots),
                out.began,
                out.committed,
                list(out.copied),
            )
            for move, out in self.outgoing.items()
        ]
        incoming = [
            (
                move,
                migration.source,
                format_slot_ranges(migration.slots),
                migration.upto,
                assemble_file(migration.data.rdb(), {}),
                list(migration.copied),
            )
            for move, migration in self.incoming.items()
        ]
        slots = format_slot_ranges(self.slots.ranges), format_slot_ranges(self.slots.past)
        return msgspec.msgpack.encode((slots, outgoing, incoming))

    def restore(self, encoded: bytes) -> None:
        """Replace the state with a result of `encode`. Raises `Malformed`."""
        self.reset()
        try:
            (owned, past), outgoing, incoming = _state_decoder.decode(encoded)
            self.slots.set(parse_slot_ranges(owned), parse_slot_ranges(past))
            for move, target, slots_text, began, committed, keys in outgoing:
                self.outgoing[move] = OutgoingMigration(
                    target, parse_slot_ranges(slots_text), began, committed, dict.fromkeys(keys)
                )
            for move, source, slots_text, upto, file, copied in incoming:
                data = self._new_staging_engine()
                for _ in data.load(file, sys.maxsize):
                    pass
                self.incoming[move] = IncomingMigration(
                    source, parse_slot_ranges(slots_text), upto, data, dict.fromkeys(copied)
                )
        except (msgspec.MsgspecError, ValueError) as e:
            raise Malformed(f"the slots can't be read: {e}") from e

    def merge_staged_keys(self, move: str) -> list[Range]:
        """Add the keys that an incoming migration has received to the data that clients see.

        Returns the imported slots with the count of their migrations incremented.
        """
        taken = self.incoming.pop(move)
        assert isinstance(self._engine, KeyMigrationEngine)
        self._engine.absorb(taken.data)
        slots = [(first, last, moves + 1) for first, last, moves in taken.slots]
        self.slots.record_migration_counts(slots)
        return slots

    def _new_staging_engine(self) -> SynchronousEngine:
        assert isinstance(self._engine, KeyMigrationEngine), (
            "only shards with such engines move slots"
        )
        return self._engine.staging()
