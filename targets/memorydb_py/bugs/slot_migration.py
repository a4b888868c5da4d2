"""Deliberate bugs in slot migration."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from harness.redis.resp import Command
from harness.topology import slot_of
from targets.bugs import Bugs, Hit, OriginalMethod
from targets.engine.python import PythonEngine
from targets.engine.table import CommandSpec
from targets.memorydb_py import entries
from targets.memorydb_py.node.moving.coordinator import MigrationCoordinator
from targets.memorydb_py.node.moving.exports import Exports
from targets.memorydb_py.node.moving.imports import Imports
from targets.memorydb_py.node.moving.routing import Routing
from targets.memorydb_py.slots.migrations import (
    IncomingMigration,
    MigrationState,
    split_migrating_effects,
)

REAPPLIED_ENTRIES = 1  # how many entries `resumed_too_early` applies twice
# How long `old_owner_serves_on` keeps serving migrated slots.
STALE_OWNERSHIP_S = 0.5
BUGS = Bugs()


# --- copying keys and forwarding writes


@BUGS.replaces(Exports, "wrote")
def new_keys_not_copied(
    right: OriginalMethod, hit: Hit, exports: Exports, effects: Sequence[Sequence[bytes]]
) -> None:
    """Keys created during a slot migration are not copied to the destination shard."""
    moves, commands = exports._moves, exports._node.engine.commands
    for move in exports.under_way:
        out = moves.outgoing[move]
        if split_migrating_effects(effects, out.slots, out.copied, commands)[1]:
            hit()


@BUGS.replaces(IncomingMigration, "receive")
def last_writes_not_forwarded(
    right: OriginalMethod,
    hit: Hit,
    its: IncomingMigration,
    upto: int,
    parts: Sequence[entries.MigratedPart],
) -> None:
    """The destination shard of a slot migration loses the last writes before it takes ownership."""
    right(its, upto, vars(its).pop("late", ()))
    right(its, upto, [part for part in parts if part[0]])
    vars(its)["late"] = late = [part for part in parts if not part[0]]
    if late:
        hit()


@BUGS.replaces(IncomingMigration, "receive")
def deletions_not_forwarded(
    right: OriginalMethod,
    hit: Hit,
    its: IncomingMigration,
    upto: int,
    parts: Sequence[entries.MigratedPart],
) -> None:
    """Keys deleted during a slot migration reappear on the destination shard."""
    _receive_dropping_effects(
        right, hit, its, upto, parts, lambda n, effect: effect[0] in (b"DEL", b"UNLINK")
    )


@BUGS.replaces(IncomingMigration, "receive")
def first_effect_forwarded(
    right: OriginalMethod,
    hit: Hit,
    its: IncomingMigration,
    upto: int,
    parts: Sequence[entries.MigratedPart],
) -> None:
    """During a slot migration, only the first write of a transaction reaches the destination
    shard."""
    _receive_dropping_effects(right, hit, its, upto, parts, lambda n, effect: n > 0)


def _receive_dropping_effects(
    right: OriginalMethod,
    hit: Hit,
    incoming: IncomingMigration,
    upto: int,
    parts: Sequence[entries.MigratedPart],
    lost: Any,
) -> None:
    """Receive forwarded writes, dropping each command for which `lost` is true.

    `lost` takes the command's index within its log entry, and the command. Copied keys are never
    dropped.
    """
    filtered_parts = []
    for recreates, effects in parts:
        remaining = [e for n, e in enumerate(effects) if recreates or not lost(n, e)]
        if len(remaining) < len(effects):
            hit()
        filtered_parts.append((recreates, remaining))
    right(incoming, upto, filtered_parts)


@BUGS.replaces(PythonEngine, "recreated")
def deadlines_not_copied(
    right: OriginalMethod, hit: Hit, engine: PythonEngine, key: bytes
) -> Command:
    """Keys lose their TTL when their slot is migrated."""
    command: Command = right(engine, key)
    if command[0] != b"RESTORE" or command[2] == b"0":
        return command
    hit()
    return (*command[:2], b"0", *command[3:])


# --- slot ownership


def slots_of(command: Command, spec: CommandSpec[Any]) -> list[int]:
    return [slot_of(key) for key in spec.keys_of(command)]


@BUGS.replaces(MigrationState, "apply")
def old_owner_serves_on(
    right: OriginalMethod, hit: Hit, moves: MigrationState, n: int, entry: Any
) -> bool:
    """The source shard briefly keeps serving slots after their migration is committed."""
    if not isinstance(entry, entries.Commit):
        return bool(right(moves, n, entry))
    hit()
    out, engine = moves.outgoing[entry.move], moves._engine
    assert isinstance(engine, PythonEngine)
    copied, out.committed, out.copied = out.copied, True, {}

    def give_up_slots() -> None:
        engine.forget(copied)
        moves.slots.remove(out.slots)

    asyncio.get_running_loop().call_later(STALE_OWNERSHIP_S, give_up_slots)
    return False


@BUGS.replaces(Routing, "_must_wait")
def writes_while_slots_are_handed_over(
    right: OriginalMethod, hit: Hit, routing: Routing, command: Command, spec: CommandSpec[Any]
) -> bool:
    """The source shard keeps serving slots while their change of ownership is being committed."""
    waits: bool = right(routing, command, spec)
    if waits and routing.frozen and all(map(routing._shard.slots.owns, slots_of(command, spec))):
        hit()
        return False
    return waits


@BUGS.replaces(MigrationCoordinator, "_poll_migrations")
def unfinished_moves_committed(
    right: OriginalMethod, hit: Hit, mover: MigrationCoordinator
) -> None:
    """A new primary commits a slot migration that the previous primary had not finished copying."""
    for move, out in mover._node.shard.moves.outgoing.items():
        if move not in mover._tasks and not out.committed:
            hit()
            mover._tasks.append_and_apply(entries.Commit(move))
    right(mover)


@BUGS.replaces(MigrationCoordinator, "_poll_migrations")
def moves_not_aborted(right: OriginalMethod, hit: Hit, mover: MigrationCoordinator) -> None:
    """A new primary does not abort the slot migrations that the previous primary started."""
    outgoing = mover._node.shard.moves.outgoing
    inherited = {
        m: out for m, out in outgoing.items() if m not in mover._tasks and not out.committed
    }
    for move in inherited:
        hit()
        del outgoing[move]
    right(mover)
    outgoing.update(inherited)


@BUGS.replaces(Routing, "is_foreign")
def replicas_answer_for_moved_slots(
    right: OriginalMethod, hit: Hit, routing: Routing, slot: int
) -> bool:
    """Replicas of the source shard keep serving reads for slots that have been migrated away."""
    foreign: bool = right(routing, slot)
    if foreign and routing._shard.role == "replica":
        hit()
        return False
    return foreign


@BUGS.replaces(Imports, "_receive")
def taken_over_before_the_commit(
    right: OriginalMethod,
    hit: Hit,
    imports: Imports,
    move: str,
    its: IncomingMigration,
    *batch: Any,
) -> bool | None:
    """The destination shard takes ownership of slots as soon as their first keys arrive."""
    owns: bool | None = right(imports, move, its, *batch)
    return _force_ownership_if(hit, owns, wrong=owns is None and bool(its.copied))


@BUGS.replaces(Imports, "_receive")
def aborted_moves_taken_over(
    right: OriginalMethod, hit: Hit, imports: Imports, *batch: Any
) -> bool | None:
    """The destination shard takes ownership of slots although the source aborted the migration."""
    owns: bool | None = right(imports, *batch)
    return _force_ownership_if(hit, owns, wrong=owns is False)


def _force_ownership_if(hit: Hit, owns: bool | None, *, wrong: bool) -> bool | None:
    """Return the decision whether the destination shard takes ownership of the slots.

    If `wrong` is set, return True and count the bug as triggered. Otherwise return the correct
    `owns`.
    """
    if wrong:
        hit()
    return wrong or owns


# --- cleaning up and resuming


@BUGS.replaces(PythonEngine, "forget")
def moved_keys_kept(
    right: OriginalMethod, hit: Hit, engine: PythonEngine, keys: Iterable[bytes]
) -> None:
    """The source shard keeps the keys of migrated slots, so they reappear if the slots return."""
    if any(key in engine.keys for key in keys):
        hit()


@BUGS.replaces(MigrationState, "apply")
def keys_of_aborted_moves_kept(
    right: OriginalMethod, hit: Hit, moves: MigrationState, n: int, entry: Any
) -> bool:
    """The destination shard keeps the keys that it received from an aborted slot migration."""
    if isinstance(entry, entries.Drop) and (incoming := moves.incoming.get(entry.move)) is not None:
        if incoming.copied:
            hit()
        assert isinstance(moves._engine, PythonEngine)
        assert isinstance(incoming.data, PythonEngine)
        moves._engine.absorb(incoming.data)
    return bool(right(moves, n, entry))


@BUGS.replaces(Imports, "take_over")
async def resumed_too_early(
    right: OriginalMethod, hit: Hit, imports: Imports, move: str, its: IncomingMigration
) -> None:
    """A new primary that resumes an incoming slot migration applies the last writes twice."""
    if its.copied:
        hit()
        its = imports._node.shard.moves.incoming[move] = replace(
            its, upto=its.upto - REAPPLIED_ENTRIES
        )
    await right(imports, move, its)
