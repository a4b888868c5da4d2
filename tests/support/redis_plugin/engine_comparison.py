"""Compares the Python engine with a live Redis, command by command."""

import random
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Any

import pytest

from harness.redis.resp import Error, encode
from targets.engine.serialization.digest import digest
from targets.engine.state import State
from tests.support.engine import execute
from tests.support.live_redis import Redis, redis_server

ANY_ORDER = {
    "SMEMBERS",
    "SINTER",
    "SUNION",
    "SDIFF",
    "KEYS",
    "HKEYS",
    "HVALS",
    "HGETALL",
    "SCAN",
    "SSCAN",
    "HSCAN",
    "ZSCAN",
}
COMPLETE_SCAN_PREFIX = b"*2\r\n$1\r\n0\r\n"
CLOCK_DEPENDENT_COMMANDS = {"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"}
# SORT in Redis 7.0 checks errno after strtod without clearing it first, so it rejects valid numbers
# after an earlier command has overflowed. This command clears errno and changes no data.
CLEAR_ERRNO = ("ZADD", "absent key", "XX", "1.5", "member")


@pytest.fixture(scope="module")
def shared_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with redis_server(tmp_path_factory.mktemp("redis")) as number:
        yield number


@pytest.fixture
def redis(shared_port: int) -> Iterator[Redis]:
    """A new connection to an empty server, which the tests of a module share."""
    with closing(Redis(shared_port)) as connection:
        connection.call("FLUSHALL")
        yield connection


class ReplicationStream:
    """Connects to a server as a replica, and reads its replication stream."""

    def __init__(self, port: int) -> None:
        self._redis = Redis(port)
        self._redis.call("REPLCONF", "listening-port", "1")
        self._redis.send("PSYNC", "?", "-1")
        line = self._redis.line()
        assert line.startswith(b"+FULLRESYNC"), line
        while not line.startswith(b"$"):
            line = self._redis.line()
        self._redis.skip(int(line[1:]))
        self._redis.send("REPLCONF", "ACK", "0")

    def read_until_marker(self, mark: bytes) -> list[tuple[bytes, ...]]:
        """Return the commands that precede the PUBLISH of `mark`."""
        found = []
        while True:
            parts = self._redis.read().split(b"\r\n", 1)[1]
            arguments, rest = [], parts
            while rest:
                head, _, rest = rest.partition(b"\r\n")
                size = int(head[1:])
                arguments.append(rest[:size])
                rest = rest[size + 2 :]
            if arguments == [b"PUBLISH", b"m", mark]:
                return found
            # The engine propagates XADD and XTRIM without LIMIT.
            if arguments[0].upper() in (b"XADD", b"XTRIM") and b"LIMIT" in arguments:
                at = arguments.index(b"LIMIT")
                del arguments[at : at + 2]
            if arguments[0] not in (b"SELECT", b"PING", b"select", b"ping"):
                found.append(tuple(arguments))

    def close(self) -> None:
        self._redis.close()


def same_reply(command: list[str], one: bytes, other: bytes) -> bool:
    """Return whether two RESP replies are equal, apart from unspecified order and timing."""
    name = command[0].upper()
    unordered = "nosort" in command or ("BY" in command and "ALPHA" in command)
    if one == other:
        return True
    if name.endswith("SCAN"):
        invented_cursor = command[1 + (name != "SCAN")] not in ("0", "")
        complete = one.startswith(COMPLETE_SCAN_PREFIX) and other.startswith(COMPLETE_SCAN_PREFIX)
        if invented_cursor or not complete:  # the order of iteration is unspecified
            return one[:1] == other[:1]
    if name == "XINFO":  # ignore radix tree statistics and consumers' idle times
        varying = re.compile(rb"(radix-tree-[a-z]+|idle)\r\n:[0-9]+")
        return varying.sub(b"", one) == varying.sub(b"", other)
    if name == "XPENDING":
        idle = re.compile(rb"\r\n:[0-9]+\r\n:")
        return idle.sub(b":", one) == idle.sub(b":", other)
    if name in ANY_ORDER and one[:1] == other[:1] and one[:1] in b"*~%":
        return sorted(one.split(b"\r\n")) == sorted(other.split(b"\r\n"))
    if name == "OBJECT" and one[:1] == other[:1] == b":":
        return True  # Redis shares small integers only if SET stored them
    if name in ("SORT", "SORT_RO") and unordered:  # the order among equal weights is unspecified
        some = 1 if "LIMIT" in command else None
        return sorted(one.split(b"\r\n")[:some]) == sorted(other.split(b"\r\n")[:some])
    if name in CLOCK_DEPENDENT_COMMANDS and one[:1] == other[:1] == b":":
        return abs(int(one[1:]) - int(other[1:])) <= 2000 and (int(one[1:]) > 0)
    return False


def same_effects(one: list[tuple[bytes, ...]], other: list[tuple[bytes, ...]]) -> bool:
    """Return whether two lists of replicated commands are equivalent.

    Command names may differ in case. Timestamps may differ by less than 2 s, because Redis and the
    engine execute a command at different times.
    """

    def is_close(a: bytes, b: bytes) -> bool:
        return a == b or (
            a.isdigit() and b.isdigit() and len(a) > 11 and abs(int(a) - int(b)) < 2000
        )

    return len(one) == len(other) and all(
        len(a) == len(b)
        and a[0].upper() == b[0].upper()
        and all(map(is_close, a[1:], b[1:], strict=False))
        for a, b in zip(one, other, strict=True)
    )


def normalize_engine_effects(
    command: list[str], effects: list[tuple[bytes, ...]]
) -> list[tuple[bytes, ...]]:
    """Convert the writes that the engine replicates to the form that Redis propagates.

    After XREADGROUP, the engine also propagates XGROUP SETID to replicate the group's position,
    which Redis does not. For a geo search that stores its result, Redis propagates the command. The
    engine propagates the resulting scores, because machines might compute them differently.
    """
    if command[0].upper() in ("GEOSEARCHSTORE", "GEORADIUS", "GEORADIUSBYMEMBER") and effects:
        return [tuple(word.encode() for word in command)]
    if command[0].upper() != "XREADGROUP" or "NOACK" in command:
        return effects
    bare = [e for e in effects if e[:2] != (b"XGROUP", b"SETID")]
    return bare[1:-1] if len(bare) == 3 and bare[0] == (b"MULTI",) else bare


def read_from_redis(redis: Redis, key: bytes, kind: bytes) -> bytes:
    read: dict[bytes, tuple[Any, ...]] = {
        b"string": ("GET", key),
        b"list": ("LRANGE", key, "0", "-1"),
        b"set": ("SMEMBERS", key),
        b"hash": ("HGETALL", key),
        b"zset": ("ZRANGE", key, "0", "-1", "WITHSCORES"),
        b"stream": ("XRANGE", key, "-", "+"),
    }
    return redis.call(*read[kind])


def read_from_engine(state: State, key: bytes, kind: bytes, now_ms: int) -> bytes:
    read = {
        b"string": (b"GET", key),
        b"list": (b"LRANGE", key, b"0", b"-1"),
        b"set": (b"SMEMBERS", key),
        b"hash": (b"HGETALL", key),
        b"zset": (b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"),
        b"stream": (b"XRANGE", key, b"-", b"+"),
    }
    return encode(execute(state, read[kind], now_ms, random.Random(0)).reply)


class Comparison:
    """Executes the same commands on a live Redis and on the engine, and compares the results.

    The writes that the engine replicates are also replayed into a separate state, as on a replica.
    """

    def __init__(self, port: int, seed: int) -> None:
        self.redis, self._stream = Redis(port), ReplicationStream(port)
        self.protocol = 2 + seed % 2
        self.redis.call("HELLO", str(self.protocol))
        self.state, self.replayed, self.rng = State(), State(), random.Random(seed)
        self._count = 0

    @staticmethod
    def now_ms() -> int:
        return time.time_ns() // 1_000_000

    def run(self, command: Sequence[str | bytes]) -> tuple[bytes, bytes, list[Any], list[Any]]:
        """Return the replies of Redis and of the engine, then the writes that each replicates."""
        if command[0] in ("SORT", "SORT_RO"):
            self.redis.call(*CLEAR_ERRNO)
        expected = self.redis.call(*command)
        arguments = tuple(w if isinstance(w, bytes) else w.encode() for w in command)
        call = execute(self.state, arguments, self.now_ms(), self.rng)
        self._count += 1
        # PUBLISH is replicated, so it marks the end of this command's writes in the replication
        # stream.
        self.redis.call("PUBLISH", "m", str(self._count))
        effects = self._stream.read_until_marker(str(self._count).encode())
        for effect in call.effects:
            if effect[0] not in (b"MULTI", b"EXEC"):
                applied = execute(self.replayed, effect, -(2**63), self.rng).reply
                assert not isinstance(applied, Error), effect
        return expected, encode(call.reply, self.protocol), effects, call.effects

    def step(self, command: Sequence[str | bytes]) -> bytes:
        """Assert that Redis and the engine reply and replicate alike. Return Redis' reply."""
        expected, got, effects, engine_effects = self.run(command)
        arguments = [w.decode("latin-1") if isinstance(w, bytes) else w for w in command]
        name = arguments[0].upper()
        if name.startswith(("B", "EXEC")) and got in (b"$-1\r\n", b"*-1\r\n", b"_\r\n"):
            assert expected in (b"$-1\r\n", b"*-1\r\n", b"_\r\n"), (command, expected, got)
        else:
            assert same_reply(arguments, expected, got), (command, expected, got)
        # Redis propagates neither the zero padding of a BITFIELD that fails, nor the changes of an
        # XREADGROUP that redelivers entries (delivery counts and a new consumer).
        omitted = not effects and (
            "FAIL" in arguments if name == "BITFIELD" else name == "XREADGROUP"
        )
        assert omitted or same_effects(
            effects, normalize_engine_effects(arguments, engine_effects)
        ), (command, effects, engine_effects)
        return expected

    def end(self) -> None:
        """Assert that Redis, the engine and the replayed state have equal contents, and
        disconnect."""
        redis, state, replayed = self.redis, self.state, self.replayed
        assert int(redis.call("DBSIZE")[1:]) == len(state.values)
        assert digest(state) == digest(replayed)
        for key in state.values:
            kind = redis.call("TYPE", key)[1:-2]
            if self.protocol == 3:
                redis.call("HELLO", "2")
            in_redis = read_from_redis(redis, key, kind)
            if self.protocol == 3:
                redis.call("HELLO", "3")
            one, two = (read_from_engine(s, key, kind, self.now_ms()) for s in (state, replayed))
            assert sorted(one.split()) == sorted(in_redis.split()) == sorted(two.split()), key
        redis.close()
        self._stream.close()
