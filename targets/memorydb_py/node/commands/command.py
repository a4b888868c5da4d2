"""COMMAND: the commands of the server, with their arity, flags, keys and documentation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import BadSyntax, Command, Error, Members, Simple
from targets.engine.datatypes.keys import matches
from targets.engine.introspection.descriptions import (
    Table,
    documentation,
    information,
    names_of,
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
def _all(node: Node, session: Connection, command: Command) -> None:
    session.reply(information(node.table, names_of(node.table)))


@COMMANDS.command("COMMAND|INFO", -2, _FLAGS)
def _command_info(node: Node, session: Connection, command: Command) -> None:
    """[<name> ...]: return arity, flags and positions of keys."""
    session.reply(information(node.table, command[2:] or names_of(node.table)))


@COMMANDS.command("COMMAND|COUNT", 2, _FLAGS)
def _count(node: Node, session: Connection, command: Command) -> None:
    """Return the number of commands."""
    session.reply(len(names_of(node.table)))


@COMMANDS.command("COMMAND|LIST", -2, _FLAGS)
def _list(node: Node, session: Connection, command: Command) -> None:
    """[FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]: return names of commands."""
    words = command[2:]
    names = [name.lower() for name in node.table]
    if words:
        how = words[1].upper() if len(words) == 3 and words[0].upper() == b"FILTERBY" else b""
        if how == b"PATTERN":
            names = [name for name in names if matches(name, words[2].lower())]
        elif how == b"MODULE":
            names = []
        elif how == b"ACLCAT":
            table, wanted = node.table, words[2].lower().decode("latin-1")
            names = [n for n in names if wanted in categories_of(table[n.upper()])]
        else:
            session.reply(BadSyntax())
            return
    session.reply(names)


@COMMANDS.command("COMMAND|DOCS", -2, _FLAGS)
def _command_docs(node: Node, session: Connection, command: Command) -> None:
    """[<name> ...]: return the documentation of commands."""
    session.reply(documentation(node.table, command[2:] or names_of(node.table)))


@COMMANDS.command("COMMAND|GETKEYS", -4, _FLAGS)
@as_command_handler
def _getkeys(node: Node, session: Connection, command: Command) -> list[bytes]:
    """<command> <arg> ...: return the keys of a command."""
    return [key for key, _ in _keys_of(node.table, command[2:])]


@COMMANDS.command("COMMAND|GETKEYSANDFLAGS", -4, _FLAGS)
@as_command_handler
def _getkeysandflags(node: Node, session: Connection, command: Command) -> list[Any]:
    """<command> <arg> ...: return the keys of a command, and what it does to each."""
    return [
        [key, Members(Simple(flag.encode()) for flag in flags)]
        for key, flags in _keys_of(node.table, command[2:])
    ]


def _keys_of(table: Table, command: Command) -> list[tuple[bytes, Sequence[str]]]:
    spec = find(table, command)
    if spec is None:
        raise Error("ERR Invalid command specified")
    if not spec.fits(command):
        raise Error("ERR Invalid number of arguments specified for command")
    keys = key_flags(spec, command)
    if not keys and not spec.nested:
        raise Error("ERR The command has no key arguments")
    return keys
