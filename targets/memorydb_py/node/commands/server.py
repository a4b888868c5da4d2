"""MEMORY and minor server commands such as LASTSAVE. The engine implements MEMORY USAGE."""

from typing import Any

from harness.redis.resp import OK, Command, Double, Error, Map, Simple
from targets.engine.parsing import integer
from targets.engine.table import ONE
from targets.memorydb_py.node.commands.information import VERSION, emulated_redis_version
from targets.memorydb_py.node.commands.table import (
    Commands,
    add_container,
    as_command_handler,
    text_reply,
)
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()


@COMMANDS.command("MEMORY|STATS", 2)
def _memory_stats(node: Node, session: Connection, command: Command) -> None:
    """Return the process's memory usage; the dataset size is estimated from growth since start."""
    usage, keys = node.context.usage(), len(node.engine.keys)
    clients = sum(each.unsent_bytes + each.unexecuted_bytes for each in node.sessions.values())
    data = max(0, usage.memory - node.first_memory - clients)
    fields: dict[str, Any] = {
        "peak.allocated": usage.memory_peak,
        "total.allocated": usage.memory,
        "startup.allocated": node.first_memory,
        "clients.normal": clients,
        "overhead.total": usage.memory - data,
        "keys.count": keys,
        "keys.bytes-per-key": data // keys if keys else 0,
        "dataset.bytes": data,
        "dataset.percentage": Double(100 * data / max(1, usage.memory - node.first_memory)),
        "peak.percentage": Double(100 * usage.memory / max(1, usage.memory_peak)),
        "db.0": Map([(b"keys", keys), (b"expires", node.engine.keys.expiring)]),
    }
    session.reply(Map((name.encode(), value) for name, value in fields.items()))


@COMMANDS.command("MEMORY|DOCTOR", 2)
def _memory_doctor(node: Node, session: Connection, command: Command) -> None:
    """Return a human-readable summary of the process's memory usage."""
    usage = node.context.usage()
    now, peak = usage.memory >> 20, usage.memory_peak >> 20
    session.reply(text_reply(f"The node has {now} MB, and had {peak} at most.\n"))


@COMMANDS.command("MEMORY|MALLOC-STATS", 2)
def _memory_malloc_stats(node: Node, session: Connection, command: Command) -> None:
    """Return the message that Redis returns when it is built without jemalloc."""
    session.reply(text_reply("Stats not supported for the current allocator"))


@COMMANDS.command("MEMORY|PURGE", 2)
def _memory_purge(node: Node, session: Connection, command: Command) -> None:
    """Do nothing, as Redis without jemalloc."""
    session.reply(OK)


@COMMANDS.command("LASTSAVE", 1, "loading stale fast")
def _lastsave_command(node: Node, session: Connection, command: Command) -> None:
    """Return the current time, because every acknowledged write is already durable in the log."""
    session.reply(node.time_ms() // 1000)


@COMMANDS.command("BGSAVE", -1, "admin noscript no_async_loading")
def _bgsave_command(node: Node, session: Connection, command: Command) -> None:
    session.reply(Simple(b"Nothing to save: the log has all that was acknowledged"))


add_container(COMMANDS, "MODULE")


@COMMANDS.command("MODULE|LIST", 2, "admin noscript")
def _module_list(node: Node, session: Connection, command: Command) -> None:
    """Return the modules: a node has none."""
    session.reply([])


@COMMANDS.command("LOLWUT", -1, "readonly fast")
@as_command_handler
def _lolwut_command(node: Node, session: Connection, command: Command) -> bytes:
    if len(command) > 2 and command[1].upper() == b"VERSION":
        integer(command[2])
    return text_reply(f"memorydb_py {VERSION}, Redis ver. {emulated_redis_version(node)}\n")


@COMMANDS.command("ASKING", 1, "fast")
def _asking_command(node: Node, session: Connection, command: Command) -> None:
    """Do nothing: slots migrate atomically, so no node sends an ASK redirection."""
    session.reply(OK)


@COMMANDS.command("MOVE", 3, "write fast", ONE)
@COMMANDS.command("SWAPDB", 3, "write fast")
def _reject_cross_database_command(node: Node, session: Connection, command: Command) -> None:
    session.reply(Error(f"ERR {command[0].upper().decode()} is not allowed in cluster mode"))
