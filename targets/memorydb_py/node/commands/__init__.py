"""The node's own commands, in addition to the engine's.

`connection` has AUTH, HELLO and other commands of a connection, `transactions` MULTI and WATCH,
`replication` WAIT, ROLE and FAILOVER, `observation` SLOWLOG, LATENCY and MONITOR, `server` small
ones; the other modules are named after their commands.
"""

from __future__ import annotations

from typing import Final

from targets.engine.table import merged
from targets.engine.version import Version
from targets.memorydb_py.node.commands import (
    acl,
    clients,
    cluster,
    command,
    configuration,
    connection,
    debugging,
    information,
    memory,
    migration,
    observation,
    replication,
    server,
    subscriptions,
    tracking,
    transactions,
    valkey,
)
from targets.memorydb_py.node.commands.table import Commands

_MODULES = (
    connection,
    transactions,
    replication,
    clients,
    cluster,
    command,
    configuration,
    debugging,
    information,
    migration,
    subscriptions,
    acl,
    observation,
    memory,
    server,
    tracking,
)

COMMANDS: Final[Commands] = merged(module.COMMANDS for module in _MODULES)


def own_commands(version: Version) -> Commands:
    """Return those of a node that answers as a version does."""
    return Commands(COMMANDS | valkey.COMMANDS) if version.kind == "valkey" else COMMANDS
