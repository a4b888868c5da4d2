"""Helpers for registering the commands that a node handles itself, outside the engine."""

import asyncio
from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

from harness.redis.resp import Command, Error, Simple, Verbatim
from targets.engine.table import Table, find
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node, Run

Commands = Table[Run]


def text_reply(text: str) -> Verbatim:
    """Return a report for a human reader, which is a verbatim string in RESP3."""
    return Verbatim(b"txt:" + text.encode())


def as_command_handler(reply_to: Callable[[Node, Connection, Command], Any]) -> Run:
    """Wrap a function that returns its reply or raises `Error` as a command handler."""

    @wraps(reply_to)
    def handle_command(node: Node, session: Connection, command: Command) -> None:
        try:
            reply = reply_to(node, session, command)
        except Error as e:
            reply = e
        session.reply(reply)

    return handle_command


def may_be_slow(run: Run) -> Run:
    """Wrap a handler that visits the data, so that it waits for a long lease if it needs one."""

    @wraps(run)
    def handle_command(node: Node, session: Connection, command: Command) -> None:
        spec = find(node.table, command)
        assert spec is not None, "only known commands are run"
        # An enclosing transaction or script has already waited.
        if session.diverted is not None or node.admission.admits_work(session, command, spec):
            run(node, session, command)

    return handle_command


def disconnect(session: Connection, victims: Iterable[Connection]) -> None:
    """Close the `victims`. The calling `session` is closed after its reply, even inside EXEC."""
    for victim in victims:
        if victim is not session:
            victim.abort()
        elif session.diverted is None:
            session.close()
        else:
            asyncio.get_running_loop().call_soon(session.close)


def add_container(table: Commands, name: str) -> None:
    """Register a container command, such as CLIENT, and its HELP subcommand.

    HELP prints the first docstring line of each subcommand's handler.
    """

    def help_(node: Node, session: Connection, command: Command) -> None:
        """Print this help."""
        lines = [f"{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
        prefix = f"{name}|".encode()
        for subcommand, spec in sorted(node.table.items()):
            if subcommand.startswith(prefix):
                first = (spec.run.__doc__ or "").partition("\n")[0]
                lines += [subcommand.removeprefix(prefix).decode(), f"    {first}"]
        session.reply([Simple(line.encode()) for line in lines])

    table.container(name, lambda node, session, command: None, help_)
