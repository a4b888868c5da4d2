"""Reads the data of nodes, and finds the keys in which a node or snapshot differs from the log.

A digest shows whether the data differs, and costs one command per node. Keys are read only after a
digest mismatch. Each key is compared as the command that recreates it (`Movable.recreated`), which
is also how it migrates between shards. Digests of parts of the keyspace would transfer fewer bytes,
but nodes would need a command for them, and a run that has found a violation can afford the time.
"""

import asyncio
import itertools
import json
import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

import redis.exceptions as rx

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.history.events import DifferentKey
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from harness.redis.command_table import WHOLE_KEY_READS
from harness.redis.resp import Command, Error, number_text
from targets.control import ControlPath
from targets.engine.protocol import NEVER_MS, Context, Outcome
from targets.memorydb_py.audit.reconstruction import AuditableEngine
from targets.memorydb_py.node.admission import DIGEST_COMMAND
from targets.memorydb_py.topology import TopologyMonitor

MAX_EXCERPT_CHARS = 80  # maximum length of a key or value in a report
CONTEXT_CHARS = 20  # characters of context before the first difference

READ_COMMAND_BY_TYPE = {
    kind.encode(): tuple(map(str.encode, read)) for kind, read in WHOLE_KEY_READS.items()
}
# Replies for these types are sorted for display.
UNORDERED_TYPES = (b"set", b"hash")

# Maps each key to the command that recreates it, or to None if the key exists but is unreadable.
KeyContents = Mapping[bytes, Command | None]


def engine_contents(engine: AuditableEngine) -> KeyContents:
    """Return every key of an engine, with the command that recreates the key."""
    return {key: engine.recreated(key) for key in engine.keys}


class KeyDiffer:
    """Compares keys with the result of replaying the log."""

    def __init__(self, logged: AuditableEngine, empty: Callable[[], AuditableEngine]) -> None:
        """Create the comparison.

        Args:
            logged: An engine into which the log has been replayed.
            empty: Returns a new, empty engine.
        """
        self._replayed_engine = logged
        self._new_engine = empty

    def differing_keys(
        self, held: KeyContents, among: Iterable[bytes] | None = None
    ) -> list[bytes]:
        """Return the sorted keys in which `held` differs from the log.

        Args:
            among: The keys to compare; by default all keys of both sides.
        """
        candidates = {*held, *self._replayed_engine.keys} if among is None else among
        return [key for key in sorted(candidates) if self._key_differs(key, held)]

    def _key_differs(self, key: bytes, held: KeyContents) -> bool:
        if (key in held) != (key in self._replayed_engine.keys):
            return True
        actual, logged = held.get(key), self._replayed_engine.recreated(key)
        if actual is None or actual == logged:
            return False
        # Two equal sets can serialize differently if their members were added in another order.
        return self._key_digest(actual) != self._key_digest(logged)

    def describe_difference(self, holder: str, key: bytes, held: KeyContents) -> DifferentKey:
        """Describe how a key on `holder`, a node or snapshot, differs from the log."""
        effects = held.get(key, (b"DEL", key)), self._replayed_engine.recreated(key)
        held_text, logged_text = (self._format_value(key, effect) for effect in effects)
        if held_text == logged_text:
            # The difference is invisible to reads, as with consumer group state.
            held_text, logged_text = (
                f"digest {self._key_digest(effect)} of {held_text}" for effect in effects
            )
        held_text, logged_text = excerpts_at_difference(held_text, logged_text)
        return DifferentKey(
            holder=holder,
            key=format_bytes(key)[:MAX_EXCERPT_CHARS],
            held=held_text,
            logged=logged_text,
        )

    def _single_key_engine(self, effect: Command) -> AuditableEngine:
        """Return an engine with only the key that the command `effect` creates; empty for DEL."""
        engine = self._new_engine()
        engine.apply([effect])
        return engine

    def _key_digest(self, effect: Command | None) -> str:
        return "" if effect is None else self._single_key_engine(effect).digest().decode()[:8]

    def _format_value(self, key: bytes, effect: Command | None) -> str:
        if effect is None:
            return "a value that could not be read"
        engine = self._single_key_engine(effect)
        if key not in engine.keys:
            return "nothing"
        kind = _execute_read(engine, (b"TYPE", key))
        name, *arguments = READ_COMMAND_BY_TYPE.get(kind, (b"GET",))
        value = _execute_read(engine, (name, key, *arguments))
        if isinstance(value, Error):  # a custom engine may lack the read command
            return f"digest {self._key_digest(effect)}"
        expires_at_ms = _execute_read(engine, (b"PEXPIRETIME", key))
        expiry_text = (
            f", expires at {expires_at_ms} ms"
            if type(expires_at_ms) is int and expires_at_ms > 0
            else ""
        )
        return (
            f"{kind.decode()} "
            f"{format_reply(sorted(value) if kind in UNORDERED_TYPES else value)}"
            f"{expiry_text}"
        )


def _execute_read(engine: AuditableEngine, command: Command) -> Any:
    outcome = engine.execute(command, Context(NEVER_MS, random.Random(0)))
    return outcome.reply if isinstance(outcome, Outcome) else Error("ERR it answers later")


def format_reply(reply: Any) -> str:
    """Format a reply as text."""
    if isinstance(reply, list | tuple):
        return f"[{', '.join(map(format_reply, reply))}]"
    return format_bytes(number_text(reply) if isinstance(reply, float) else reply)


def format_bytes(text: bytes) -> str:
    """Format bytes as text, quoted and escaped if necessary."""
    shown = text.decode("utf-8", "backslashreplace")
    plain = shown.isprintable() and not set(shown) & set(' ,[]"')
    return shown if shown and plain else json.dumps(shown)


def excerpts_at_difference(one: str, other: str) -> tuple[str, str]:
    """Return excerpts of two texts around their first difference."""
    if max(len(one), len(other)) <= MAX_EXCERPT_CHARS:
        return one, other
    equal = itertools.takewhile(lambda pair: pair[0] == pair[1], zip(one, other, strict=False))
    start = max(0, sum(1 for _ in equal) - CONTEXT_CHARS)
    return _excerpt(one, start), _excerpt(other, start)


def _excerpt(text: str, start: int) -> str:
    end = start + MAX_EXCERPT_CHARS
    return f"{'…' if start else ''}{text[start:end]}{'…' if text[end:] else ''}"


READ_TIMEOUT_S = 20.0  # timeout for one pipeline of reads
KEYS_PER_PIPELINE = 200


class NodeDataReader:
    """Reads the data of nodes."""

    def __init__(
        self,
        env: Environment,
        control: ControlPath,
        credentials: Credentials,
        shards: TopologyMonitor,
    ) -> None:
        self._env = env
        self._control = control
        self._credentials = credentials
        self._shards = shards

    async def digests(self, shard: str) -> Mapping[str, str]:
        """Return the data digest of each node of a shard; empty if the shard has been removed.

        Raises `EnvironmentFailed`.
        """
        roles = self._shards.by_name.get(shard)
        nodes = () if roles is None else roles.nodes
        return {n: await self._query_digest(n) for n in nodes}

    async def _query_digest(self, node: str) -> str:
        try:
            return str(await self._control.ask(node, "DEBUG", "DIGEST"))
        except EnvironmentFailed as e:
            # A node with `restricted-commands=1` lacks DEBUG and offers the digest under another
            # name. The options of attached nodes are unknown, so try both.
            if not str(e.__cause__).startswith("unknown command"):
                raise
        return str(await self._control.ask(node, DIGEST_COMMAND))

    async def keys(self, node: str, among: Collection[bytes] | None = None) -> KeyContents:
        """Return the contents of a node's keys: all keys, or only the keys in `among`.

        Raises `EnvironmentFailed`.
        """
        address = self._env.control_address(node)
        connection = RedisConnection(address, self._credentials, READ_TIMEOUT_S, readonly=True)
        try:
            await connection.open()
            keys = await _scan_all_keys(connection) if among is None else list(among)
            held: dict[bytes, Command | None] = {}
            for start in range(0, len(keys), KEYS_PER_PIPELINE):
                held |= await _read_keys(connection, keys[start : start + KEYS_PER_PIPELINE])
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            raise EnvironmentFailed(f"its keys could not be read: {e}") from e
        finally:
            await connection.close()
        return held


async def _send_pipeline(connection: RedisConnection, *commands: Sequence[Any]) -> list[Any]:
    async with asyncio.timeout(READ_TIMEOUT_S):
        return await connection.calls(*commands)


async def _scan_all_keys(connection: RedisConnection) -> list[bytes]:
    found: dict[bytes, None] = {}
    cursor = "0"
    while True:
        (reply,) = await _send_pipeline(
            connection, ("SCAN", cursor, "COUNT", 10 * KEYS_PER_PIPELINE)
        )
        if isinstance(reply, Exception):
            raise reply
        cursor, keys = reply
        found |= dict.fromkeys(key.encode("latin-1") for key in keys)
        if cursor == "0":
            return list(found)


async def _read_keys(
    connection: RedisConnection, keys: Sequence[bytes]
) -> dict[bytes, Command | None]:
    """Read the given keys from a node.

    A key that an earlier migration left in another shard's slot is unreadable, and maps to None.
    """
    dumps = await _send_pipeline(connection, *(("DUMP", key) for key in keys))
    expiry_times = await _send_pipeline(connection, *(("PEXPIRETIME", key) for key in keys))
    held: dict[bytes, Command | None] = {}
    for key, dump, expires_at in zip(keys, dumps, expiry_times, strict=True):
        if isinstance(dump, rx.MovedError) or isinstance(expires_at, Exception):
            held[key] = None
        elif isinstance(dump, Exception):
            raise dump
        elif dump is not None:
            ttl_argument = b"%d" % max(0, int(expires_at))
            held[key] = (
                b"RESTORE",
                key,
                ttl_argument,
                dump.encode("latin-1"),
                b"REPLACE",
                b"ABSTTL",
            )
    return held
