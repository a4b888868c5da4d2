"""The node's own commands, in addition to the engine's.

`connection` has AUTH, HELLO, MULTI and WATCH; `replication` has WAIT, ROLE and FAILOVER;
`monitoring` has SLOWLOG, LATENCY and MONITOR; `server` has MEMORY and minor commands. The other
modules are named after their commands.
"""

from typing import Final

from harness.redis.version import Version
from targets.engine.table import merged
from targets.memorydb_py.node.commands import (
    acl,
    clients,
    cluster,
    command,
    configuration,
    connection,
    debugging,
    information,
    migration,
    monitoring,
    replication,
    server,
    subscriptions,
    tracking,
    valkey,
)
from targets.memorydb_py.node.commands.table import Commands

_MODULES = (
    connection,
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
    monitoring,
    server,
    tracking,
)

COMMANDS: Final[Commands] = merged(module.COMMANDS for module in _MODULES)


def own_commands(version: Version) -> Commands:
    """Return the node's own commands for the server version that it imitates."""
    return Commands(COMMANDS | valkey.COMMANDS) if version.kind == "valkey" else COMMANDS
