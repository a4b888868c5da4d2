"""Replays a log to obtain its effects, its final data, and digests of its slot migrations."""

from __future__ import annotations

import hashlib
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable

from targets.engine.protocol import Digestible, Engine, Movable, PlainEngine
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.slots.moves import FLUSHES, Moves, slot_in_ranges, split_migrating_effects
from targets.memorydb_py.slots.ownership import slot_of

ERRORS = (InapplicableEntry, entries.UndecodableBatch)  # the exceptions that `replay` raises


@runtime_checkable
class AuditableEngine(PlainEngine, Engine, Movable, Digestible, Protocol):
    """An engine that supports everything that the audit needs."""


@dataclass
class Replayed:
    """The result of replaying a log.

    Attributes:
        effects: (position, commands) of every entry with effects.
        digest: The digest of the final data.
        digests: The digests at the requested positions.
        given: For each outgoing migration, a digest of the copied keys and forwarded writes; None
            if it was aborted.
        taken: The corresponding digest for each incoming migration.
        spared: The incoming migrations whose staged keys survived a FLUSHALL.
    """

    effects: list[tuple[int, list[list[str]]]] = field(default_factory=list)
    digest: str = ""
    digests: dict[int, str] = field(default_factory=dict)
    given: dict[str, str | None] = field(default_factory=dict)
    taken: dict[str, str] = field(default_factory=dict)
    spared: set[str] = field(default_factory=set)


def replay(
    log: Sequence[Batch], engine: AuditableEngine, positions: Container[int] = ()
) -> Replayed:
    """Replay a log into an empty engine.

    Raises `InapplicableEntry` and `UndecodableBatch`.

    Args:
        positions: The log positions at which to take a digest. A position counts only if a batch
            ends there.
    """
    moves, made = Moves(engine), Replayed()
    moved = _MigrationDigests(made, engine, moves)
    for batch in log:
        for n, entry in enumerate(entries.decode(batch.payload), batch.first):
            if isinstance(entry, entries.Moving):
                moved.note(entry)
                moves.apply(n, entry)
            elif not isinstance(entry, entries.Control) and entry:
                words = [[word.decode("latin-1") for word in effect] for effect in entry]
                made.effects.append((n, words))
                moved.forward(entry)
                check(engine.apply(entry))
        if batch.last in positions:
            made.digests[batch.last] = engine.digest().decode()
    made.digest = engine.digest().decode()
    return made


class _MigrationDigests:
    """Computes the digests of the data sent and received by slot migrations.

    Source and target hash the same sequence: the copied keys and forwarded writes, then the final
    contents of the slots. The digests of a correct migration are therefore equal.
    """

    def __init__(self, made: Replayed, engine: AuditableEngine, moves: Moves) -> None:
        self._made = made
        self._engine = engine
        self._moves = moves
        self._writes: dict[str, hashlib._Hash] = {}  # the running hash of each migration

    def forward(self, entry: entries.Effects) -> None:
        """Hash the effects that outgoing migrations forward. Call before applying the entry."""
        if self._moves.incoming and any(effect[0].upper() in FLUSHES for effect in entry):
            self._made.spared.update(self._moves.incoming)
        for move, out in self._moves.outgoing.items():
            if not out.committed:
                commands = self._engine.commands
                wanted, _ = split_migrating_effects(entry, out.slots, out.copied, commands)
                if wanted:
                    self._add(move, entries.encode_parts([(False, wanted)]))

    def note(self, entry: entries.Moving) -> None:
        """Update the digests for a slot migration entry. Call before applying the entry."""
        match entry:
            case entries.Import(move):  # a dropped import may start again
                self._writes.pop(move, None)
            case entries.Copied(move, commands):
                self._add(move, entries.encode_parts([(True, entries.decode_commands(commands))]))
            case entries.Received(move, _, parts):
                self._add(move, parts)
            case entries.Commit(move):
                slots, keys = self._moves.outgoing[move].slots, self._engine.staging()
                its = [key for key in self._engine.keys if slot_in_ranges(slot_of(key), slots)]
                check(keys.apply([self._engine.recreated(key) for key in its]))
                self._made.given[move] = self._end(move, keys)
            case entries.Abort(move):
                self._made.given[move] = None
            case entries.Own(move):
                self._made.taken[move] = self._end(move, self._moves.incoming[move].data)

    def _add(self, move: str, parts: Sequence[bytes]) -> None:
        writes = self._writes.setdefault(move, hashlib.sha1())
        for part in parts:
            writes.update(part)

    def _end(self, move: str, keys: PlainEngine) -> str:
        assert isinstance(keys, Digestible), "the engine that staged them is"
        self._add(move, [keys.digest()])
        return self._writes.pop(move).hexdigest()


def changed_by_moves(logs: Mapping[str, Replayed]) -> dict[str, list[str]]:
    """Describe the migrations that lost, duplicated or changed writes, by target shard.

    A migration whose end is missing from the source's log is accepted, because that log was read
    too early.
    """
    given = {move: (shard, keys) for shard, log in logs.items() for move, keys in log.given.items()}
    changed: dict[str, list[str]] = {shard: [] for shard in logs}
    for shard, log in logs.items():
        for move, keys in log.taken.items():
            source, were = given.get(move, ("", keys))
            if were is None:
                changed[shard].append(
                    f"{shard} owns the slots of migration {move}, which {source} aborted"
                )
            elif were != keys:
                changed[shard].append(
                    f"slot migration {move} from {source} to {shard} lost, duplicated or altered "
                    "writes"
                )
            elif move in log.spared:
                changed[shard].append(
                    f"{shard} was flushed during slot migration {move}, but the migrated keys "
                    "survived the flush"
                )
    return changed
