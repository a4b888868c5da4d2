"""Compares what the nodes of a shard hold of a run's keys, after the last write.

When every replica has reached the offset that the primary had, in the history that the primary has
now (after a restart Redis begins another one), primary and replicas hold the same:
which keys exist, as a read sees it, their types, values and absolute deadlines, the deadlines of
fields of hashes, and groups of streams with their pending entries. The names of consumers are
compared apart, as many versions do not replicate all. Encodings, idle times and access
frequencies may differ, and so may the cached count of a HyperLogLog.
Of a vector set only the names of the elements are compared.
A key whose deadline passes during a look is left out of it.

A difference counts when it is the same in `LOOKS` looks, `PAUSE_S` apart: nodes that agree have
converged, however late somebody looked.

A replica that does not hide expired keys shows them until the primary deletes them, which it also
does when it is asked for them. So replicas are asked first, and such keys must go by themselves.
"""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
import json
import re
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from types import NoneType
from typing import Any, Final, NamedTuple

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.history.events import Compared, Difference
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.probes import streams as copied_streams
from harness.redis.probes.streams import as_tuple, read_in_parts, stream_of
from harness.topology import Shard

LOOKS: Final = 3
LOOKS_MAX: Final = 10  # looks at nodes whose differences change
PAUSE_S: Final = 1.0
CATCH_UP_S: Final = 30.0
POLL_S: Final = 0.02
TIMEOUT_S: Final = 10.0  # of one batch of commands
BATCH: Final = 200
TOLD_MAX: Final = 4  # differences of one shard that are told
NOT_EXACT_MS: Final = 1000  # by so much deadlines may differ that are told as times to live
SWEPT_MS: Final = 100  # after its deadline a key may well be there
SHOWN: Final = 300  # characters of a value
BEFORE: Final = 30  # of them before the first one that differs
TOLD_BYTES_MAX: Final = 3000  # of all differences together, so that they fit into a line

# How to read a whole value of a type.
READ: Final[dict[str, Callable[[str], tuple[Any, ...]]]] = {
    "string": lambda key: ("GET", key),
    "list": lambda key: ("LRANGE", key, 0, -1),
    "set": lambda key: ("SMEMBERS", key),
    "hash": lambda key: ("HGETALL", key),
    "zset": lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"),
    "stream": lambda key: (*copied_streams.READ[0], key, *copied_streams.READ[1]),
    # Equal values of these types can have different dumps: a vector set's graph is random.
    "array": lambda key: ("ARSCAN", key, 0, 2**64 - 2),
    "vectorset": lambda key: ("VRANDMEMBER", key, 2**31 - 1),  # all elements
}
_EMPTY: Final[dict[str, Any]] = {
    "string": None,
    "zset": [],
    "list": [],
    "set": [],
    "hash": [],
    "array": [],
    "vectorset": [],
}


class CannotCompare(Exception):
    """Nodes could not be compared; the text is the reason."""


Open = Callable[[str], RedisConnection]
# What the primary and another node hold, in words, by (node, key).
_Differences = dict[tuple[str, str], tuple[str, str]]


@dataclass(frozen=True)
class _Held:
    """A key at a node. `deadline_ms`: in Unix time, None without one. `value`: comparable.
    `fields`: pairs of the fields of a hash that expire and their deadlines. `consumers`: those of
    the groups of a stream, which are compared apart."""

    type: str
    value: Any
    deadline_ms: int | None
    fields: Any = ()
    consumers: Any = ()

    def until(self, deadline_ms: int | None) -> _Held:
        """Return the same with another deadline."""
        return dataclasses.replace(self, deadline_ms=deadline_ms)

    def words(self, other: _Held | None) -> str:
        """Return it in words; of a long value, where it begins to differ from another one."""
        text = self._whole()
        if len(text) > SHOWN:  # two long values differ in the digest at least
            digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:12]
            its = "" if other is None else other._whole()
            places = (i for i, (a, b) in enumerate(zip(text, its, strict=False)) if a != b)
            same = next(places, min(len(text), len(its)))
            if same > 3 * BEFORE:
                text = f"{text[:BEFORE]}…{text[same - BEFORE :]}"
            text = f"{text[:SHOWN]}{'…' * (len(text) > SHOWN)} (sha256 {digest})"
        return text + ("" if self.deadline_ms is None else f", expires at {self.deadline_ms} ms")

    def _whole(self) -> str:
        fields = f" whose fields expire at {_shown(self.fields)} ms" if self.fields else ""
        return f"{self.type} {_shown(self.value)}{fields}"


class _Node:
    """One node, as far as comparing needs it."""

    def __init__(self, name: str, open_to: Open) -> None:
        self.name = name
        self._open_to = open_to
        self._connection: RedisConnection | None = None
        self._knows: dict[str, bool] = {}  # whether the server has a command
        self._relative: bool | None = None

    @property
    def exact(self) -> bool:
        """Whether it tells deadlines, and not only times to live."""
        return self._knows.get("PEXPIRETIME", True)

    async def replicates_times_to_live(self) -> bool:
        """Return whether replicas get the time to live of a key and not its deadline, as before
        Redis 7.0: one that gets it late keeps the key for longer."""
        if self._relative is None:
            (info,) = await self.calls(("INFO", "server"))
            found = re.search(r"^redis_version:[0-6]\.", str(info), re.MULTILINE)
            self._relative = found is not None
        return self._relative

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Return the replies to commands, error replies as exceptions; raises `CannotCompare`."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if self._connection is None or not self._connection.is_open:
                    self._connection = self._open_to(self.name)
                    await self._connection.open()
                return await self._connection.calls(*commands)
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            await self.close()
            raise CannotCompare(f"{self.name} could not be queried: {e}") from e

    async def in_batches(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        found: list[Any] = []
        for start in range(0, len(commands), BATCH):
            found += await self.calls(*commands[start : start + BATCH])
        return found

    def _accept(self, command: str, reply: Any) -> None:
        """Raise `CannotCompare` for an error reply."""
        if isinstance(reply, Exception):
            raise CannotCompare(f"{self.name} returned an error for {command}: {reply}")

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None

    async def position(self) -> tuple[str, str, int]:
        """Return the role (`primary`, `replica`), the id of the history that is replicated ("" if
        the server tells none), and the offset in it. A replica that is not connected with its
        primary has offset -1."""
        role, info = await self.calls(("ROLE",), ("INFO", "replication"))
        self._accept("ROLE", role)
        history = re.search(r"^master_replid:(\w+)", str(info), re.MULTILINE)
        try:
            name = replies.role(role)
        except WrongReply as e:
            raise CannotCompare(f"{self.name}: {e}") from e
        at = 1 if name == "primary" else 4
        if len(role) <= at:
            raise CannotCompare(f"{self.name} returned a malformed reply to ROLE: {role}")
        connected = name == "primary" or role[3] == "connected"
        offset = self._integer("ROLE", role[at]) if connected else -1
        return name, history[1] if history else "", offset

    async def time_ms(self) -> int:
        (now,) = await self.calls(("TIME",))
        self._accept("TIME", now)
        try:
            seconds, micros = map(int, replies.array("TIME", now, length=2))
        except (WrongReply, ValueError, TypeError) as e:
            raise CannotCompare(f"{self.name} returned a malformed reply to TIME: {e}") from e
        return seconds * 1000 + micros // 1000

    async def held(self, keys: Sequence[str]) -> dict[str, _Held]:
        """Return what the node holds of some keys."""
        types = await self.in_batches([("TYPE", key) for key in keys])
        for key, type in zip(keys, types, strict=True):
            self._accept(f"TYPE {key}", type)
        existing = {k: str(t) for k, t in zip(keys, types, strict=True) if t != "none"}
        deadlines = await self._deadlines(list(existing))
        reads = [READ[t](k) if t in READ else ("DUMP", k) for k, t in existing.items()]
        values = await self.in_batches(reads)
        fields = await self._field_deadlines([k for k, t in existing.items() if t == "hash"])
        held = {}
        for (key, type), read, value in zip(existing.items(), reads, values, strict=True):
            if "no such key" in str(value) and isinstance(value, Exception):
                value = None  # a stream that expired after its TYPE was read
            if type == "stream" and "unknown subcommand" in str(value).lower():
                value = await read_in_parts(key, self._arrays)  # before Redis 6.0
            self._accept(" ".join(map(str, read)), value)
            if value == _EMPTY.get(type, ...) or value is None:
                continue  # it expired after its TYPE was read
            try:
                made, consumers = (
                    stream_of(value) if type == "stream" else (_comparable(type, value), ())
                )
            except (ValueError, TypeError, LookupError) as e:
                raise CannotCompare(
                    f"{self.name} returned a malformed value for the {type} {key}: {e}"
                ) from e
            held[key] = _Held(type, made, deadlines[key], fields.get(key, ()), consumers)
        return held

    async def _deadlines(self, keys: Sequence[str]) -> dict[str, int | None]:
        if not keys:
            return {}
        if await self._has("PEXPIRETIME", keys[0]):
            found = await self.in_batches([("PEXPIRETIME", key) for key in keys])
            ends = [self._integer("PEXPIRETIME", each) for each in found]
            return {k: d if d >= 0 else None for k, d in zip(keys, ends, strict=True)}
        found = await self.in_batches([("PTTL", key) for key in keys])
        now = await self.time_ms()
        left = [self._integer("PTTL", each) for each in found]
        return {k: now + d if d >= 0 else None for k, d in zip(keys, left, strict=True)}

    def _integer(self, command: str, reply: Any) -> int:
        self._accept(command, reply)
        try:
            return replies.integer(command, reply)
        except WrongReply as e:
            raise CannotCompare(f"{self.name}: {e}") from e

    async def _field_deadlines(self, keys: Sequence[str]) -> dict[str, Any]:
        """Return by hash the deadlines of its fields that have one."""
        if not keys or not await self._has("HPEXPIRETIME", keys[0], "FIELDS", 1, "f"):
            return {}
        names = await self._arrays([("HKEYS", key) for key in keys])
        asked = [(k, n) for k, n in zip(keys, names, strict=True) if n]
        found = await self._arrays(
            [("HPEXPIRETIME", key, "FIELDS", len(n), *n) for key, n in asked]
        )
        return {
            key: tuple(sorted((f, int(d)) for f, d in zip(n, ends, strict=True) if int(d) >= 0))
            for (key, n), ends in zip(asked, found, strict=True)
            if len(ends) == len(n)  # else it expired after its keys were read
        }

    async def _arrays(self, commands: Sequence[Sequence[Any]]) -> list[list[Any]]:
        """Return replies that are arrays, [] for null; raises `CannotCompare`."""
        found = await self.in_batches(commands)
        for command, reply in zip(commands, found, strict=True):
            self._accept(f"{command[0]} {command[1]}", reply)
            if not isinstance(reply, (list, NoneType)):
                raise CannotCompare(
                    f"{self.name} returned a malformed reply to {command[0]} {command[1]}: {reply}"
                )
        return [reply or [] for reply in found]

    async def _has(self, *command: Any) -> bool:
        name = command[0]
        if name not in self._knows:
            (reply,) = await self.calls(command)
            unknown = isinstance(reply, Exception) and "unknown command" in str(reply).lower()
            self._knows[name] = not unknown
        return self._knows[name]


async def compare(
    shard: Shard,
    keys: Sequence[str],
    open_to: Open,
    now_s: Callable[[], float],
    *,
    gone: Container[str] = (),
) -> Compared:
    """Compare what the primary and the replicas of a shard hold of some keys. `open_to(node)`
    returns a new connection that may read at a replica; `now_s`: a clock. `gone`: nodes that are
    left out."""
    absent = [name for name in shard.nodes if name in gone]
    nodes = {name: _Node(name, open_to) for name in shard.nodes if name not in absent}
    try:
        primary = shard.primary
        if primary is None:
            raise CannotCompare("no node is known to be the primary")
        replicas = [name for name in nodes if name != primary]
        if not replicas:
            return Compared(keys=len(keys), primary=primary, gone=absent)
        await _catch_up(nodes[primary], [nodes[name] for name in replicas], now_s)
        return replace(await _looks(nodes, primary, replicas, keys), gone=absent)
    except CannotCompare as e:
        return Compared(keys=len(keys), primary=shard.primary, error=str(e)[:300], gone=absent)
    finally:
        for node in nodes.values():
            await node.close()


async def _catch_up(primary: _Node, replicas: Sequence[_Node], now_s: Callable[[], float]) -> None:
    """Wait until every replica has reached the offset that the primary has now. A replica that has
    not noticed yet that its primary was restarted tells an offset of the history before."""
    role, _, wanted = await primary.position()
    if role != "primary":
        raise CannotCompare(f"{primary.name} is no longer the primary")
    deadline = now_s() + CATCH_UP_S
    for replica in replicas:
        while True:
            # Asked anew: a primary begins another history when its first replica comes back.
            _, history, _ = await primary.position()
            role, followed, offset = await replica.position()
            follows = not history or not followed or followed == history
            if role == "primary":
                raise CannotCompare(f"{replica.name} and {primary.name} both claim to be the "
                                    "primary")  # fmt: skip
            if offset >= wanted and follows:
                break
            if now_s() > deadline:
                where = f"is at offset {offset}" if offset >= 0 else "is not connected"
                where += "" if follows else " under a different replication ID"
                raise CannotCompare(
                    f"{replica.name} did not catch up with {primary.name} (replication offset "
                    f"{wanted}) within {CATCH_UP_S:g} s: it {where}"
                )
            await asyncio.sleep(POLL_S)


async def _looks(
    nodes: dict[str, _Node], primary: str, replicas: Sequence[str], keys: Sequence[str]
) -> Compared:
    """Look until the nodes agree, or differ in the same way `LOOKS` times."""
    same, before = 0, None
    looked = keys
    first: _Seen | None = None
    for look in range(1, LOOKS_MAX + 1):
        seen = await _look(nodes, primary, replicas, looked)
        first, differences = first or seen, seen.lingering | seen.differences
        same = same + 1 if differences == before else 1
        before = differences
        if not differences or same >= LOOKS or seen.lingering:
            return Compared(
                keys=len(keys), held=first.held, primary=primary, replicas=list(replicas),
                looks=look, differences=_told(primary, differences), count=len(differences),
                groups=first.groups, consumers=_told(primary, first.consumers)[:1],
                consumers_count=len(first.consumers), late=first.late, late_ms=first.late_ms,
            )  # fmt: skip
        await asyncio.sleep(PAUSE_S)
        looked = list(dict.fromkeys(key for _, key in differences))
    raise CannotCompare(f"the data on the nodes was still changing after {LOOKS_MAX} comparisons")


def _told(primary: str, differences: _Differences) -> list[Difference]:
    """Return as many differences as fit into a line of the history."""
    told: list[Difference] = []
    size = 0
    for (node, key), (one, other) in list(differences.items())[:TOLD_MAX]:
        each = Difference(key=key, primary=primary, node=node, at_primary=one, at_node=other)
        size += len(msgspec.json.encode(each))
        if size > TOLD_BYTES_MAX:
            break
        told.append(each)
    return told


class _Seen(NamedTuple):
    """What a look found. `differences`: between the primary and each replica, by (replica, key).
    `held`: how many of the keys the primary has; `groups`: and how many groups of consumers.
    `consumers`: differences in the names of consumers alone. `late`: how many copies of keys live
    longer at replicas, as far as their version explains it, and `late_ms`, by how much at most.
    `lingering`: expired keys that a replica showed until the primary was asked for them."""

    differences: _Differences
    held: int
    groups: int
    consumers: _Differences
    late: int
    late_ms: int
    lingering: _Differences


async def _look(
    nodes: dict[str, _Node], primary: str, replicas: Sequence[str], keys: Sequence[str]
) -> _Seen:
    at = {name: await nodes[name].held(keys) for name in replicas}
    lingering = {name: await _lingering(nodes[name], at[name]) for name in replicas}
    at[primary] = await nodes[primary].held(keys)
    if any(its is not None for its in lingering.values()):  # time has passed
        at |= {name: await nodes[name].held(keys) for name in replicas}
    now_ms = max([await nodes[name].time_ms() for name in (primary, *replicas)])
    exact = all(node.exact for node in nodes.values())
    differences: _Differences = {}
    consumers: _Differences = {}
    relative = not exact and await nodes[primary].replicates_times_to_live()
    late: list[int] = []
    for name in replicas:
        for key in keys:
            one, other = at[primary].get(key), at[name].get(key)
            if _expired(one, now_ms) or _expired(other, now_ms):
                continue
            if relative and (longer := _longer_ms(one, other)) > NOT_EXACT_MS:
                late.append(longer)
                other = one and other and other.until(one.deadline_ms)
            if not _alike(one, other, exact=exact):
                differences[name, key] = (_words(one, other), _words(other, one))
            elif one is not None and other is not None and one.consumers != other.consumers:
                consumers[name, key] = (_shown(one.consumers), _shown(other.consumers))
    groups = sum(len(held.consumers) for held in at[primary].values())
    held = len(at[primary])
    kept = {
        (name, key): ("nothing", f"{its.words(None)}, {now_ms - (its.deadline_ms or 0)} ms ago")
        for name in replicas
        for key, its in (lingering[name] or {}).items()
        if key not in at[primary]
    }
    return _Seen(differences, held, groups, consumers, len(late), max(late, default=0), kept)


async def _lingering(replica: _Node, held: dict[str, _Held]) -> dict[str, _Held] | None:
    """Return the expired keys that a replica still shows when none of them has gone for `LOOKS`
    pauses; None if it showed none that had expired for long."""
    now_ms = await replica.time_ms() if held else 0
    left = {key: its for key, its in held.items() if _expired(its, now_ms - SWEPT_MS)}
    if not left:
        return None
    same = 0
    for _ in range(LOOKS_MAX):
        await asyncio.sleep(PAUSE_S)
        before, held = left, await replica.held(list(left))
        left = {key: its for key, its in before.items() if held.get(key) == its}
        same = same + 1 if left == before else 0
        if not left or same == LOOKS:
            return left
    return {}  # they go, though slowly


def _expired(held: _Held | None, now_ms: int) -> bool:
    return held is not None and held.deadline_ms is not None and held.deadline_ms <= now_ms


def _longer_ms(one: _Held | None, other: _Held | None) -> int:
    """Return by how much the deadline of a copy is later than the primary's."""
    if one is None or other is None or one.deadline_ms is None or other.deadline_ms is None:
        return 0
    return other.deadline_ms - one.deadline_ms


def _alike(one: _Held | None, other: _Held | None, *, exact: bool) -> bool:
    if one is None or other is None:
        return one is other
    if (one.type, one.value, one.fields) != (other.type, other.value, other.fields):
        return False
    if one.deadline_ms is None or other.deadline_ms is None:
        return one.deadline_ms is other.deadline_ms
    return abs(one.deadline_ms - other.deadline_ms) <= (0 if exact else NOT_EXACT_MS)


def _shown(value: Any) -> str:
    """Return a comparable value in words."""
    if isinstance(value, tuple):
        return f"[{', '.join(map(_shown, value))}]"
    if isinstance(value, str):
        plain = value.isprintable() and not set(value) & set(' ,[]"')
        return value if value and plain else json.dumps(value)
    return "nil" if value is None else str(value)


def _words(held: _Held | None, other: _Held | None) -> str:
    return "nothing" if held is None else held.words(other)


def _comparable(type: str, value: Any) -> Any:
    """Return a value such that equal ones compare equal, whatever the order of the server."""
    if type in ("set", "vectorset"):
        return tuple(sorted(value))
    if type == "hash":
        return tuple(sorted(zip(value[::2], value[1::2], strict=True)))
    if isinstance(value, str) and value.startswith("HYLL") and len(value) > 16:
        value = value[:8] + "\0" * 8 + value[16:]  # PFCOUNT on a replica caches its result there
    if isinstance(value, str) and len(value) > 4 * SHOWN:
        digest = hashlib.sha256(value.encode("latin-1")).hexdigest()[:16]
        return f"{value[:SHOWN]}… ({len(value)} bytes, sha256 {digest})"
    return as_tuple(value)
