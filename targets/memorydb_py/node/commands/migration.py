"""CLUSTER MIGRATESLOTS and related commands, with the syntax and errors of Valkey 9."""

from typing import Any

from harness.redis.resp import OK, BadSyntax, Command, Error, Map
from harness.topology import SLOTS
from targets.engine.parsing import integer, quote_for_error
from targets.memorydb_py.node.commands.cluster import cluster_subcommand, leader_of, node_id
from targets.memorydb_py.node.commands.table import Commands
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.slots.migrations import slot_in_ranges

COMMANDS: Commands = Commands()

_FLAGS = "admin noscript stale no_multi"
_NODE_ID_LENGTH = 40  # digits of a node's id
Slots = list[tuple[int, int]]


@COMMANDS.command("CLUSTER|MIGRATESLOTS", -4, _FLAGS)
def _cluster_migrateslots(node: Node, session: Connection, command: Command) -> None:
    """SLOTSRANGE <first> <last> [...] NODE <id> [...]: move slots to the shard of another node."""
    try:
        migrations = _parse_migrations(node, [*command[2:]])
    except Error as e:
        session.reply(e)
        return
    for slots, target in migrations:
        node.mover.exports.start_migration(slots, target)
    session.reply(OK)


def _parse_migrations(node: Node, arguments: list[bytes]) -> list[tuple[Slots, str]]:
    """Return the slots and target shard of each migration. Raises `Error` if one is invalid."""
    if not node.serving:
        raise Error("ERR Slot migration can only be used on primary nodes.")
    migrations: list[tuple[Slots, str]] = []
    while arguments:
        if arguments.pop(0).upper() != b"SLOTSRANGE":
            raise BadSyntax
        slots = _pop_slot_ranges(arguments)
        _check_slots_can_be_exported(node, slots)
        if any(_ranges_overlap(slots, others) for others, _ in migrations):
            raise Error("ERR Slot ranges in migrations overlap")
        if len(arguments) < 2 or arguments.pop(0).upper() != b"NODE":
            raise BadSyntax
        migrations.append((slots, _resolve_target_shard(node, arguments.pop(0))))
    return migrations


def _pop_slot_ranges(arguments: list[bytes]) -> Slots:
    """Consume (first, last) slot ranges from the front of the arguments."""
    slots: Slots = []
    while len(arguments) > 1 and arguments[0].isdigit():
        first, last = _parse_slot(arguments.pop(0)), _parse_slot(arguments.pop(0))
        if first > last:
            raise Error(f"ERR Start slot number {first} is greater than end slot number {last}.")
        for a, b in slots:
            if a <= last and first <= b:
                raise Error(f"ERR Slot range {first}-{last} overlaps with previous range {a}-{b}.")
        slots.append((first, last))
    if not slots:
        raise Error("ERR No slot ranges specified")
    return slots


def _parse_slot(argument: bytes) -> int:
    try:
        slot = integer(argument)
    except Error:
        slot = -1
    if not 0 <= slot < SLOTS:
        raise Error("ERR Invalid or out of range slot")
    return slot


def _check_slots_can_be_exported(node: Node, slots: Slots) -> None:
    """Raise `Error` unless this shard owns all the slots and none of them is migrating."""
    own = [node.shard.slots.owns(slot) for first, last in slots for slot in range(first, last + 1)]
    if not any(own):
        raise Error("ERR Slots are not served by this node.")
    if not all(own):
        raise Error("ERR Requested slots span multiple shards")
    leaving = node.mover.exports.outgoing_slots()
    for first, last in slots:
        for slot in range(first, last + 1):
            if slot_in_ranges(slot, leaving):
                raise Error(f"ERR I am already migrating slot {slot}.")


def _ranges_overlap(some: Slots, others: Slots) -> bool:
    return any(a <= last and first <= b for a, b in some for first, last in others)


def _resolve_target_shard(node: Node, id: bytes) -> str:
    """Return the shard of the node with this id. Raises `Error` if it cannot import slots."""
    if len(id) != _NODE_ID_LENGTH:
        raise Error(f"ERR Invalid node name: {quote_for_error(id)}")
    shards = {node_id(name): node.cluster.shard_of(name) for name in node.cluster.addresses}
    if id not in shards:
        raise Error(f"ERR Unknown node name: {quote_for_error(id)}")
    if shards[id] == node.context.shard:
        raise Error("ERR Target node can not be this node.")
    why = node.mover.refusal_reason(shards[id])
    if why:
        raise Error(f"ERR {why}")
    return shards[id]


@COMMANDS.command("CLUSTER|CANCELSLOTMIGRATIONS", 2, _FLAGS)
def _cluster_cancelslotmigrations(node: Node, session: Connection, command: Command) -> None:
    """Abort the moves of slots from this shard."""
    if node.mover.exports.under_way:
        node.mover.exports.cancel()
        session.reply(OK)
    else:
        session.reply(Error("ERR No migrations ongoing"))


@cluster_subcommand(COMMANDS, "GETSLOTMIGRATIONS")
def _cluster_getslotmigrations(node: Node) -> Any:
    """Return the slot migrations that this node has run as a primary, newest first."""
    return [
        Map(
            [
                (b"name", job.name.encode()),
                (b"operation", job.operation.encode()),
                (b"slot_ranges", b" ".join(b"%d-%d" % (a, b) for a, b, _ in job.slots)),
                (b"target_node", _primary_id(node, job.target)),
                (b"source_node", _primary_id(node, job.source)),
                (b"create_time", job.created_ms // 1000),
                (b"last_update_time", job.updated_ms // 1000),
                (b"last_ack_time", job.updated_ms // 1000),
                (b"state", job.state.encode()),
                (b"message", job.message.encode()),
                (b"cow_size", 0),  # nothing is forked
                (b"remaining_repl_size", 0),
            ]
        )
        for job in node.mover.jobs.all
    ]


def _primary_id(node: Node, shard: str) -> bytes:
    leader = leader_of(node, shard)
    return b"" if leader is None else node_id(leader)
