"""Node commands that Valkey 8 has but Redis 7.0 lacks."""

from dataclasses import replace

from harness.redis.resp import OK, BadSyntax, Command, Error
from targets.engine.parsing import integer
from targets.memorydb_py.node.commands import replication
from targets.memorydb_py.node.commands.cluster import node_id
from targets.memorydb_py.node.commands.table import Commands
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

# Valkey 8 allows WAIT in scripts.
COMMANDS[b"WAIT"] = replace(replication.COMMANDS[b"WAIT"], flags=(), noscript=False)


@COMMANDS.command("WAITAOF", 4)
def _waitaof_command(node: Node, session: Connection, command: Command) -> None:
    """Behave like WAIT, because every write that a node shows is already durable in the log."""
    try:
        if integer(command[1]) not in (0, 1):
            raise Error("ERR value is out of range, value must between 0 and 1")
    except Error as e:
        session.reply(e)
    else:
        replication.wait_for_replicas(node, session, command, lambda replicas: [1, replicas])


@COMMANDS.command("CLIENT|NO-TOUCH", 3, "noscript loading stale")
def _client_no_touch(node: Node, session: Connection, command: Command) -> None:
    """(ON|OFF): do nothing, as no key has a time of access."""
    session.reply(OK if command[2].upper() in (b"ON", b"OFF") else BadSyntax())


@COMMANDS.command("CLIENT|CAPA", -3, "noscript loading stale")
def _client_capa(node: Node, session: Connection, command: Command) -> None:
    """<capability> ...: do nothing, as a node redirects every client."""
    session.reply(OK)


@COMMANDS.command("CLUSTER|MYSHARDID", 2, "stale")
def _cluster_myshardid(node: Node, session: Connection, command: Command) -> None:
    """Return the id of this node's shard."""
    session.reply(node_id(f"shards/{node.context.shard}"))
