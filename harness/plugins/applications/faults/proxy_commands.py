"""Passes the command table to the fault proxy, which selects commands and counts writes with it."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final, NamedTuple

import redis.exceptions as rx
from msgspec import structs

from harness.db import Database
from harness.plugins.applications.proxy.faults import ProxiesApplications
from harness.plugins.applications.proxy.gateway import admitted_gateway
from harness.redis.client import ConnectFailed
from harness.redis.client.connection import configured_for
from harness.redis.command_table import COMMANDS, SCRIPTS, CommandFacts, CommandTable, KeySpec
from harness.redis.database import RedisDatabase
from harness.redis.resp import pack

TIMEOUT_S: Final = 2.0
# A fault acts on these commands only if it names them, so that a fault for all commands reaches
# the application's own work.
CONNECTION_COMMANDS: Final = frozenset(
    {"ASKING", "AUTH", "CLIENT", "CLUSTER", "COMMAND", "DISCARD", "EXEC", "HELLO", "INFO", "MULTI",
     "PING", "PSYNC", "QUIT", "READONLY", "READWRITE", "REPLCONF", "RESET", "ROLE", "SELECT",
     "SENTINEL", "SYNC", "UNWATCH"}
)  # fmt: skip


class CommandRow(NamedTuple):
    """A command or subcommand in the proxy's table; see `command_table.hpp`."""

    name: str
    category: str
    key_specs: list[dict[str, int | str]]
    is_ordinary: bool


async def send_command_table(
    target: Database,
    nodes: Sequence[str],
    *,
    probe: Sequence[bytes] = (),
    expects_wait: bool = False,
) -> CommandTable:
    """Send and return the table of the first of `nodes`, or else the bundled table.

    The proxy sends the position probe `probe` on all recorded connections that it accepts
    afterwards (see `prober.hpp`). A later call without `probe` leaves it enabled.
    `expects_wait` says that the application confirms its writes with WAIT or WAITAOF.
    """
    env, reply = target.env, None
    if nodes and isinstance(target, RedisDatabase):
        connection = configured_for(target, target.open_to(nodes[0], env.client_hosts[0]))
        with contextlib.suppress(ConnectFailed, rx.RedisError, OSError):
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await connection.open()
                    reply = await connection.call("COMMAND")
            finally:
                await connection.close()
    table = COMMANDS.with_reply(reply)
    if isinstance(env, ProxiesApplications):
        await env.proxy.send_command("set_commands", rows=rows_of(table))
        admitted_gateway(env).has_server_commands = reply is not None
        if probe:
            request = pack(probe).decode()
            await env.proxy.send_command(
                "enable_probes", request=request, expects_wait=expects_wait
            )
    return table


def rows_of(table: CommandTable) -> list[CommandRow]:
    commands = {**dict.fromkeys(CONNECTION_COMMANDS, CommandFacts()), **table}
    return [
        CommandRow(
            name,
            _category(name, facts),
            [*map(structs.asdict, _keys(name, facts))],
            _is_ordinary(name, facts),
        )
        for name, facts in commands.items()
    ]


def _category(name: str, facts: CommandFacts) -> str:
    if facts.may_write:
        return "@write"
    if name.partition("|")[0] in CONNECTION_COMMANDS:
        return "@connection"
    return "@read" if "readonly" in facts.flags else ""


def _is_ordinary(name: str, facts: CommandFacts) -> bool:
    """Return whether a command may share a pair of position probes with its neighbours."""
    return (
        _category(name, facts) in ("@read", "@write")
        and name in COMMANDS
        and name not in SCRIPTS
        and "blocking" not in facts.flags
    )


def _keys(name: str, facts: CommandFacts) -> Sequence[KeySpec]:
    """Return the positions that a fault's key pattern applies to, which include channels."""
    if "pubsub" in facts.flags and "|" not in name:
        return [KeySpec(last=-1 if name.endswith("SUBSCRIBE") else 0)]
    return facts.keys
