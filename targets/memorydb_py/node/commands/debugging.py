"""The DEBUG DIGEST command, with which tests and the harness compare nodes' data."""

from harness.redis.resp import Command, Error, Simple
from targets.engine.protocol import DigestEngine
from targets.memorydb_py.node.commands.table import Commands, add_container, may_be_slow
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

add_container(COMMANDS, "DEBUG")


@COMMANDS.command("DEBUG|DIGEST", 2, "admin noscript loading stale")
@may_be_slow
def _debug_digest(node: Node, session: Connection, command: Command) -> None:
    """Return a checksum of all data, once they are committed."""
    shard = node.shard
    if isinstance(node.engine, DigestEngine):
        session.reply(Simple(node.engine.digest()), shard.tracker.last_uncommitted_position)
    else:
        session.reply(Error("ERR this engine has no digest"))
