"""Fake primaries and replicas for tests that read the state of nodes."""

import random
from collections.abc import Sequence
from typing import Any

from harness.redis.resp import Error, to_resp2
from harness.redis.version import Version
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine

REDIS_6_2, REDIS_8_2 = Version("redis", (6, 2)), Version("redis", (8, 2))
NOW_MS = 1_800_000_000_000
SETUP_COMMANDS = (
    "SET s 1",
    "SET e 1 PXAT 1900000000000",
    "RPUSH l 1 2",
    "SADD c 1 2",
    "ZADD z 1 a 2 b",
    "HSET h f 1 g 2",
    "XADD x 1-1 a 1",
    "XADD x 1-2 a 2",
    "XGROUP CREATE x group 0",
    "XREADGROUP GROUP group me COUNT 1 STREAMS x >",
)
KEYS = ["s", "e", "l", "c", "z", "h", "x", "absent"]


def decode_reply(value: Any) -> Any:
    """Return a reply as a client sees it."""
    if isinstance(value, bytes):
        return value.decode("latin-1")
    if isinstance(value, Error):
        return RuntimeError(str(value))
    return list(map(decode_reply, value)) if isinstance(value, (list, tuple)) else value


class FakeNode:
    """A fake server, backed by the Python engine, that also acts as its own connection.

    Attributes:
        role: The reply to ROLE.
        refuses: Maps a command name to the error with which the server rejects that command.
        history: The replication ID that INFO reports.
        version_line: An additional line for INFO, such as `redis_version:6.2.5`.
    """

    def __init__(self, role: list[Any], *commands: str, version: Version = REDIS_8_2) -> None:
        self.engine = PythonEngine(version=version)
        self.role = role
        self.refuses: dict[str, str] = {}
        self.is_open = True
        self.history = "a1"
        self.version_line = ""
        self.now_ms = NOW_MS
        self.do(*SETUP_COMMANDS, *commands)

    def do(self, *commands: str) -> None:
        for command in commands:
            assert not isinstance(self._execute(command.split()), RuntimeError), command

    def _execute(self, command: Sequence[Any]) -> Any:
        arguments = tuple(a if isinstance(a, bytes) else str(a).encode() for a in command)
        context = Context(self.now_ms, random.Random(0))
        return decode_reply(to_resp2(self.engine.execute(arguments, context).reply))

    async def open(self) -> None: ...

    async def close(self) -> None: ...

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        return [self._answer(command) for command in commands]

    def _answer(self, command: Sequence[Any]) -> Any:
        name = command[0]
        if name in self.refuses:
            return RuntimeError(self.refuses[name])
        if name == "ROLE":
            return self.role
        if name == "INFO":
            return f"# Replication\r\nmaster_replid:{self.history}\r\n{self.version_line}\r\n"
        if name == "TIME":
            return [str(self.now_ms // 1000), str(self.now_ms % 1000 * 1000)]
        return self._execute(command)


def primary(*commands: str, **options: Any) -> FakeNode:
    return FakeNode(["master", 100, []], *commands, **options)


def replica(*commands: str, **options: Any) -> FakeNode:
    return FakeNode(["slave", "h", 1, "connected", 100], *commands, **options)
