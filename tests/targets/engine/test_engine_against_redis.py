"""Compares the Python command engine with a live Redis 7.0.

Replies, replicated writes ("effects") and the command table must match.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import hiredis
import pytest

from harness.redis.resp import Error, encode
from targets.engine.commands import COMMANDS as TABLE
from targets.engine.introspection.documentation import argument_specs, synopses
from targets.engine.serialization.digest import digest
from targets.engine.state import State
from tests.support.command_shapes import EXCLUDED_COMMANDS, SHAPES, RandomCommands
from tests.support.engine import execute
from tests.support.exploration import seeds
from tests.support.live_redis import Redis, redis_server

ANY_ORDER = {"SMEMBERS", "SINTER", "SUNION", "SDIFF", "KEYS", "HKEYS", "HVALS", "HGETALL",
             "SCAN", "SSCAN", "HSCAN", "ZSCAN"}  # fmt: skip
COMPLETE_SCAN_PREFIX = b"*2\r\n$1\r\n0\r\n"
CLOCK_DEPENDENT_COMMANDS = {"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"}
COMMANDS_PER_SEED = 4000


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    with redis_server(tmp_path, "--repl-diskless-sync", "no") as number:
        yield number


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
        len(a) == len(b) and a[0].upper() == b[0].upper() and all(map(is_close, a[1:], b[1:]))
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
        b"string": ("GET", key), b"list": ("LRANGE", key, "0", "-1"), b"set": ("SMEMBERS", key),
        b"hash": ("HGETALL", key), b"zset": ("ZRANGE", key, "0", "-1", "WITHSCORES"),
        b"stream": ("XRANGE", key, "-", "+"),
    }  # fmt: skip
    return redis.call(*read[kind])


def read_from_engine(state: State, key: bytes, kind: bytes, now_ms: int) -> bytes:
    read = {
        b"string": (b"GET", key), b"list": (b"LRANGE", key, b"0", b"-1"),
        b"set": (b"SMEMBERS", key), b"hash": (b"HGETALL", key),
        b"zset": (b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"),
        b"stream": (b"XRANGE", key, b"-", b"+"),
    }  # fmt: skip
    return encode(execute(state, read[kind], now_ms, random.Random(0)).reply)


def test_every_command_has_an_argument_template_or_is_excluded() -> None:
    known = {name.decode() for name, entry in TABLE.items() if not entry.container}
    assert known == set(SHAPES) | EXCLUDED_COMMANDS, known ^ (set(SHAPES) | EXCLUDED_COMMANDS)


# SORT in Redis 7.0 checks errno after strtod without clearing it first, so it rejects valid numbers
# after an earlier command has overflowed. This command clears errno and changes no data.
CLEAR_ERRNO = ("ZADD", "absent key", "XX", "1.5", "member")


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


@pytest.mark.real
@pytest.mark.parametrize("seed", seeds(2))
def test_replies_effects_and_state_match_redis(port: int, seed: int) -> None:
    """The writes that the engine replicates must equal the replication stream of Redis."""
    comparison = Comparison(port, seed)
    shapes = RandomCommands(random.Random(f"{seed}/shapes"), comparison.now_ms)
    for _ in range(COMMANDS_PER_SEED):
        comparison.step(shapes.draw())
    comparison.end()


COMMANDS_WITH_INVALID_ARGUMENTS = [
    "ZUNION 2 l z AGGREGATE", "ZUNIONSTORE d 2 l z FOO", "ZINTERCARD 2 l z FOO", "ZDIFF 1 l FOO",
    "ZUNION 2 z y AGGREGATE", "ZINTERCARD 3 l", "ZUNION 3 l", "ZINTERCARD 0 l", "ZUNION x l",
    "ZINTERCARD x l", "SINTERCARD 3 l", "SINTERCARD 0 l", "BLMPOP -1 2 l l RIGHT COUNT 0",
    "BZMPOP x 2 z z MIN COUNT 0", "BZMPOP x 2 z z MIN", "BLMPOP x 0 l RIGHT",
]  # fmt: skip


@pytest.mark.real
@pytest.mark.parametrize("command", COMMANDS_WITH_INVALID_ARGUMENTS)
def test_arguments_are_validated_in_the_same_order_as_in_redis(redis: Redis, command: str) -> None:
    state = State()
    redis.call("RPUSH", "l", "a")
    execute(state, (b"RPUSH", b"l", b"a"), 0, random.Random(0))
    expected = redis.call(*command.split())
    got = execute(state, tuple(command.encode().split()), 0, random.Random(0), may_block=True)
    assert encode(got.reply) == expected


@pytest.mark.real
def test_sort_is_compared_independently_of_an_earlier_overflow(port: int) -> None:
    comparison = Comparison(port, 0)
    for command in ("RPUSH l 1.5", f"XADD s {'9' * 20} f v", "SORT_RO l"):
        reply = comparison.step(command.split())
    assert reply == b"*1\r\n$3\r\n1.5\r\n"
    comparison.end()


EDGE_CASES = [
    "ZADD g 0.5 west -inf at180 -inf too", "GEOPOS g at180 west", "GEODIST g at180 west",
    "GEORADIUSBYMEMBER_RO g at180 10 KM DESC", "GEORADIUSBYMEMBER_RO g west 10 KM DESC",
    "ZADD z -0 a", "ZSCORE z a", "ZINTERSTORE z 1 z WEIGHTS -2", "ZRANGE z 0 -1 WITHSCORES",
    "SET k 12", "BITCOUNT k -2 -100 x", "BITCOUNT k -100 -2 x", "BITCOUNT k -2 -100 BIT x",
]  # fmt: skip


@pytest.mark.real
def test_edge_case_replies_match_redis(redis: Redis) -> None:
    state = State()
    for command in EDGE_CASES:
        expected = redis.call(*command.split())
        got = execute(state, tuple(command.encode().split()), 0, random.Random(0))
        assert encode(got.reply) == expected, command


def _docs_by_name(docs: Any) -> dict[str, Any]:
    """Convert a COMMAND DOCS reply from hiredis to dicts by command name, with subcommands."""
    found = {}
    for name, doc in zip(docs[::2], docs[1::2], strict=True):
        fields = dict(zip(doc[::2], doc[1::2], strict=True))
        found |= {name.upper(): fields} | _docs_by_name(fields.get("subcommands", []))
    return found


def _normalize_argument_doc(argument: Any) -> dict[str, Any]:
    """Return an argument's COMMAND DOCS without versions, and with only value arguments named."""
    fields = argument if isinstance(argument, dict) else dict(
        zip(argument[::2], argument[1::2], strict=True)
    )  # fmt: skip
    named = fields["type"] not in ("oneof", "block", "pure-token")
    return {
        "type": fields["type"],
        "token": fields.get("token"),
        "flags": sorted(map(str, fields.get("flags", []))),
        "name": fields["name"].replace(" ", "-") if named else None,
        "arguments": [_normalize_argument_doc(each) for each in fields.get("arguments", [])],
    }


@pytest.mark.real
def test_command_docs_match_redis(redis: Redis) -> None:
    """Compare the documented arguments of each command.

    XINFO STREAM is excluded, because its argument block is documented in a simpler form.
    """
    reader = hiredis.Reader(encoding="utf-8")
    reader.feed(redis.call("COMMAND", "DOCS"))
    docs = _docs_by_name(reader.gets())
    for name in sorted(synopses()):
        if name != "XINFO|STREAM":
            engine_arguments = [
                _normalize_argument_doc(argument) for argument in argument_specs(name)
            ]
            redis_arguments = [
                _normalize_argument_doc(argument) for argument in docs[name].get("arguments", [])
            ]
            assert engine_arguments == redis_arguments, name
    table = {name.decode() for name, known in TABLE.items() if not known.container}
    node_commands = (
        "FCALL",
        "FUNCTION",
        "MEMORY|DOCTOR",
        "MEMORY|MALLOC",
        "MEMORY|PURGE",
        "MEMORY|STA",
    )
    assert table == {name for name in synopses() if not name.startswith(node_commands)}


@pytest.mark.real
def test_command_info_matches_redis(redis: Redis) -> None:
    """Arity, flags and key positions equal those in COMMAND INFO."""
    for name, entry in TABLE.items():
        lines = redis.call("COMMAND", "INFO", name).split(b"\r\n")
        arity = int(lines[lines.index(name.lower()) + 1][1:])
        assert entry.arity == arity, name
        start = lines.index(name.lower()) + 2
        count = int(lines[start][1:])
        flags = {w[1:].decode() for w in lines[start + 1 : start + 1 + count]}
        keys = tuple(int(w[1:]) for w in lines[start + 1 + count : start + 4 + count])
        assert keys == entry.keys, name
        assert flags == set(entry.flags), name
