"""Small commands about the server, which tools ask."""

from __future__ import annotations

from harness.redis.resp import OK, Command, Error, Simple
from targets.engine.parsing import integer
from targets.engine.table import ONE
from targets.memorydb_py.node.commands.information import VERSION, compatible
from targets.memorydb_py.node.commands.table import Commands, add_container, replying
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()


@COMMANDS.command("LASTSAVE", 1, "loading stale fast")
def _lastsave(node: Node, session: Connection, command: Command) -> None:
    """Return the time: whatever was acknowledged is saved, in the log."""
    session.reply(node.time_ms() // 1000)


@COMMANDS.command("BGSAVE", -1, "admin noscript no_async_loading")
def _bgsave(node: Node, session: Connection, command: Command) -> None:
    session.reply(Simple(b"Nothing to save: the log has all that was acknowledged"))


add_container(COMMANDS, "MODULE")


@COMMANDS.command("MODULE|LIST", 2, "admin noscript")
def _modules(node: Node, session: Connection, command: Command) -> None:
    """Return the modules: a node has none."""
    session.reply([])


@COMMANDS.command("LOLWUT", -1, "readonly fast")
@replying
def _lolwut(node: Node, session: Connection, command: Command) -> bytes:
    if len(command) > 2 and command[1].upper() == b"VERSION":
        integer(command[2])
    return f"memorydb_py {VERSION}, Redis ver. {compatible(node)}\n".encode()


@COMMANDS.command("ASKING", 1, "fast")
def _asking(node: Node, session: Connection, command: Command) -> None:
    """Do nothing: slots move all at once, so no node answers ASK."""
    session.reply(OK)


@COMMANDS.command("MOVE", 3, "write fast", ONE)
@COMMANDS.command("SWAPDB", 3, "write fast")
def _other_database(node: Node, session: Connection, command: Command) -> None:
    session.reply(Error(f"ERR {command[0].upper().decode()} is not allowed in cluster mode"))
