"""The replies to COMMAND INFO and COMMAND DOCS for the commands of a table."""

from collections.abc import Mapping, Sequence
from typing import Any

from harness.redis.resp import Map, Members, Simple
from targets.engine.introspection.documentation import command_docs_entry, command_tips
from targets.engine.introspection.permissions import categories_of
from targets.engine.table import CommandSpec

Table = Mapping[bytes, CommandSpec[Any]]


def command_names(table: Table) -> list[bytes]:
    """Return the names of commands, without those of subcommands."""
    return [name for name in table if b"|" not in name]


def command_info_reply(table: Table, names: Sequence[bytes]) -> list[Any]:
    """Return the reply to COMMAND INFO."""
    return [_info_entry(table, name.upper()) for name in names]


def command_docs_reply(table: Table, names: Sequence[bytes]) -> Map:
    """Return the reply to COMMAND DOCS."""
    wanted = [name.upper() for name in names]
    return Map((name.lower(), _docs_entry(table, name)) for name in wanted if name in table)


def _subcommands(table: Table, name: bytes) -> list[bytes]:
    """Return the names of a command's subcommands."""
    return [each for each in table if each.startswith(name + b"|")]


def _docs_entry(table: Table, name: bytes) -> Map:
    docs = command_docs_entry(name.decode("latin-1"))
    if parts := _subcommands(table, name):
        docs.append(
            (b"subcommands", Map((part.lower(), _docs_entry(table, part)) for part in parts))
        )
    return docs


def _info_entry(table: Table, name: bytes) -> Any:
    entry = table.get(name)
    if entry is None:
        return None
    flags = Members(Simple(flag.encode()) for flag in entry.flags)
    categories = Members(Simple(f"@{each}".encode()) for each in categories_of(entry))
    parts = [_info_entry(table, part) for part in _subcommands(table, name)]
    return [
        name.lower(),
        entry.arity,
        flags,
        *entry.keys,
        categories,
        Members(command_tips(entry.name)),
        Members(),
        parts or Members(),  # Redis sends an array of subcommands, but an empty set
    ]
