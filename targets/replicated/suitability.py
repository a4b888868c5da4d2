"""Finds out, without changing attached servers, which faults they permit and survive."""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence

import redis.exceptions as rx

from harness.errors import EnvironmentFailed
from harness.redis.client import ConnectFailed
from targets.control import ControlPath

QUERY_TIMEOUT_S = 3.0
# These calls are only queued. As a second safeguard, their arguments would make them fail.
_INVALID_ARGUMENTS: Mapping[str, Sequence[str]] = {
    "FAILOVER": ("TIMEOUT", "0"),
    "REPLICAOF": ("none", "none"),
    "CLUSTER FAILOVER": ("none",),
}


async def permits(control: ControlPath, nodes: Sequence[str], *commands: str) -> bool:
    """Return whether all nodes are known to permit the commands.

    A server checks a command's name and ACL when it queues the command in a transaction, which is
    never executed here. ACL DRYRUN would itself need an administrator's permission.
    """

    async def queues_all(node: str) -> bool:
        connection = control.connection_to(node, QUERY_TIMEOUT_S)
        try:
            async with asyncio.timeout(QUERY_TIMEOUT_S):
                await connection.open()
                await connection.call("MULTI")
                for name in ("ROLE", *commands):  # ROLE proves that the server does queue commands
                    arguments = _INVALID_ARGUMENTS.get(name, ())
                    if await connection.call(*name.split(), *arguments) != "QUEUED":
                        return False
        except ConnectFailed, rx.RedisError, OSError:
            return False
        finally:
            await connection.close()
        return True

    return all(await asyncio.gather(*map(queues_all, nodes)))


async def lacks_replication_login(control: ControlPath, nodes: Sequence[str]) -> bool:
    """Return whether only some nodes have `masterauth`, so that the others cannot be replicas."""
    has_login = set()
    for node in nodes:
        with contextlib.suppress(EnvironmentFailed, TypeError, ValueError):
            _, password = await control.ask(node, "CONFIG", "GET", "masterauth")
            has_login.add(bool(password))
    return len(has_login) > 1
