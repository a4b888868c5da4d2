"""What nodes have, asked on the control path: digests, and the keys once these differ."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import redis.exceptions as rx

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from harness.redis.resp import Command
from targets.control import ControlPath
from targets.memorydb_py.audit.differences import Held
from targets.memorydb_py.node.restricted import DIGEST
from targets.memorydb_py.topology import Shards

READ_TIMEOUT_S = 20.0  # of one batch
BATCH = 200


class NodeData:
    """Reads the data of nodes."""

    def __init__(
        self, env: Environment, control: ControlPath, credentials: Credentials, shards: Shards
    ) -> None:
        self._env = env
        self._control = control
        self._credentials = credentials
        self._shards = shards

    async def digests(self, shard: str) -> Mapping[str, str]:
        """Return the digest of all data of each node of a shard, none if it has ended. Raises
        `EnvironmentFailed`."""
        roles = self._shards.by_name.get(shard)
        nodes = () if roles is None else roles.nodes
        return {n: await self._digest(n) for n in nodes}

    async def _digest(self, node: str) -> str:
        try:
            return str(await self._control.ask(node, "DEBUG", "DIGEST"))
        except EnvironmentFailed as e:
            # The options of nodes that were already running are not known, so the reply decides.
            if not str(e.__cause__).startswith("unknown command"):
                raise
        return str(await self._control.ask(node, DIGEST))

    async def keys(self, node: str, among: Collection[bytes] | None = None) -> Held:
        """Return those of some keys, by default of all, that a node has. Raises
        `EnvironmentFailed`."""
        address = self._env.control_address(node)
        connection = RedisConnection(address, self._credentials, READ_TIMEOUT_S, readonly=True)
        try:
            await connection.open()
            keys = await _all_keys(connection) if among is None else list(among)
            held: dict[bytes, Command | None] = {}
            for start in range(0, len(keys), BATCH):
                held |= await _held(connection, keys[start : start + BATCH])
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            raise EnvironmentFailed(f"its keys could not be read: {e}") from e
        finally:
            await connection.close()
        return held


async def _calls(connection: RedisConnection, *commands: Sequence[Any]) -> list[Any]:
    async with asyncio.timeout(READ_TIMEOUT_S):
        return await connection.calls(*commands)


async def _all_keys(connection: RedisConnection) -> list[bytes]:
    found: dict[bytes, None] = {}
    cursor = "0"
    while True:
        (reply,) = await _calls(connection, ("SCAN", cursor, "COUNT", 10 * BATCH))
        if isinstance(reply, Exception):
            raise reply
        cursor, keys = reply
        found |= dict.fromkeys(key.encode("latin-1") for key in keys)
        if cursor == "0":
            return list(found)


async def _held(connection: RedisConnection, keys: Sequence[bytes]) -> dict[bytes, Command | None]:
    """Return those of some keys that the node has. It does not show one that its shard does not
    own, but has it all the same if a move has left it there."""
    dumps = await _calls(connection, *(("DUMP", key) for key in keys))
    ends = await _calls(connection, *(("PEXPIRETIME", key) for key in keys))
    held: dict[bytes, Command | None] = {}
    for key, dump, end in zip(keys, dumps, ends, strict=True):
        if isinstance(dump, rx.MovedError) or isinstance(end, Exception):
            held[key] = None
        elif isinstance(dump, Exception):
            raise dump
        elif dump is not None:
            until = b"%d" % max(0, int(end))
            held[key] = (
                b"RESTORE", key, until, dump.encode("latin-1"), b"REPLACE", b"ABSTTL"
            )  # fmt: skip
    return held
