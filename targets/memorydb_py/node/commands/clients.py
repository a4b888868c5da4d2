"""The CLIENT subcommands that list, name, pause, unblock and close client connections."""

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
    text_reply,
)
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "noscript loading stale"
_ADMIN_FLAGS = f"admin {_FLAGS}"
_CLIENT_TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")
PAUSE_MS_MAX = 1 << 40
Filter = Callable[[Connection], bool]

INVALID_CLIENT_NAME = Error(
    "ERR Client names cannot contain spaces, newlines or special characters."
)

add_container(COMMANDS, "CLIENT")


def is_valid_client_name(word: bytes) -> bool:
    """Return whether a name has only printable ASCII and no spaces, as CLIENT LIST needs."""
    return all(33 <= byte <= 126 for byte in word)


@COMMANDS.command("CLIENT|ID", 2, _FLAGS)
def _client_id(node: Node, session: Connection, command: Command) -> None:
    """Return the number of this connection."""
    session.reply(session.number)


@COMMANDS.command("CLIENT|GETNAME", 2, _FLAGS)
def _client_getname(node: Node, session: Connection, command: Command) -> None:
    """Return the name of this connection."""
    session.reply(session.name or None)


@COMMANDS.command("CLIENT|SETNAME", 3, _FLAGS)
def _client_setname(node: Node, session: Connection, command: Command) -> None:
    """<name>: give this connection a name."""
    if not is_valid_client_name(command[2]):
        session.reply(INVALID_CLIENT_NAME)
    else:
        session.name = command[2]
        session.reply(OK)


@COMMANDS.command("CLIENT|SETINFO", 4, _FLAGS)
def _client_setinfo(node: Node, session: Connection, command: Command) -> None:
    """(LIB-NAME|LIB-VER) <value>: set name or version of the client's library."""
    if command[2].upper() not in (b"LIB-NAME", b"LIB-VER"):
        session.reply(Error("ERR Unrecognized option for CLIENT SETINFO"))
    elif not is_valid_client_name(command[3]):
        attribute = command[2].lower().decode()
        session.reply(
            Error(f"ERR {attribute} cannot contain spaces, newlines or special characters.")
        )
    else:
        session.library[command[2][4:].lower()] = command[3]
        session.reply(OK)


@COMMANDS.command("CLIENT|INFO", 2, _FLAGS)
def _client_info(node: Node, session: Connection, command: Command) -> None:
    """Return the state of this connection."""
    session.reply(text_reply(_client_list_line(node, session, command)))


@COMMANDS.command("CLIENT|LIST", -2, _ADMIN_FLAGS)
def _client_list(node: Node, session: Connection, command: Command) -> None:
    """[TYPE (NORMAL|MASTER|REPLICA|PUBSUB) | ID <id> ...]: return the state of connections."""
    arguments = command[2:]
    is_selected: Filter = lambda each: True  # noqa: E731
    try:
        if arguments and arguments[0].upper() == b"ID" and len(arguments) > 1:
            wanted = [integer(argument, "ERR Invalid client ID") for argument in arguments[1:]]
            is_selected = lambda each: each.number in wanted  # noqa: E731
        elif arguments:
            if arguments[0].upper() != b"TYPE" or len(arguments) != 2:
                raise BadSyntax
            is_selected = _client_type_filter(arguments[1])
    except Error as e:
        session.reply(e)
        return
    lines = [
        _client_list_line(node, client, command if client is session else ())
        for client in node.sessions.values()
        if is_selected(client)
    ]
    session.reply(text_reply("".join(lines)))


def _client_type_filter(argument: bytes) -> Filter:
    """Return a filter that selects the connections of a client type.

    Raises `Error` for an unknown type. Nodes do not connect to each other, so the types `master`
    and `replica` select nothing.
    """
    wanted = argument.lower()
    if wanted not in _CLIENT_TYPES:
        raise Error(f"ERR Unknown client type '{argument.decode('latin-1')}'")
    return lambda each: wanted == (b"pubsub" if each.subscriptions else b"normal")


def _client_list_line(node: Node, session: Connection, executing: Command) -> str:
    """Return the line of CLIENT LIST that describes a connection.

    Args:
        executing: The connection's running command, or (). Except in Valkey 8 and later, its size
            counts towards the query buffer (`qbuf`).
    """
    counts_in_query_buffer = executing and not node.settings.version.since(valkey=(8, 0))
    # The flag `b` does not use `session.blocked`, which also covers postponed commands that have
    # not started.
    flags = "O" if session.number in node.activity.monitors else ""
    if node.blocking.is_blocked(session):
        flags += "b"
    return (
        session.client_list_line(
            node.host.spent_ns(), flags, len(pack(executing)) if counts_in_query_buffer else 0
        )
        + "\n"
    )


@COMMANDS.command("CLIENT|KILL", -3, _ADMIN_FLAGS)
def _client_kill(node: Node, session: Connection, command: Command) -> None:
    """<ip:port> | (ID|ADDR|LADDR|MAXAGE|TYPE|USER|SKIPME) <value> ...: close connections."""
    arguments = command[2:]
    # The old form, `CLIENT KILL ip:port`, replies OK or an error instead of a count.
    old_form = len(arguments) == 1
    try:
        filters, skips_me = (
            ([_address_filter(arguments[0])], False)
            if old_form
            else _parse_kill_filters(node, arguments)
        )
    except Error as e:
        session.reply(e)
        return
    victims = [
        client
        for client in node.sessions.values()
        if all(fits(client) for fits in filters) and not (skips_me and client is session)
    ]
    if old_form:
        session.reply(OK if victims else Error("ERR No such client"))
    else:
        session.reply(len(victims))
    disconnect(session, victims)


def _address_filter(argument: bytes, end: str = "peername") -> Filter:
    return lambda each: each.address(end).encode() == argument


def _parse_kill_filters(node: Node, arguments: Command) -> tuple[list[Filter], bool]:
    """Return the filters of CLIENT KILL, and whether SKIPME spares the calling connection.

    Raises `Error` for invalid arguments.
    """
    filters: list[Filter] = []
    skips_me = True
    if len(arguments) % 2:
        raise BadSyntax
    for option, value in zip(arguments[::2], arguments[1::2], strict=True):
        match option.upper():
            case b"ID":
                number = _parse_positive_integer(value, "client-id")
                filters.append(lambda each, number=number: each.number == number)  # type: ignore[misc]
            case b"ADDR":
                filters.append(_address_filter(value))
            case b"LADDR":
                filters.append(_address_filter(value, "sockname"))
            case b"MAXAGE" if node.settings.version.since((7, 4), (8, 0)):
                # Parsed twice, because a non-integer and a non-positive age have different errors.
                integer(value, "ERR maxage is not an integer or out of range")
                before = asyncio.get_running_loop().time() - _parse_positive_integer(
                    value, "maxage"
                )
                filters.append(lambda each, before=before: each.since <= before)  # type: ignore[misc]
            case b"TYPE":
                filters.append(_client_type_filter(value))
            case b"USER":
                if value not in node.guard.users:
                    raise Error(f"ERR No such user '{value.decode('latin-1')}'")
                filters.append(lambda each, name=value: each.user.name == name)  # type: ignore[misc]
            case b"SKIPME" if value.upper() in (b"YES", b"NO"):
                skips_me = value.upper() == b"YES"
            case _:
                raise BadSyntax
    return filters, skips_me


def _parse_positive_integer(argument: bytes, option_name: str) -> int:
    error_message = f"ERR {option_name} should be greater than 0"
    if (number := integer(argument, error_message)) <= 0:
        raise Error(error_message)
    return number


@COMMANDS.command("CLIENT|PAUSE", -3, _ADMIN_FLAGS)
@as_command_handler
def _client_pause(node: Node, session: Connection, command: Command) -> bytes:
    """<ms> [WRITE|ALL]: let commands wait, all or those that may write."""
    mode = command[3].upper() if len(command) > 3 else b"ALL"
    if len(command) > 4:
        raise wrong_subcommand_args(command)
    if mode not in (b"WRITE", b"ALL"):
        raise Error("ERR CLIENT PAUSE mode must be WRITE or ALL")
    ms = integer(command[2], "ERR timeout is not an integer or out of range")
    if ms < 0:
        raise Error("ERR timeout is negative")
    node.pauses.pause(min(ms, PAUSE_MS_MAX), of_all=mode == b"ALL")
    return OK


@COMMANDS.command("CLIENT|UNPAUSE", 2, _ADMIN_FLAGS)
def _client_unpause(node: Node, session: Connection, command: Command) -> None:
    """End a pause."""
    node.pauses.unpause()
    session.reply(OK)


@COMMANDS.command("CLIENT|UNBLOCK", -3, _ADMIN_FLAGS)
def _client_unblock(node: Node, session: Connection, command: Command) -> None:
    """<id> [TIMEOUT|ERROR]: unblock a client with its reply at the time-out, or with an error."""
    reason = command[3].upper() if len(command) > 3 else b"TIMEOUT"
    if len(command) > 4:
        session.reply(wrong_subcommand_args(command))
        return
    if reason not in (b"TIMEOUT", b"ERROR"):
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
    error = Error("UNBLOCKED client unblocked via CLIENT UNBLOCK") if reason == b"ERROR" else None
    node.blocking.time_out(other, error)
    session.reply(1)


@COMMANDS.command("CLIENT|REPLY", 3, _FLAGS)
def _client_reply(node: Node, session: Connection, command: Command) -> None:
    """(ON|OFF|SKIP): set whether this connection gets replies."""
    mode = command[2].upper()
    if mode == b"ON":
        session.replies_wanted = "on"
        session.reply(OK)
    elif mode == b"OFF":
        session.replies_wanted = "off"
    elif mode == b"SKIP":
        session.replies_wanted = "skip" if session.replies_wanted == "on" else "off"
    else:
        session.reply(BadSyntax())


@COMMANDS.command("CLIENT|NO-EVICT", 3, _ADMIN_FLAGS)
def _client_no_evict(node: Node, session: Connection, command: Command) -> None:
    """(ON|OFF): do nothing, as clients are never evicted."""
    session.reply(OK if command[2].upper() in (b"ON", b"OFF") else BadSyntax())
