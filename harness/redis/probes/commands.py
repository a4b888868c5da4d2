"""Finds the commands that a server lacks, without changing its data or its configuration.

COMMAND is not enough: a proxy forwards it to a server that has more commands than the proxy. So a
command is sent if it has a well-formed call without effect, such as DEL of a key that does not
exist. Malformed calls are never sent, because they may crash a young server. Any other command,
such as RPUSH or REPLICAOF, is only looked up with COMMAND INFO.

A command counts as missing only with evidence. If in doubt, the run sends it and shows its errors.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.client.support import PING_ECHO

TIMEOUT_S: Final = 5.0
KEY: Final = "<key>"  # stands for a key that does not exist
_ON_ONE_KEY: Final = (
    "GET", "MGET", "STRLEN", "EXISTS", "TYPE", "PTTL", "DEL", "UNLINK", "WATCH", "SMEMBERS", "LPOP",
    "ECHO", "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE",
)  # fmt: skip
# The arguments with which a command has no effect beyond its own connection.
HARMLESS_ARGUMENTS: Final[Mapping[str, Sequence[Any]]] = {
    **dict.fromkeys(("PING", "ROLE", "TIME", "DBSIZE", "MULTI", "UNWATCH"), ()),
    **dict.fromkeys(_ON_ONE_KEY, (KEY,)),
    **dict.fromkeys(("RENAME", "RENAMENX", "COPY"), (KEY, KEY)),
    PING_ECHO: (),
    "INFO": ("server",),
    "COMMAND": ("INFO", "get"),
    "CLUSTER": ("INFO",),
    "CLIENT": ("GETNAME",),
    "CONFIG": ("GET", "maxmemory"),
    "DEBUG": ("HELP",),
    "SELECT": (0,),
    "WAIT": (0, 1),
    "SCAN": (0, "MATCH", KEY, "COUNT", 1),
    "EVAL": ("return 1", 1, KEY),
    "FCALL": ("harness_absent", 1, KEY),
    "SMOVE": (KEY, KEY, "a"),
    "LRANGE": (KEY, 0, -1),
    "LMOVE": (KEY, KEY, "LEFT", "RIGHT"),
    "BLPOP": (KEY, "0.01"),
    "BLMOVE": (KEY, KEY, "LEFT", "RIGHT", "0.01"),
    "BLMPOP": ("0.01", 1, KEY, "LEFT"),
    "XRANGE": (KEY, "-", "+"),
    "XACK": (KEY, "group", "1-1"),
    "XREADGROUP": ("GROUP", "group", "consumer", "STREAMS", KEY, ">"),
}
_CHANGE_THE_CONNECTION: Final = ("MULTI", "WATCH", "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE")
_UNKNOWN: Final = re.compile(
    r"(unknown|unsupported|unrecognized|invalid|disabled) command|not (supported|implemented)",
    re.IGNORECASE,
)
_CLOSED: Final = object()  # stands for the reply of a server that closed the connection


class CommandProbe:
    """Queries one node.

    Args:
        connect: Returns a new, unopened connection to the node.
        key: The name of a key that does not exist.
    """

    def __init__(self, connect: Callable[[], RedisConnection], key: str) -> None:
        self._connect = connect
        self._key = key
        self._connection: RedisConnection | None = None

    async def find_missing(self, names: Collection[str]) -> set[str]:
        """Return the commands among `names` that the node lacks. Stops if it does not reply."""
        missing: set[str] = set()
        try:
            with contextlib.suppress(ConnectFailed, rx.RedisError, TimeoutError):
                for name in names:
                    if name in HARMLESS_ARGUMENTS and await self._is_rejected(name):
                        missing.add(name)
                missing |= await self._unlisted([n for n in names if n not in HARMLESS_ARGUMENTS])
        finally:
            await self._disconnect()
        return missing

    async def _is_rejected(self, name: str) -> bool:
        arguments = (self._key if each == KEY else each for each in HARMLESS_ARGUMENTS[name])
        command = *name.split(), *arguments
        reply = await self._send(*command)
        if reply is _CLOSED:
            # The command is the cause only if it also closes a connection that has just worked.
            if await self._send("GET", self._key) is _CLOSED:
                raise rx.ConnectionError("the node closes every connection")
            reply = await self._send(*command)
        if isinstance(reply, Exception):
            return _UNKNOWN.search(str(reply)) is not None
        return reply is _CLOSED or (name == PING_ECHO and reply == "PONG")

    async def _unlisted(self, names: Sequence[str]) -> set[str]:
        """Return the commands that COMMAND INFO does not know, provided that it knows GET."""
        if not names:
            return set()
        reply = await self._send("COMMAND", "INFO", "get", *map(str.lower, names))
        if not isinstance(reply, list) or len(reply) != len(names) + 1 or not reply[0]:
            return set()
        return {name for name, entry in zip(names, reply[1:], strict=True) if not entry}

    async def _send(self, *command: Any) -> Any:
        """Return the reply to a command, an error reply as an exception, or `_CLOSED`."""
        async with asyncio.timeout(TIMEOUT_S):
            if self._connection is None:
                self._connection = self._connect()
                missing = self._connection.missing
                self._connection.missing |= {"PING"}  # which is itself in question
                await self._connection.open()
                self._connection.missing = missing
            try:
                (reply,) = await self._connection.calls(command)
            except (rx.AuthenticationError, rx.BusyLoadingError):
                raise  # these are connection errors to redis-py
            except (rx.ConnectionError, OSError):
                reply = _CLOSED
        if reply is _CLOSED or command[0] in _CHANGE_THE_CONNECTION:
            await self._disconnect()
        return reply

    async def _disconnect(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None
