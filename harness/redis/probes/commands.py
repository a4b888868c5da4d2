"""Finds the commands that a server lacks, without changing its data or its configuration.

COMMAND is not enough: a proxy forwards it to a server that has more commands than the proxy. So a
command is sent if it has a well-formed call without effect, such as DEL of a key that does not
exist. Malformed calls are never sent, because they may crash a young server. Any other command,
such as RPUSH or REPLICAOF, is only looked up with COMMAND INFO.

A command counts as missing only with evidence. If in doubt, the run sends it and shows its errors.
"""

import asyncio
import contextlib
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.errors import UsageError
from harness.redis.client import DEFINITE_CODES, ConnectFailed, RedisConnection, error_code
from harness.redis.client.support import PING_ECHO, is_declared_definite
from harness.redis.probes.permissions import KEY, Denials

TIMEOUT_S: Final = 5.0
SHORT_TIMEOUT_S: Final = 1.0  # after a first timeout, because a server may ignore many commands
GET_ATTEMPTS, GET_PAUSE_S = 2, 0.2
_ON_ONE_KEY: Final = (
    "GET",
    "MGET",
    "STRLEN",
    "EXISTS",
    "TYPE",
    "PTTL",
    "DEL",
    "UNLINK",
    "WATCH",
    "SMEMBERS",
    "LPOP",
    "ECHO",
    "SUBSCRIBE",
    "PSUBSCRIBE",
    "SSUBSCRIBE",
)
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
    r"(unknown|unsupported|unrecognized|invalid|disabled) command|not (supported|implemented)"
    r"|command not found|no such command",
    re.IGNORECASE,
)
_TRANSIENT_OR_DENIED: Final = re.compile(
    r"leader|quorum|time.?out|timed out|try.?again|busy|loading|unavailable|read.?only|replica"
    r"|permi|denied|auth",
    re.IGNORECASE,
)
_CONTAINERS: Final = ("CLUSTER", "CLIENT", "COMMAND", "CONFIG", "DEBUG")
# A server that has these commands may still reject their probes, because of the absent key, the
# subcommand or the fractional timeout. So only the error's wording shows that they are missing.
_MAY_FAIL: Final = (
    "RENAME",
    "RENAMENX",
    "COPY",
    "FCALL",
    "XACK",
    "XREADGROUP",
    "BLPOP",
    *_CONTAINERS,
)
_RETURN_OK: Final = frozenset({"MULTI", "WATCH", "UNWATCH", "SELECT", "RENAME"})
_NO_REPLY: Final = object()  # the server closed the connection, or the reply timed out


class CommandProbe:
    """Queries one node.

    Args:
        connect: Returns a new, unopened connection to the node.
        key: The name of a key that does not exist.
        node: The node's name in error messages.
        denials: Receives the permissions that the user lacks.
    """

    def __init__(
        self,
        connect: Callable[[], RedisConnection],
        key: str,
        node: str = "the server",
        denials: Denials | None = None,
    ) -> None:
        self._connect = connect
        self._key = key
        self._node = node
        self._denials = denials or Denials()
        self._connection: RedisConnection | None = None
        self._timeout_s = TIMEOUT_S
        self._has_replied = False
        self._last_probe = ""
        self._returned_ok: set[str] = set()

    async def find_missing(self, names: Collection[str]) -> set[str]:
        """Return the commands among `names` that the node lacks; none if it is unavailable.

        Raises `UsageError` if the node stops replying after a probe.
        """
        missing: set[str] = set()
        try:
            with contextlib.suppress(rx.RedisError):
                for name in names:
                    if name in HARMLESS_ARGUMENTS and await self._is_rejected(name):
                        missing.add(name)
                # OK means nothing from a server that returns it for any unknown command.
                if self._returned_ok - _RETURN_OK and await self._send("HARNESS-ABSENT") == "OK":
                    missing |= self._returned_ok
                missing |= await self._unlisted([n for n in names if n not in HARMLESS_ARGUMENTS])
        except ConnectFailed as e:
            if name := self._last_probe:
                raise UsageError(
                    f"{self._node} stopped replying after {name}; "
                    f"pass --without {shlex.quote(name)}"
                ) from e
        finally:
            await self._disconnect()
        return missing

    async def _is_rejected(self, name: str) -> bool:
        arguments = (self._key if each == KEY else each for each in HARMLESS_ARGUMENTS[name])
        command = *name.split(), *arguments
        reply = await self._send(*command)
        self._last_probe = name
        if reply is _NO_REPLY or self._is_unexplained_error(name, reply):
            # The command is the cause only if it also fails on a connection that has just worked.
            is_serving = not isinstance(await self._get(), Exception)
            reply = await self._send(*command)
            if reply is _NO_REPLY or (is_serving and self._is_unexplained_error(name, reply)):
                return True
        if isinstance(reply, Exception):
            # An ACL may deny one subcommand and permit the others.
            denied = " ".join(command[:2]) if name in _CONTAINERS else command[0]
            self._denials.record(denied, reply)
            return _UNKNOWN.search(str(reply)) is not None
        if reply == "OK":
            self._returned_ok.add(name)
        return name == PING_ECHO and reply == "PONG"

    def _is_unexplained_error(self, name: str, reply: Any) -> bool:
        """Return whether a reply is an error that may mean "unknown command" in other words."""
        return isinstance(reply, Exception) and not (
            name in _MAY_FAIL
            or _UNKNOWN.search(str(reply))
            or _TRANSIENT_OR_DENIED.search(str(reply))
            or error_code(reply) in DEFINITE_CODES["command"]
            or is_declared_definite(self._connection or self._connect(), reply)
        )

    async def _get(self) -> Any:
        """Return the reply to GET. Raises `ConnectFailed` if the node has stopped replying."""
        for _ in range(GET_ATTEMPTS):
            if (reply := await self._send("GET", self._key)) is not _NO_REPLY:
                return reply
            await asyncio.sleep(GET_PAUSE_S)
        if self._has_replied:
            raise ConnectFailed("no reply to GET")
        raise rx.ConnectionError("the node has not replied to any command")

    async def _unlisted(self, names: Sequence[str]) -> set[str]:
        """Return the commands that COMMAND INFO does not know, provided that it knows GET."""
        if not names:
            return set()
        reply = await self._send("COMMAND", "INFO", "get", *map(str.lower, names))
        if reply is _NO_REPLY:
            self._last_probe = "COMMAND"
            await self._get()
        if not isinstance(reply, list) or len(reply) != len(names) + 1 or not reply[0]:
            return set()
        return {name for name, entry in zip(names, reply[1:], strict=True) if not entry}

    async def _send(self, *command: Any) -> Any:
        """Return the reply to a command, an error reply as an exception, or `_NO_REPLY`."""
        if self._connection is None:
            self._connection = self._connect()
            missing = self._connection.missing
            self._connection.missing |= {"PING"}  # which is itself in question
            await self._connection.open()
            self._connection.missing = missing
        try:
            async with asyncio.timeout(self._timeout_s):
                (reply,) = await self._connection.calls(command)
            self._has_replied = True
        except rx.AuthenticationError, rx.BusyLoadingError:
            raise  # these are connection errors to redis-py
        except TimeoutError:
            reply, self._timeout_s = _NO_REPLY, SHORT_TIMEOUT_S
        except rx.ConnectionError, OSError:
            reply = _NO_REPLY
        if reply is _NO_REPLY or command[0] in _CHANGE_THE_CONNECTION:
            await self._disconnect()
        return reply

    async def _disconnect(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None
