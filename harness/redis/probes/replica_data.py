"""Detects replica divergence by comparing the run's keys on all nodes of a shard.

The comparison runs after the last write. It first waits until each replica has reached the
primary's offset under the primary's current replication ID, which changes on a restart.

The nodes must then agree on which keys a read finds, their types, values and absolute expiry times,
the expiry times of hash fields, and the consumer groups of streams with their pending entries.
Consumer names are compared separately, because many versions do not replicate all of them.
Encodings, idle times, access frequencies and the cached count of a HyperLogLog may differ. Vector
sets are compared by element names only. A key that expires during a comparison is skipped.

A difference counts only if it is unchanged in `STABLE_ROUNDS` rounds, `ROUND_INTERVAL_S` apart.
Nodes that agree in any round have converged.

Some replicas return expired keys until the primary deletes them, and reading such a key on the
primary triggers the deletion. So replicas are read first, and their expired keys must disappear
before the probe reads the primary.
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

from harness.history.events import Difference, ReplicasCompared
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.support import missing_on
from harness.redis.probes import streams as copied_streams
from harness.redis.probes.streams import as_tuple, parse_stream_info, read_in_parts
from harness.topology import Shard

STABLE_ROUNDS: Final = 3
MAX_ROUNDS: Final = 10  # give up after this many rounds if the differences keep changing
ROUND_INTERVAL_S: Final = 1.0
CATCH_UP_TIMEOUT_S: Final = 30.0
POLL_S: Final = 0.02
TIMEOUT_S: Final = 10.0  # per batch of commands
BATCH_SIZE: Final = 200
MAX_REPORTED_DIFFERENCES: Final = 4  # per shard
# The tolerated difference between nodes in expiry times that are derived from PTTL.
TTL_TOLERANCE_MS: Final = 1000
# how long a replica may return an expired key before the probe waits for its deletion
EXPIRY_GRACE_MS: Final = 100
MAX_SHOWN_CHARS: Final = 300  # the most characters that a report shows of one value
# how many characters of a long value are shown before the first that differs
CONTEXT_CHARS: Final = 30
MAX_REPORT_BYTES: Final = 3000  # for all differences together, so that they fit in a history line

# The command that reads a whole value, by type.
READ_COMMANDS: Final[dict[str, Callable[[str], tuple[Any, ...]]]] = {
    "string": lambda key: ("GET", key),
    "list": lambda key: ("LRANGE", key, 0, -1),
    "set": lambda key: ("SMEMBERS", key),
    "hash": lambda key: ("HGETALL", key),
    "zset": lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"),
    "stream": lambda key: (
        *copied_streams.FULL_READ_COMMAND[0],
        key,
        *copied_streams.FULL_READ_COMMAND[1],
    ),
    # These types are not read with DUMP, because equal values can have different dumps: a vector
    # set's graph is random.
    "array": lambda key: ("ARSCAN", key, 0, 2**64 - 2),
    "vectorset": lambda key: ("VRANDMEMBER", key, 2**31 - 1),  # all elements
}
_REPLY_FOR_MISSING_KEY: Final[dict[str, Any]] = {
    "string": None,
    "zset": [],
    "list": [],
    "set": [],
    "hash": [],
    "array": [],
    "vectorset": [],
}


class CannotCompare(Exception):
    """The nodes could not be compared; the message gives the reason."""


ConnectionFactory = Callable[[str], RedisConnection]
# By (node, key): descriptions of the value on the primary and on that node.
_Differences = dict[tuple[str, str], tuple[str, str]]


@dataclass(frozen=True)
class _KeyState:
    """The state of a key on one node.

    Attributes:
        value: The value, normalized for comparison.
        deadline_ms: The expiry time as Unix time, or None.
        fields: Pairs (field, expiry time) for the fields of a hash that expire.
        consumers: The consumers of a stream's groups, which are compared separately.
    """

    type: str
    value: Any
    deadline_ms: int | None
    fields: Any = ()
    consumers: Any = ()

    def with_expiry(self, deadline_ms: int | None) -> _KeyState:
        return dataclasses.replace(self, deadline_ms=deadline_ms)

    def describe(self, other: _KeyState | None) -> str:
        """Describe the key. For a long value, show where it first differs from `other`."""
        text = self._full_text()
        # Add a hash of the whole value, because different values may have equal excerpts.
        if len(text) > MAX_SHOWN_CHARS:
            digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:12]
            other_text = "" if other is None else other._full_text()
            mismatches = (
                i for i, (a, b) in enumerate(zip(text, other_text, strict=False)) if a != b
            )
            common_length = next(mismatches, min(len(text), len(other_text)))
            if common_length > 3 * CONTEXT_CHARS:
                text = f"{text[:CONTEXT_CHARS]}…{text[common_length - CONTEXT_CHARS :]}"
            text = (
                f"{text[:MAX_SHOWN_CHARS]}{'…' * (len(text) > MAX_SHOWN_CHARS)} (sha256 {digest})"
            )
        return text + ("" if self.deadline_ms is None else f", expires at {self.deadline_ms} ms")

    def _full_text(self) -> str:
        fields = f" whose fields expire at {_format_value(self.fields)} ms" if self.fields else ""
        return f"{self.type} {_format_value(self.value)}{fields}"


class _NodeReader:
    """Reads the replication state and the data of one node."""

    def __init__(self, name: str, open_to: ConnectionFactory) -> None:
        self.name = name
        self._open_to = open_to
        self._connection: RedisConnection | None = None
        self._has_command: dict[str, bool] = {}  # by command name
        self._has_relative_ttls: bool | None = None

    @property
    def has_absolute_expiry(self) -> bool:
        """Whether the node reports absolute expiry times, and not only TTLs."""
        return self._has_command.get("PEXPIRETIME", True)

    async def replicates_relative_ttls(self) -> bool:
        """Return whether the server replicates TTLs rather than expiry times, as before Redis 7.0.

        A replica that receives a TTL late then keeps the key longer.
        """
        if self._has_relative_ttls is None:
            (info,) = await self.calls(("INFO", "server"))
            found = re.search(r"^redis_version:[0-6]\.", str(info), re.MULTILINE)
            self._has_relative_ttls = found is not None
        return self._has_relative_ttls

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

    async def call_in_batches(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        found: list[Any] = []
        for start in range(0, len(commands), BATCH_SIZE):
            found += await self.calls(*commands[start : start + BATCH_SIZE])
        return found

    def _raise_if_error(self, command: str, reply: Any) -> None:
        """Raise `CannotCompare` for an error reply."""
        if isinstance(reply, Exception):
            raise CannotCompare(f"{self.name} returned an error for {command}: {reply}")

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None

    async def replication_position(self) -> tuple[str, str, int]:
        """Return the node's role (`primary`, `replica`), replication ID and offset.

        The ID is empty if the server reports none. A disconnected replica has offset -1.
        """
        role, info = await self.calls(("ROLE",), ("INFO", "replication"))
        self._raise_if_error("ROLE", role)
        replid = re.search(r"^master_replid:(\w+)", str(info), re.MULTILINE)
        try:
            name = replies.role(role)
        except WrongReply as e:
            raise CannotCompare(f"{self.name}: {e}") from e
        offset_index = 1 if name == "primary" else 4
        if len(role) <= offset_index:
            raise CannotCompare(f"{self.name} returned a malformed reply to ROLE: {role}")
        connected = name == "primary" or role[3] == "connected"
        offset = role[offset_index] if connected else -1
        if isinstance(offset, str) and offset.isdecimal():  # as Kvrocks sends it
            offset = int(offset)
        offset = self._parse_integer_reply("ROLE", offset)
        return name, replid[1] if replid else "", offset

    async def time_ms(self) -> int:
        (now,) = await self.calls(("TIME",))
        self._raise_if_error("TIME", now)
        try:
            seconds, micros = map(int, replies.array("TIME", now, length=2))
        except (WrongReply, ValueError, TypeError) as e:
            raise CannotCompare(f"{self.name} returned a malformed reply to TIME: {e}") from e
        return seconds * 1000 + micros // 1000

    async def read_key_states(self, keys: Sequence[str]) -> dict[str, _KeyState]:
        """Return the state of those `keys` that exist on this node."""
        types = await self.call_in_batches([("TYPE", key) for key in keys])
        for key, type in zip(keys, types, strict=True):
            self._raise_if_error(f"TYPE {key}", type)
        existing = {k: str(t) for k, t in zip(keys, types, strict=True) if t != "none"}
        deadlines = await self._expiry_times(list(existing))
        reads = [
            READ_COMMANDS[t](k) if t in READ_COMMANDS else ("DUMP", k) for k, t in existing.items()
        ]
        values = await self.call_in_batches(reads)
        fields = await self._field_expiry_times([k for k, t in existing.items() if t == "hash"])
        states = {}
        for (key, type), read, value in zip(existing.items(), reads, values, strict=True):
            if "no such key" in str(value) and isinstance(value, Exception):
                value = None  # a stream that expired after its TYPE was read
            if type == "stream" and "unknown subcommand" in str(value).lower():
                value = await read_in_parts(key, self._call_for_arrays)  # before Redis 6.0
            self._raise_if_error(" ".join(map(str, read)), value)
            if value == _REPLY_FOR_MISSING_KEY.get(type, ...) or value is None:
                continue  # the key expired after its TYPE was read
            try:
                comparable, consumers = (
                    parse_stream_info(value)
                    if type == "stream"
                    else (_normalize_value(type, value), ())
                )
            except (ValueError, TypeError, LookupError) as e:
                raise CannotCompare(
                    f"{self.name} returned a malformed value for the {type} {key}: {e}"
                ) from e
            states[key] = _KeyState(
                type, comparable, deadlines[key], fields.get(key, ()), consumers
            )
        return states

    async def _expiry_times(self, keys: Sequence[str]) -> dict[str, int | None]:
        """Return each key's expiry time as Unix time in ms, or None if it has no TTL."""
        if not keys:
            return {}
        if await self._supports_command("PEXPIRETIME", keys[0]):
            found = await self.call_in_batches([("PEXPIRETIME", key) for key in keys])
            expiry_times = [self._parse_integer_reply("PEXPIRETIME", each) for each in found]
            return {k: d if d >= 0 else None for k, d in zip(keys, expiry_times, strict=True)}
        # Before Redis 7.0 there is no PEXPIRETIME, so derive approximate expiry times from TTLs.
        found = await self.call_in_batches([("PTTL", key) for key in keys])
        now = await self.time_ms()
        ttls = [self._parse_integer_reply("PTTL", each) for each in found]
        return {k: now + d if d >= 0 else None for k, d in zip(keys, ttls, strict=True)}

    def _parse_integer_reply(self, command: str, reply: Any) -> int:
        self._raise_if_error(command, reply)
        try:
            return replies.integer(command, reply)
        except WrongReply as e:
            raise CannotCompare(f"{self.name}: {e}") from e

    async def _field_expiry_times(self, keys: Sequence[str]) -> dict[str, Any]:
        """Return, for each hash, the expiry times of those fields that have a TTL."""
        if not keys or not await self._supports_command("HPEXPIRETIME", keys[0], "FIELDS", 1, "f"):
            return {}
        names = await self._call_for_arrays([("HKEYS", key) for key in keys])
        hashes = [(k, n) for k, n in zip(keys, names, strict=True) if n]
        found = await self._call_for_arrays(
            [("HPEXPIRETIME", key, "FIELDS", len(n), *n) for key, n in hashes]
        )
        return {
            key: tuple(
                sorted((f, int(d)) for f, d in zip(n, expiry_times, strict=True) if int(d) >= 0)
            )
            for (key, n), expiry_times in zip(hashes, found, strict=True)
            if len(expiry_times) == len(n)  # otherwise the hash expired after HKEYS
        }

    async def _call_for_arrays(self, commands: Sequence[Sequence[Any]]) -> list[list[Any]]:
        """Send commands that return arrays; nil becomes []. Raises `CannotCompare`."""
        found = await self.call_in_batches(commands)
        for command, reply in zip(commands, found, strict=True):
            self._raise_if_error(f"{command[0]} {command[1]}", reply)
            if not isinstance(reply, (list, NoneType)):
                raise CannotCompare(
                    f"{self.name} returned a malformed reply to {command[0]} {command[1]}: {reply}"
                )
        return [reply or [] for reply in found]

    async def _supports_command(self, *command: Any) -> bool:
        """Return whether the server knows a command. The first call sends the command to find
        out."""
        name = command[0]
        if name in missing_on(self._connection):
            self._has_command[name] = False
        if name not in self._has_command:
            (reply,) = await self.calls(command)
            unknown = isinstance(reply, Exception) and "unknown command" in str(reply).lower()
            self._has_command[name] = not unknown
        return self._has_command[name]


async def compare(
    shard: Shard,
    keys: Sequence[str],
    open_to: ConnectionFactory,
    now_s: Callable[[], float],
    *,
    gone: Container[str] = (),
) -> ReplicasCompared:
    """Compare the keys on a shard's primary with those on its replicas.

    Args:
        open_to: Returns a new connection that can read from a replica.
        now_s: Returns the time in seconds.
        gone: The nodes to skip.
    """
    absent = [name for name in shard.nodes if name in gone]
    nodes = {name: _NodeReader(name, open_to) for name in shard.nodes if name not in absent}
    try:
        primary = shard.primary
        if primary is None:
            raise CannotCompare("no node is known to be the primary")
        replicas = [name for name in nodes if name != primary]
        if not replicas:
            return ReplicasCompared(keys=len(keys), primary=primary, gone=absent)
        await _wait_for_catch_up(nodes[primary], [nodes[name] for name in replicas], now_s)
        return replace(await _compare_until_stable(nodes, primary, replicas, keys), gone=absent)
    except CannotCompare as e:
        return ReplicasCompared(
            keys=len(keys), primary=shard.primary, error=str(e)[:300], gone=absent
        )
    finally:
        for node in nodes.values():
            await node.close()


async def _wait_for_catch_up(
    primary: _NodeReader, replicas: Sequence[_NodeReader], now_s: Callable[[], float]
) -> None:
    """Wait until every replica has reached the primary's current offset.

    The replication IDs must match too: a replica that has not yet noticed a restart of its primary
    reports an offset under the old ID.
    """
    role, _, target_offset = await primary.replication_position()
    if role != "primary":
        raise CannotCompare(f"{primary.name} is no longer the primary")
    deadline = now_s() + CATCH_UP_TIMEOUT_S
    for replica in replicas:
        while True:
            # Query again: a primary gets a new replication ID when its first replica reconnects.
            _, primary_id, _ = await primary.replication_position()
            role, replica_id, offset = await replica.replication_position()
            follows = not primary_id or not replica_id or replica_id == primary_id
            if role == "primary":
                raise CannotCompare(f"{replica.name} and {primary.name} both claim to be the "
                                    "primary")  # fmt: skip
            if offset >= target_offset and follows:
                break
            if now_s() > deadline:
                where = f"is at offset {offset}" if offset >= 0 else "is not connected"
                where += "" if follows else " under a different replication ID"
                raise CannotCompare(
                    f"{replica.name} did not catch up with {primary.name} (replication offset "
                    f"{target_offset}) within {CATCH_UP_TIMEOUT_S:g} s: it {where}"
                )
            await asyncio.sleep(POLL_S)


async def _compare_until_stable(
    nodes: dict[str, _NodeReader], primary: str, replicas: Sequence[str], keys: Sequence[str]
) -> ReplicasCompared:
    """Compare in rounds until the nodes agree, or the differences are stable."""
    stable_rounds, previous_differences = 0, None
    suspect_keys = keys
    first_round: _ComparisonRound | None = None
    for round_number in range(1, MAX_ROUNDS + 1):
        this_round = await _compare_once(nodes, primary, replicas, suspect_keys)
        first_round, differences = (
            first_round or this_round,
            this_round.lingering | this_round.differences,
        )
        stable_rounds = stable_rounds + 1 if differences == previous_differences else 1
        previous_differences = differences
        if not differences or stable_rounds >= STABLE_ROUNDS or this_round.lingering:
            return ReplicasCompared(
                keys=len(keys),
                held=first_round.held,
                primary=primary,
                replicas=list(replicas),
                looks=round_number,
                differences=_differences_to_report(primary, differences),
                count=len(differences),
                groups=first_round.groups,
                consumers=_differences_to_report(primary, first_round.consumers)[:1],
                consumers_count=len(first_round.consumers),
                late=first_round.late,
                late_ms=first_round.late_ms,
            )
        await asyncio.sleep(ROUND_INTERVAL_S)
        suspect_keys = list(dict.fromkeys(key for _, key in differences))
    raise CannotCompare(f"the data on the nodes was still changing after {MAX_ROUNDS} comparisons")


def _differences_to_report(primary: str, differences: _Differences) -> list[Difference]:
    """Return as many differences as fit into a line of the history."""
    reported: list[Difference] = []
    size = 0
    for (node, key), (one, other) in list(differences.items())[:MAX_REPORTED_DIFFERENCES]:
        each = Difference(key=key, primary=primary, node=node, at_primary=one, at_node=other)
        size += len(msgspec.json.encode(each))
        if size > MAX_REPORT_BYTES:
            break
        reported.append(each)
    return reported


class _ComparisonRound(NamedTuple):
    """The result of one round of comparison between a primary and its replicas.

    Attributes:
        differences: The differences between the primary and each replica.
        held: How many of the compared keys exist on the primary.
        groups: The number of consumer groups on the primary.
        consumers: The differences in consumer names only.
        late: The number of keys that expire later on a replica because relative TTLs are
            replicated.
        late_ms: The largest delay of those expiries.
        lingering: Expired keys that a replica returned until they were read on the primary.
    """

    differences: _Differences
    held: int
    groups: int
    consumers: _Differences
    late: int
    late_ms: int
    lingering: _Differences


async def _compare_once(
    nodes: dict[str, _NodeReader], primary: str, replicas: Sequence[str], keys: Sequence[str]
) -> _ComparisonRound:
    # Read the replicas first, because a read on the primary would delete expired keys.
    by_node = {name: await nodes[name].read_key_states(keys) for name in replicas}
    lingering = {
        name: await _lingering_expired_keys(nodes[name], by_node[name]) for name in replicas
    }
    by_node[primary] = await nodes[primary].read_key_states(keys)
    # Read the replicas again if the probe has spent time waiting for expired keys to disappear.
    if any(state is not None for state in lingering.values()):
        by_node |= {name: await nodes[name].read_key_states(keys) for name in replicas}
    now_ms = max([await nodes[name].time_ms() for name in (primary, *replicas)])
    exact = all(node.has_absolute_expiry for node in nodes.values())
    differences: _Differences = {}
    consumers: _Differences = {}
    relative = not exact and await nodes[primary].replicates_relative_ttls()
    late: list[int] = []
    for name in replicas:
        for key in keys:
            on_primary, on_replica = by_node[primary].get(key), by_node[name].get(key)
            if _is_expired(on_primary, now_ms) or _is_expired(on_replica, now_ms):
                continue
            if relative and (lag_ms := _expiry_lag_ms(on_primary, on_replica)) > TTL_TOLERANCE_MS:
                late.append(lag_ms)
                on_replica = (
                    on_primary and on_replica and on_replica.with_expiry(on_primary.deadline_ms)
                )
            if not _key_states_match(on_primary, on_replica, exact=exact):
                differences[name, key] = (
                    _describe_key_state(on_primary, on_replica),
                    _describe_key_state(on_replica, on_primary),
                )
            elif (
                on_primary is not None
                and on_replica is not None
                and on_primary.consumers != on_replica.consumers
            ):
                consumers[name, key] = (
                    _format_value(on_primary.consumers),
                    _format_value(on_replica.consumers),
                )
    groups = sum(len(held.consumers) for held in by_node[primary].values())
    held = len(by_node[primary])
    expired = {
        (name, key): (
            "nothing",
            f"{state.describe(None)}, {now_ms - (state.deadline_ms or 0)} ms ago",
        )
        for name in replicas
        for key, state in (lingering[name] or {}).items()
        if key not in by_node[primary]
    }
    return _ComparisonRound(
        differences, held, groups, consumers, len(late), max(late, default=0), expired
    )


async def _lingering_expired_keys(
    replica: _NodeReader, key_states: dict[str, _KeyState]
) -> dict[str, _KeyState] | None:
    """Return the expired keys that a replica keeps returning over `STABLE_ROUNDS` rereads.

    Returns None, without waiting, if no key has been expired for `EXPIRY_GRACE_MS`.
    """
    now_ms = await replica.time_ms() if key_states else 0
    remaining = {
        key: state
        for key, state in key_states.items()
        if _is_expired(state, now_ms - EXPIRY_GRACE_MS)
    }
    if not remaining:
        return None
    stable = 0
    for _ in range(MAX_ROUNDS):
        await asyncio.sleep(ROUND_INTERVAL_S)
        before, key_states = remaining, await replica.read_key_states(list(remaining))
        remaining = {key: state for key, state in before.items() if key_states.get(key) == state}
        stable = stable + 1 if remaining == before else 0
        if not remaining or stable == STABLE_ROUNDS:
            return remaining
    return {}  # the keys are disappearing, although slowly


def _is_expired(state: _KeyState | None, now_ms: int) -> bool:
    return state is not None and state.deadline_ms is not None and state.deadline_ms <= now_ms


def _expiry_lag_ms(on_primary: _KeyState | None, on_replica: _KeyState | None) -> int:
    """Return how much later a key expires on a replica than on the primary."""
    if (
        on_primary is None
        or on_replica is None
        or on_primary.deadline_ms is None
        or on_replica.deadline_ms is None
    ):
        return 0
    return on_replica.deadline_ms - on_primary.deadline_ms


def _key_states_match(one: _KeyState | None, other: _KeyState | None, *, exact: bool) -> bool:
    """Return whether two states of a key agree. Unless `exact`, expiry times may differ a
    little."""
    if one is None or other is None:
        return one is other
    if (one.type, one.value, one.fields) != (other.type, other.value, other.fields):
        return False
    if one.deadline_ms is None or other.deadline_ms is None:
        return one.deadline_ms is other.deadline_ms
    return abs(one.deadline_ms - other.deadline_ms) <= (0 if exact else TTL_TOLERANCE_MS)


def _format_value(value: Any) -> str:
    """Format a normalized value for a message."""
    if isinstance(value, tuple):
        return f"[{', '.join(map(_format_value, value))}]"
    if isinstance(value, str):
        plain = value.isprintable() and not set(value) & set(' ,[]"')
        return value if value and plain else json.dumps(value)
    return "nil" if value is None else str(value)


def _describe_key_state(state: _KeyState | None, other: _KeyState | None) -> str:
    return "nothing" if state is None else state.describe(other)


def _normalize_value(type: str, value: Any) -> Any:
    """Normalize a value for comparison, independently of the server's element order."""
    if type in ("set", "vectorset"):
        return tuple(sorted(value))
    if type == "hash":
        return tuple(sorted(zip(value[::2], value[1::2], strict=True)))
    if isinstance(value, str) and value.startswith("HYLL") and len(value) > 16:
        # Zero the HyperLogLog's cached cardinality, which PFCOUNT updates locally on a replica.
        value = value[:8] + "\0" * 8 + value[16:]
    if isinstance(value, str) and len(value) > 4 * MAX_SHOWN_CHARS:
        digest = hashlib.sha256(value.encode("latin-1")).hexdigest()[:16]
        return f"{value[:MAX_SHOWN_CHARS]}… ({len(value)} bytes, sha256 {digest})"
    return as_tuple(value)
