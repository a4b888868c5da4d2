"""COMMAND: the commands of the server, with their arity, flags, keys and documentation."""

from collections.abc import Sequence
from typing import Any

from harness.redis.globs import matches_glob
from harness.redis.resp import BadSyntax, Command, Error, Members, Simple
from targets.engine.introspection.descriptions import (
    Table,
    command_docs_reply,
    command_info_reply,
    command_names,
)
from targets.engine.introspection.permissions import categories_of, key_flags
from targets.engine.table import find
from targets.memorydb_py.node.commands.table import Commands, add_container, as_command_handler
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "loading stale"


add_container(COMMANDS, "COMMAND")


@COMMANDS.command("COMMAND", -1, _FLAGS)
def _command_info_for_all(node: Node, session: Connection, command: Command) -> None:
    session.reply(command_info_reply(node.table, command_names(node.table)))


@COMMANDS.command("COMMAND|INFO", -2, _FLAGS)
def _command_info(node: Node, session: Connection, command: Command) -> None:
    """[<name> ...]: return arity, flags and positions of keys."""
    session.reply(command_info_reply(node.table, command[2:] or command_names(node.table)))


@COMMANDS.command("COMMAND|COUNT", 2, _FLAGS)
def _command_count(node: Node, session: Connection, command: Command) -> None:
    """Return the number of commands."""
    session.reply(len(command_names(node.table)))


@COMMANDS.command("COMMAND|LIST", -2, _FLAGS)
def _command_list(node: Node, session: Connection, command: Command) -> None:
    """[FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]: return names of commands."""
    arguments = command[2:]
    names = [name.lower() for name in node.table]
    if arguments:
        filter_kind = (
            arguments[1].upper()
            if len(arguments) == 3 and arguments[0].upper() == b"FILTERBY"
            else b""
        )
        if filter_kind == b"PATTERN":
            names = [name for name in names if matches_glob(name, arguments[2].lower())]
        elif filter_kind == b"MODULE":
            names = []
        elif filter_kind == b"ACLCAT":
            table, wanted = node.table, arguments[2].lower().decode("latin-1")
            names = [n for n in names if wanted in categories_of(table[n.upper()])]
        else:
            session.reply(BadSyntax())
            return
    session.reply(names)


@COMMANDS.command("COMMAND|DOCS", -2, _FLAGS)
def _command_docs(node: Node, session: Connection, command: Command) -> None:
    """[<name> ...]: return the documentation of commands."""
    session.reply(command_docs_reply(node.table, command[2:] or command_names(node.table)))


@COMMANDS.command("COMMAND|GETKEYS", -4, _FLAGS)
@as_command_handler
def _command_getkeys(node: Node, session: Connection, command: Command) -> list[bytes]:
    """<command> <arg> ...: return the keys of a command."""
    return [key for key, _ in _keys_with_access_flags(node.table, command[2:])]


@COMMANDS.command("COMMAND|GETKEYSANDFLAGS", -4, _FLAGS)
@as_command_handler
def _command_getkeysandflags(node: Node, session: Connection, command: Command) -> list[Any]:
    """<command> <arg> ...: return the keys of a command, and what it does to each."""
    return [
        [key, Members(Simple(flag.encode()) for flag in flags)]
        for key, flags in _keys_with_access_flags(node.table, command[2:])
    ]


def _keys_with_access_flags(table: Table, command: Command) -> list[tuple[bytes, Sequence[str]]]:
    spec = find(table, command)
    if spec is None:
        raise Error("ERR Invalid command specified")
    if not spec.has_valid_arity(command):
        raise Error("ERR Invalid number of arguments specified for command")
    keys = key_flags(spec, command)
    if not keys and not spec.nested:
        raise Error("ERR The command has no key arguments")
    return keys
