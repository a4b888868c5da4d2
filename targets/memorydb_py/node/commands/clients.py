"""The CLIENT subcommands that list, name, pause, unblock and close client connections."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from harness.redis.resp import OK, BadSyntax, Command, Error, pack
from targets.engine.parsing import integer
from targets.engine.table import wrong_subcommand_args
from targets.memorydb_py.node.commands.table import (
    Commands,
    add_container,
    as_command_handler,
    disconnect,
)
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "noscript loading stale"
_ADMIN = f"admin {_FLAGS}"
_TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")
PAUSE_MS_MAX = 1 << 40
Filter = Callable[[Connection], bool]

INVALID_CLIENT_NAME = Error(
    "ERR Client names cannot contain spaces, newlines or special characters."
)

add_container(COMMANDS, "CLIENT")


def is_name(word: bytes) -> bool:
    """Return whether a name has only printable ASCII and no spaces, as CLIENT LIST needs."""
    return all(33 <= byte <= 126 for byte in word)


@COMMANDS.command("CLIENT|ID", 2, _FLAGS)
def _id(node: Node, session: Connection, command: Command) -> None:
    """Return the number of this connection."""
    session.reply(session.number)


@COMMANDS.command("CLIENT|GETNAME", 2, _FLAGS)
def _getname(node: Node, session: Connection, command: Command) -> None:
    """Return the name of this connection."""
    session.reply(session.name or None)


@COMMANDS.command("CLIENT|SETNAME", 3, _FLAGS)
def _setname(node: Node, session: Connection, command: Command) -> None:
    """<name>: give this connection a name."""
    if not is_name(command[2]):
        session.reply(INVALID_CLIENT_NAME)
    else:
        session.name = command[2]
        session.reply(OK)


@COMMANDS.command("CLIENT|SETINFO", 4, _FLAGS)
def _setinfo(node: Node, session: Connection, command: Command) -> None:
    """(LIB-NAME|LIB-VER) <value>: set name or version of the client's library."""
    if command[2].upper() not in (b"LIB-NAME", b"LIB-VER"):
        session.reply(Error("ERR Unrecognized option for CLIENT SETINFO"))
    elif not is_name(command[3]):
        what = command[2].lower().decode()
        session.reply(Error(f"ERR {what} cannot contain spaces, newlines or special characters."))
    else:
        session.library[command[2][4:].lower()] = command[3]
        session.reply(OK)


@COMMANDS.command("CLIENT|INFO", 2, _FLAGS)
def _info(node: Node, session: Connection, command: Command) -> None:
    """Return the state of this connection."""
    session.reply(_client_list_line(node, session, command).encode())


@COMMANDS.command("CLIENT|LIST", -2, _ADMIN)
def _list(node: Node, session: Connection, command: Command) -> None:
    """[TYPE (NORMAL|MASTER|REPLICA|PUBSUB) | ID <id> ...]: return the state of connections."""
    words = command[2:]
    fits: Filter = lambda each: True  # noqa: E731
    try:
        if words and words[0].upper() == b"ID" and len(words) > 1:
            wanted = [integer(word, "ERR Invalid client ID") for word in words[1:]]
            fits = lambda each: each.number in wanted  # noqa: E731
        elif words:
            if words[0].upper() != b"TYPE" or len(words) != 2:
                raise BadSyntax
            fits = _type_filter(words[1])
    except Error as e:
        session.reply(e)
        return
    lines = [
        _client_list_line(node, each, command if each is session else ())
        for each in node.sessions.values()
        if fits(each)
    ]
    session.reply("".join(lines).encode())


def _type_filter(word: bytes) -> Filter:
    """Return a filter that selects the connections of a client type.

    Raises `Error` for an unknown type. Nodes do not connect to each other, so the types `master`
    and `replica` select nothing.
    """
    wanted = word.lower()
    if wanted not in _TYPES:
        raise Error(f"ERR Unknown client type '{word.decode('latin-1')}'")
    return lambda each: wanted == (b"pubsub" if each.subscriptions else b"normal")


def _client_list_line(node: Node, session: Connection, executing: Command) -> str:
    """Return the line of CLIENT LIST that describes a connection.

    Args:
        executing: The connection's running command, or (). Except in Valkey 8 and later, its size
            counts towards the query buffer (`qbuf`).
    """
    in_buffer = executing and not node.settings.version.since(valkey=(8, 0))
    # Not `session.blocked`, which also covers postponed commands that have not started.
    flags = "O" * (session.number in node.activity.monitors) + "b" * node.blocking.is_blocked(
        session
    )
    return (
        session.client_list_line(
            node.host.spent_ns(), flags, len(pack(executing)) if in_buffer else 0
        )
        + "\n"
    )


@COMMANDS.command("CLIENT|KILL", -3, _ADMIN)
def _kill(node: Node, session: Connection, command: Command) -> None:
    """<ip:port> | (ID|ADDR|LADDR|MAXAGE|TYPE|USER|SKIPME) <value> ...: close connections."""
    words = command[2:]
    # The old form, `CLIENT KILL ip:port`, replies OK or an error instead of a count.
    old_form = len(words) == 1
    try:
        filters, skips_me = (
            ([_address_filter(words[0])], False) if old_form else _filters(node, words)
        )
    except Error as e:
        session.reply(e)
        return
    victims = [
        each
        for each in node.sessions.values()
        if all(fits(each) for fits in filters) and not (skips_me and each is session)
    ]
    if old_form:
        session.reply(OK if victims else Error("ERR No such client"))
    else:
        session.reply(len(victims))
    disconnect(session, victims)


def _address_filter(word: bytes, end: str = "peername") -> Filter:
    return lambda each: each.address(end).encode() == word


def _filters(node: Node, words: Command) -> tuple[list[Filter], bool]:
    """Return the filters of CLIENT KILL, and whether SKIPME spares the calling connection.

    Raises `Error` for invalid arguments.
    """
    filters: list[Filter] = []
    skips_me = True
    if len(words) % 2:
        raise BadSyntax
    for option, value in zip(words[::2], words[1::2], strict=True):
        match option.upper():
            case b"ID":
                number = _positive(value, "client-id")
                filters.append(lambda each, number=number: each.number == number)  # type: ignore[misc]
            case b"ADDR":
                filters.append(_address_filter(value))
            case b"LADDR":
                filters.append(_address_filter(value, "sockname"))
            case b"MAXAGE" if node.settings.version.since((7, 4), (8, 0)):
                # Parsed twice, because a non-integer and a non-positive age have different errors.
                integer(value, "ERR maxage is not an integer or out of range")
                before = asyncio.get_running_loop().time() - _positive(value, "maxage")
                filters.append(lambda each, before=before: each.since <= before)  # type: ignore[misc]
            case b"TYPE":
                filters.append(_type_filter(value))
            case b"USER":
                if value not in node.guard.users:
                    raise Error(f"ERR No such user '{value.decode('latin-1')}'")
                filters.append(lambda each, name=value: each.user.name == name)  # type: ignore[misc]
            case b"SKIPME" if value.upper() in (b"YES", b"NO"):
                skips_me = value.upper() == b"YES"
            case _:
                raise BadSyntax
    return filters, skips_me


def _positive(word: bytes, what: str) -> int:
    wrong = f"ERR {what} should be greater than 0"
    if (number := integer(word, wrong)) <= 0:
        raise Error(wrong)
    return number


@COMMANDS.command("CLIENT|PAUSE", -3, _ADMIN)
@as_command_handler
def _pause(node: Node, session: Connection, command: Command) -> bytes:
    """<ms> [WRITE|ALL]: let commands wait, all or those that may write."""
    mode = command[3].upper() if len(command) > 3 else b"ALL"
    if len(command) > 4:
        raise wrong_subcommand_args(command)
    if mode not in (b"WRITE", b"ALL"):
        raise Error("ERR CLIENT PAUSE mode must be WRITE or ALL")
    ms = integer(command[2], "ERR timeout is not an integer or out of range")
    if ms < 0:
        raise Error("ERR timeout is negative")
    node.pauses.begin(min(ms, PAUSE_MS_MAX), of_all=mode == b"ALL")
    return OK


@COMMANDS.command("CLIENT|UNPAUSE", 2, _ADMIN)
def _unpause(node: Node, session: Connection, command: Command) -> None:
    """End a pause."""
    node.pauses.end()
    session.reply(OK)


@COMMANDS.command("CLIENT|UNBLOCK", -3, _ADMIN)
def _unblock(node: Node, session: Connection, command: Command) -> None:
    """<id> [TIMEOUT|ERROR]: unblock a client with its reply at the time-out, or with an error."""
    how = command[3].upper() if len(command) > 3 else b"TIMEOUT"
    if len(command) > 4:
        session.reply(wrong_subcommand_args(command))
        return
    if how not in (b"TIMEOUT", b"ERROR"):
        session.reply(Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))
        return
    try:
        other = node.sessions.get(integer(command[2]))
    except Error as e:
        session.reply(e)
        return
    if other is None or not node.blocking.is_blocked(other):
        session.reply(0)
        return
    error = Error("UNBLOCKED client unblocked via CLIENT UNBLOCK") if how == b"ERROR" else None
    node.blocking.time_out(other, error)
    session.reply(1)


@COMMANDS.command("CLIENT|REPLY", 3, _FLAGS)
def _reply(node: Node, session: Connection, command: Command) -> None:
    """(ON|OFF|SKIP): set whether this connection gets replies."""
    what = command[2].upper()
    if what == b"ON":
        session.replies_wanted = "on"
        session.reply(OK)
    elif what == b"OFF":
        session.replies_wanted = "off"
    elif what == b"SKIP":
        session.replies_wanted = "skip" if session.replies_wanted == "on" else "off"
    else:
        session.reply(BadSyntax())


@COMMANDS.command("CLIENT|NO-EVICT", 3, _ADMIN)
def _no_evict(node: Node, session: Connection, command: Command) -> None:
    """(ON|OFF): do nothing, as clients are never evicted."""
    session.reply(OK if command[2].upper() in (b"ON", b"OFF") else BadSyntax())
