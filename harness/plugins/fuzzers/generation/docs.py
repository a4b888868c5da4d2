"""Reads the syntax of commands from a server's COMMAND DOCS and COMMAND INFO."""

from collections.abc import Sequence
from typing import Any

import msgspec

from harness.redis.command_table import command_entries


class Argument(msgspec.Struct, frozen=True):
    """An argument as COMMAND DOCS describes it."""

    name: str
    type: str
    token: str | None = None
    flags: frozenset[str] = frozenset()
    arguments: tuple[Argument, ...] = ()


class CommandDoc(msgspec.Struct, frozen=True):
    """A command as COMMAND DOCS describes it.

    Attributes:
        words: The name of the command, and its subcommand if any.
        group: The command's group, such as `string` or `hash`.
    """

    words: tuple[str, ...]
    group: str
    writes: bool
    arguments: tuple[Argument, ...]


def read_docs(docs: Sequence[Any], info: Sequence[Any]) -> list[CommandDoc]:
    """Return the commands that read or write keys, sorted by name.

    Args:
        docs: The reply to COMMAND DOCS, in RESP2.
        info: The reply to COMMAND INFO, in RESP2.
    """
    flags = {name: frozenset(entry[2]) for name, entry in command_entries(info)}
    found: list[CommandDoc] = []
    for name, doc in _field_value_pairs(docs):
        _parse_command_doc(name, dict(_field_value_pairs(doc)), flags, found)
    return sorted(found, key=lambda each: each.words)


def _field_value_pairs(flat: Sequence[Any]) -> list[tuple[str, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def _parse_command_doc(
    name: str, doc: dict[str, Any], flags: dict[str, frozenset[str]], into: list[CommandDoc]
) -> None:
    """Append a command and its subcommands to `into`, if they read or write keys."""
    for subcommand, subcommand_doc in _field_value_pairs(doc.get("subcommands", ())):
        _parse_command_doc(subcommand, dict(_field_value_pairs(subcommand_doc)), flags, into)
    command_flags = flags.get(name.upper(), frozenset())
    usable = command_flags & {"readonly", "write"} and not command_flags & {"admin", "pubsub"}
    usable = usable and ("noscript" not in command_flags or "blocking" in command_flags)
    arguments = tuple(
        _parse_argument(dict(_field_value_pairs(each))) for each in doc.get("arguments", ())
    )
    if usable and any(_has_key(argument) for argument in arguments):
        words = tuple(name.upper().split("|"))
        into.append(CommandDoc(words, doc.get("group", ""), "write" in command_flags, arguments))


def _parse_argument(doc: dict[str, Any]) -> Argument:
    return Argument(
        name=doc["name"],
        type=doc["type"],
        token=doc.get("token"),
        flags=frozenset(doc.get("flags", ())),
        arguments=tuple(
            _parse_argument(dict(_field_value_pairs(each))) for each in doc.get("arguments", ())
        ),
    )


def _has_key(argument: Argument) -> bool:
    return argument.type == "key" or any(map(_has_key, argument.arguments))


def has_several_keys(command: CommandDoc) -> bool:
    """Return whether a command may name more than one key."""
    keyed = [argument for argument in command.arguments if _has_key(argument)]
    return len(keyed) > 1 or any("multiple" in argument.flags for argument in keyed)


def fill_in_subcommands(info: Sequence[Any], fallback: Sequence[Any]) -> list[Any]:
    """Add the subcommands from the COMMAND reply `fallback` to entries that list no subcommands."""
    parts = {entry[0]: entry[9] for entry in fallback if len(entry) > 9}
    return [
        [*entry, *[[]] * (9 - len(entry)), parts.get(entry[0], [])] if len(entry) < 10 else entry
        for entry in info
    ]
