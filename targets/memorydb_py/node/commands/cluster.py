"""The CLUSTER subcommands that report the topology and the keys of a slot."""

import hashlib
from collections.abc import Callable, Collection
from functools import wraps
from itertools import islice
from typing import Any

from harness.redis.resp import OK, Command, Error, Map
from harness.topology import SLOTS, slot_of
from targets.engine.parsing import integer
from targets.engine.protocol import SlotIndex
from targets.memorydb_py.node.commands.table import Commands, add_container, may_be_slow, text_reply
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "stale"
NO_SLOT_OR_NUMBER = "ERR Invalid slot or number of keys"

add_container(COMMANDS, "CLUSTER")


def node_id(name: str) -> bytes:
    """Return the id of a node: 40 hexadecimal digits, unchanged by restarts."""
    return hashlib.sha1(f"memorydb_py/{name}".encode()).hexdigest().encode()


def cluster_subcommand(
    table: Commands, name: str
) -> Callable[[Callable[[Node], Any]], Callable[[Node], Any]]:
    """Return a decorator that registers a CLUSTER subcommand without arguments.

    The decorated function takes the node and returns the reply.
    """

    def register(reply_of: Callable[[Node], Any]) -> Callable[[Node], Any]:
        @table.command(f"CLUSTER|{name}", 2, _FLAGS)
        @wraps(reply_of)
        def handle_subcommand(node: Node, session: Connection, command: Command) -> None:
            session.reply(reply_of(node))

        return reply_of

    return register


@COMMANDS.command("CLUSTER|KEYSLOT", 3, _FLAGS)
def _cluster_keyslot(node: Node, session: Connection, command: Command) -> None:
    """<key>: return the slot of a key."""
    session.reply(slot_of(command[2]))


@COMMANDS.command("CLUSTER|COUNTKEYSINSLOT", 3, _FLAGS)
@may_be_slow
def _cluster_countkeysinslot(node: Node, session: Connection, command: Command) -> None:
    """<slot>: return the number of keys in a slot."""
    _reply_from_keys_in_slot(node, session, command, len)


@COMMANDS.command("CLUSTER|GETKEYSINSLOT", 4, _FLAGS)
@may_be_slow
def _cluster_getkeysinslot(node: Node, session: Connection, command: Command) -> None:
    """<slot> <count>: return at most <count> keys of a slot."""

    def take_requested_keys(keys: Collection[bytes]) -> list[bytes]:
        max_keys = integer(command[3])
        if max_keys < 0:
            raise Error(NO_SLOT_OR_NUMBER)
        return list(islice(keys, max_keys))

    _reply_from_keys_in_slot(node, session, command, take_requested_keys, NO_SLOT_OR_NUMBER)


def _reply_from_keys_in_slot(
    node: Node,
    session: Connection,
    command: Command,
    build_reply: Callable[[Collection[bytes]], Any],
    invalid_slot_message: str = "ERR Invalid slot",
) -> None:
    """Reply with `build_reply(keys in the slot)` once all pending writes are committed."""
    if not node.serving:
        session.reply(Error("CLUSTERDOWN The cluster is down"))
        return
    try:
        slot = integer(command[2])
        if not 0 <= slot < SLOTS:
            raise Error(invalid_slot_message)
        keys = node.engine.keys
        if isinstance(keys, SlotIndex):
            reply = build_reply(keys.keys_in_slot(slot))
        else:
            reply = build_reply([key for key in keys if slot_of(key) == slot])
    except Error as e:
        reply = e
    # The reply may reveal any uncommitted write, so it is held until all of them commit.
    session.reply(reply, node.shard.tracker.last_uncommitted_position)


def leader_of(node: Node, shard: str) -> str | None:
    """Return the primary of a shard, as far as a node knows, or None."""
    if shard == node.context.shard:
        if node.serving:
            return node.host.name
        return node.shard.election.leader if node.shard.election.has_recent_primary else None
    shard_info = node.cluster.shards.get(shard)
    return None if shard_info is None else shard_info.leader


def _shard_node_names(node: Node, shard: str) -> list[str]:
    """Return the names of a shard's nodes, the primary first."""
    leader = leader_of(node, shard)
    return sorted(node.cluster.nodes_of(shard), key=lambda name: (name != leader, name))


@cluster_subcommand(COMMANDS, "SLOTS")
def _cluster_slots(node: Node) -> Any:
    """Return the ranges of slots, each with its nodes."""
    slot_ranges = []
    for first, last, shard in node.cluster.owned_slot_ranges():
        if leader_of(node, shard) is None:
            continue
        nodes = []
        for name in _shard_node_names(node, shard):
            if not node.cluster.is_connected(name) and name != leader_of(node, shard):
                continue
            host, port = node.cluster.addresses[name]
            nodes.append([host.encode(), port, node_id(name), Map()])
        if nodes:
            slot_ranges.append([first, last, *nodes])
    return slot_ranges


@cluster_subcommand(COMMANDS, "SHARDS")
def _cluster_shards(node: Node) -> Any:
    """Return the shards, with their nodes."""
    shards = []
    for shard, shard_info in sorted(node.cluster.shards.items()):
        leader = leader_of(node, shard)
        offset = node.shard.progress.n if shard == node.context.shard else shard_info.n
        nodes = []
        for name in _shard_node_names(node, shard):
            host, port = node.cluster.addresses[name]
            nodes.append(
                Map(
                    [
                        (b"id", node_id(name)),
                        (b"port", port),
                        (b"ip", host.encode()),
                        (b"endpoint", host.encode()),
                        (b"role", b"master" if name == leader else b"replica"),
                        (b"replication-offset", offset),
                        (b"health", b"online" if node.cluster.is_connected(name) else b"fail"),
                    ]
                )
            )
        slots = [
            n
            for first, last, its in node.cluster.owned_slot_ranges()
            if its == shard
            for n in (first, last)
        ]
        shards.append(Map([(b"slots", slots), (b"nodes", nodes)]))
    return shards


@cluster_subcommand(COMMANDS, "NODES")
def _cluster_nodes(node: Node) -> Any:
    """Return the nodes, with their roles and slots, one per line."""
    lines = []
    ranges = node.cluster.owned_slot_ranges()
    for name in sorted(node.cluster.addresses):
        shard = node.cluster.shard_of(name)
        leader = leader_of(node, shard)
        host, port = node.cluster.addresses[name]
        flags = "master" if name == leader else "slave"
        flags = f"myself,{flags}" if name == node.host.name else flags
        connected = node.cluster.is_connected(name)
        state = "connected" if connected else "disconnected"
        flags = flags if connected else f"{flags},fail"
        primary = "-" if name == leader or leader is None else node_id(leader).decode()
        range_texts = [
            f" {a}-{b}" if a < b else f" {a}" for a, b, owner in ranges if owner == shard
        ]
        slots = "".join(range_texts) if name == leader else ""
        lines.append(
            f"{node_id(name).decode()} {host}:{port}@{port} {flags} {primary} 0 0 "
            f"{_shard_epoch(node, shard)} {state}{slots}\n"
        )
    return text_reply("".join(lines))


def _shard_epoch(node: Node, shard: str) -> int:
    shard_info = node.cluster.shards.get(shard)
    return 0 if shard_info is None else shard_info.epoch


@cluster_subcommand(COMMANDS, "INFO")
def _cluster_info(node: Node) -> Any:
    """Return the state of the cluster."""
    served = assigned = 0
    for first, last, shard in node.cluster.owned_slot_ranges():
        assigned += last + 1 - first
        served += last + 1 - first if leader_of(node, shard) is not None else 0
    fields = {
        "cluster_state": "ok" if served == SLOTS else "fail",
        "cluster_slots_assigned": assigned,
        "cluster_slots_ok": served,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": assigned - served,
        "cluster_known_nodes": len(node.cluster.addresses),
        "cluster_size": len(node.cluster.shards),
        "cluster_current_epoch": node.shard.progress.epoch,
        "cluster_my_epoch": node.shard.progress.epoch,
    }
    return text_reply("".join(f"{key}:{value}\r\n" for key, value in fields.items()))


@COMMANDS.command("CLUSTER|FORGET", 3, "admin no_async_loading stale")
def _cluster_forget(node: Node, session: Connection, command: Command) -> None:
    """<id>: forget a node that was stopped and will not come back."""
    names = {node_id(name): name for name in node.cluster.addresses}
    name = names.get(command[2])
    if name is None:
        session.reply(Error(f"ERR Unknown node {command[2].decode(errors='replace')}"))
    elif name == node.host.name:
        session.reply(Error("ERR I tried hard but I can't forget myself..."))
    elif node.cluster.is_connected(name):
        session.reply(Error("ERR The node is connected to the log: stop it first"))
    elif node.cluster.is_last_node_of_shard(name):
        session.reply(Error("ERR It is the last node of a shard that owns slots"))
    else:
        node.cluster.forget_node(name)
        session.reply(OK)


@COMMANDS.command("CLUSTER|RESET", -2, "admin noscript stale")
def _cluster_reset(node: Node, session: Connection, command: Command) -> None:
    """Return an error: a node's state is determined by the transaction log."""
    session.reply(Error("ERR CLUSTER RESET can't be called: the log says what a node has"))


@cluster_subcommand(COMMANDS, "LINKS")
def _cluster_links(node: Node) -> Any:
    """Return the links to other nodes: none, as nodes talk through the log."""
    return []


@cluster_subcommand(COMMANDS, "MYID")
def _cluster_myid(node: Node) -> Any:
    """Return the id of this node."""
    return node_id(node.host.name)
