"""Replays a log to obtain its writes, its final data, and digests of slot migrations."""

import hashlib
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable

from harness.topology import slot_of
from targets.engine.protocol import DigestEngine, Engine, KeyMigrationEngine, SynchronousEngine
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check_applied
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.slots.migrations import (
    FLUSHES,
    MigrationState,
    slot_in_ranges,
    split_migrating_effects,
)

REPLAY_ERRORS = (InapplicableEntry, entries.UndecodableBatch)  # the exceptions that `replay` raises


@runtime_checkable
class AuditableEngine(SynchronousEngine, Engine, KeyMigrationEngine, DigestEngine, Protocol):
    """An engine that supports everything that the audit needs."""


@dataclass
class Replayed:
    """The result of replaying a log.

    Attributes:
        effects: (position, commands) of every entry that contains writes.
        digest: The digest of the final data.
        digests: The digests at the requested positions.
        given: For each outgoing migration, a digest of the copied keys and forwarded writes; None
            if it was aborted.
        taken: The corresponding digest for each incoming migration.
        spared: The incoming migrations whose received but not yet served keys survived a FLUSHALL.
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
    moves, result = MigrationState(engine), Replayed()
    migration_digests = _MigrationDigests(result, engine, moves)
    for batch in log:
        for n, entry in enumerate(entries.decode(batch.payload), batch.first):
            if isinstance(entry, entries.MigrationEntry):
                migration_digests.record_migration_entry(entry)
                moves.apply(n, entry)
            elif not isinstance(entry, entries.ControlEntry) and entry:
                commands = [[arg.decode("latin-1") for arg in effect] for effect in entry]
                result.effects.append((n, commands))
                migration_digests.record_write(entry)
                check_applied(engine.apply(entry))
        if batch.last in positions:
            result.digests[batch.last] = engine.digest().decode()
    result.digest = engine.digest().decode()
    return result


class _MigrationDigests:
    """Computes the digests of the data sent and received by slot migrations.

    Source and target hash the same sequence: the copied keys and forwarded writes, then the final
    contents of the slots. The digests of a correct migration are therefore equal.
    """

    def __init__(self, result: Replayed, engine: AuditableEngine, moves: MigrationState) -> None:
        self._result = result
        self._engine = engine
        self._moves = moves
        self._hashes: dict[str, hashlib._Hash] = {}  # the running hash of each migration

    def record_write(self, entry: entries.Effects) -> None:
        """Hash the writes that outgoing migrations forward. Call before applying the entry."""
        if self._moves.incoming and any(effect[0].upper() in FLUSHES for effect in entry):
            self._result.spared.update(self._moves.incoming)
        for move, out in self._moves.outgoing.items():
            if not out.committed:
                commands = self._engine.commands
                wanted, _ = split_migrating_effects(entry, out.slots, out.copied, commands)
                if wanted:
                    self._update_hash(move, entries.encode_parts([(False, wanted)]))

    def record_migration_entry(self, entry: entries.MigrationEntry) -> None:
        """Update the digests for a slot migration entry. Call before applying the entry."""
        match entry:
            case entries.Import(move):  # a dropped import may start again
                self._hashes.pop(move, None)
            case entries.Copied(move, commands):
                self._update_hash(
                    move, entries.encode_parts([(True, entries.decode_commands(commands))])
                )
            case entries.Received(move, _, parts):
                self._update_hash(move, parts)
            case entries.Commit(move):
                slots, keys = self._moves.outgoing[move].slots, self._engine.staging()
                migrated_keys = [
                    key for key in self._engine.keys if slot_in_ranges(slot_of(key), slots)
                ]
                check_applied(keys.apply([self._engine.recreated(key) for key in migrated_keys]))
                self._result.given[move] = self._finish_digest(move, keys)
            case entries.Abort(move):
                self._result.given[move] = None
            case entries.Own(move):
                self._result.taken[move] = self._finish_digest(
                    move, self._moves.incoming[move].data
                )

    def _update_hash(self, move: str, parts: Sequence[bytes]) -> None:
        writes = self._hashes.setdefault(move, hashlib.sha1())
        for part in parts:
            writes.update(part)

    def _finish_digest(self, move: str, keys: SynchronousEngine) -> str:
        assert isinstance(keys, DigestEngine), "the engine that staged them is"
        self._update_hash(move, [keys.digest()])
        return self._hashes.pop(move).hexdigest()


def changed_by_moves(logs: Mapping[str, Replayed]) -> dict[str, list[str]]:
    """Describe the migrations that lost, duplicated or changed writes, by target shard.

    A migration whose end is missing from the source's log is accepted, because that log was read
    too early.
    """
    given = {
        move: (shard, digest) for shard, log in logs.items() for move, digest in log.given.items()
    }
    changed: dict[str, list[str]] = {shard: [] for shard in logs}
    for shard, log in logs.items():
        for move, digest in log.taken.items():
            source, source_digest = given.get(move, ("", digest))
            if source_digest is None:
                changed[shard].append(
                    f"{shard} owns the slots of migration {move}, which {source} aborted"
                )
            elif source_digest != digest:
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
