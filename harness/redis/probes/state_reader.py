"""Reads the state of a server in a few pipelines, without DEBUG commands."""

import contextlib
import hashlib
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.redis.client.errors import error_code
from harness.redis.client.replies import pairs_to_dict
from harness.redis.client.support import NotSent
from harness.redis.command_table import WHOLE_KEY_READS
from harness.redis.info import key_counts, parse_info_fields
from harness.redis.probes import streams
from harness.redis.probes.state import (
    FIELD_EXPIRY,
    FUNCTIONS_DB,
    LOCAL_FIELDS,
    MAX_SHOWN_CHARS,
    KeyState,
    Part,
    ServerState,
)
from harness.redis.version import version_in_info

BATCH_SIZE: Final = 200
DUMP_TRAILER_BYTES: Final = 10  # the RDB version and a checksum
_MISSING: Final = -2  # the expiry time of a key or a field that does not exist
_LATEST_EXPIRY: Final = 2**63 - 1

Key = str | bytes
Calls = Callable[..., Awaitable[list[Any]]]


class CannotCompare(Exception):
    """The nodes could not be compared; the message gives the reason."""


class StateReader:
    """Reads the state of one server. Error replies and malformed replies raise `CannotCompare`.

    Attributes:
        calls: Sends commands like `RedisConnection.calls`.
    """

    def __init__(self, name: str, calls: Calls) -> None:
        self.name = name
        self.calls = calls
        self._has_command: dict[str, bool] = {}
        self._version: str | None = None

    def using(self, calls: Calls) -> StateReader:
        """Return a reader of the same server that sends its commands in another way."""
        reader = StateReader(self.name, calls)
        reader._has_command = self._has_command
        return reader

    async def version(self) -> str:
        """Return the product and its version, such as `valkey 9.1.0`, or "" if it is unknown."""
        if self._version is None:
            (info,) = await self.calls(("INFO", "server"))
            self._version = version_in_info(parse_info_fields(info))
        return self._version

    async def time_ms(self) -> int:
        with self._parsing():
            ((seconds, micros),) = await self._query([("TIME",)])
            return int(seconds) * 1000 + int(micros) // 1000

    async def read_keys(self, keys: Sequence[Key], *, functions: bool = False) -> ServerState:
        """Read some keys of the selected database, which is reported as database 0."""
        with self._parsing():
            return await self._complete(await self._read_database(0, keys), functions)

    async def read_all(self) -> ServerState:
        """Read all databases and functions. Database 0 must be selected, and stays selected."""
        with self._parsing():
            info, keys = await self._query([("INFO", "keyspace"), ("KEYS", "*")])
            states = await self._read_database(0, _as_bytes(sorted(keys)))
            others = [db for db in key_counts(parse_info_fields(info)) if db != 0]
            try:
                for db in others:
                    _, keys = await self._query([("SELECT", db), ("KEYS", "*")])
                    states |= await self._read_database(db, _as_bytes(sorted(keys)))
            except CannotCompare:
                await self.calls(("SELECT", 0))
                raise
            if others:
                await self._query([("SELECT", 0)])
            return await self._complete(states, functions=True)

    async def _complete(
        self, states: dict[tuple[int, str], KeyState], functions: bool
    ) -> ServerState:
        if functions and await self.has_functions():
            (libraries,) = await self._query([("FUNCTION", "LIST", "WITHCODE")])
            for each in map(pairs_to_dict, libraries):
                listed = each.get("functions", ())  # Kvrocks returns only the code
                names = sorted(pairs_to_dict(f)["name"] for f in listed)
                value = tuple(names), each["library_code"]
                states[FUNCTIONS_DB, each["library_name"]] = KeyState("function", value)
        return ServerState(states, await self.time_ms(), self._has_command.get("PEXPIRETIME", True))

    async def has_functions(self) -> bool:
        """Return whether the server lists its function libraries."""
        return await self._supports("FUNCTION", "LIST", "WITHCODE")

    async def _read_database(self, db: int, keys: Sequence[Key]) -> dict[tuple[int, str], KeyState]:
        types = await self._query([("TYPE", key) for key in keys])
        existing = {key: type for key, type in zip(keys, types, strict=True) if type != "none"}
        if not existing:
            return {}
        deadlines = await self._expiry_times(list(existing))
        reads = [_read_command(key, type) for key, type in existing.items()]
        values = await self._send(reads)
        states = {}
        for key, deadline, read, value in zip(existing, deadlines, reads, values, strict=True):
            if isinstance(value, Exception):
                value = await self._read_after_error(key, read, value)
            elif read[0] == "XINFO" and "groups" not in pairs_to_dict(value):
                value = await self._read_stream_in_parts(key, value)  # Kvrocks omits the groups
            if deadline == _MISSING or value is None:
                continue  # the key expired after its TYPE was read
            type = existing[key]
            # An empty collection that cannot have expired is a bug, so it is kept.
            if value != [] or (deadline < 0 and type != "hash"):
                states[key] = _key_state(type, value, deadline if deadline >= 0 else None)
        await self._add_field_expiry(states)
        await self._add_vectors(states)
        return {(db, as_text(key)): state for key, state in states.items()}

    async def _read_after_error(self, key: Key, read: Sequence[Any], error: Exception) -> Any:
        if "no such key" in str(error):
            return None
        if read[0] == "XINFO" and "unknown subcommand" in str(error).lower():
            return await self._read_stream_in_parts(key)  # before Redis 6.0
        raise self._refused(read, error)

    async def _read_stream_in_parts(self, key: Key, info: Any = None) -> Any:
        try:
            return await streams.read_in_parts(key, self._query, info)
        except CannotCompare:
            if await self._query([("TYPE", key)]) == ["none"]:
                return None  # the key expired between two parts
            raise

    async def _expiry_times(self, keys: Sequence[Key]) -> list[int]:
        """Return the keys' replies to PEXPIRETIME, which are estimated before Redis 7.0."""
        if await self._supports("PEXPIRETIME", keys[0]):
            return list(map(int, await self._query([("PEXPIRETIME", key) for key in keys])))
        ttls = await self._query([("PTTL", key) for key in keys])
        now_ms = await self.time_ms()
        # The estimate is slightly late, but must remain a valid argument of RESTORE.
        return [min(now_ms + ttl, _LATEST_EXPIRY) if ttl >= 0 else ttl for ttl in ttls]

    async def _add_field_expiry(self, states: dict[Key, KeyState]) -> None:
        reads = {
            key: ("HPEXPIRETIME", key, "FIELDS", len(s.value), *_as_bytes([f for f, _ in s.value]))
            for key, s in states.items()
            if s.type == "hash"
        }
        # Probe without the real fields: Kvrocks copies their line breaks into its error reply.
        probe = next(((*read[:3], 1, "f") for read in reads.values()), None)
        if probe is None or not await self._supports(*probe):
            return
        for key, times in zip(reads, await self._query(list(reads.values())), strict=True):
            # Fields, or the whole hash, may have expired after HGETALL.
            pairs = zip(states[key].value, times, strict=True) if times else ()
            live = {pair: ms for pair, ms in pairs if ms != _MISSING}
            metadata = {FIELD_EXPIRY: {pair[:1]: ms for pair, ms in live.items() if ms >= 0}}
            states[key] = replace(states[key], value=tuple(live), metadata=metadata)
            if not live:
                del states[key]

    async def _add_vectors(self, states: dict[Key, KeyState]) -> None:
        for key, state in states.items():
            if state.type == "vectorset":
                info = pairs_to_dict(*await self._send([("VINFO", key)]))
                metadata: dict[str, dict[Part, Any]] = {
                    field: {(): value} for field, value in info.items() if field not in LOCAL_FIELDS
                }
                for aspect, command in (("vector", "VEMB"), ("attributes", "VGETATTR")):
                    found = await self._query([(command, key, e) for e in _as_bytes(state.value)])
                    metadata[aspect] = {
                        (e,): streams.as_tuple(reply)
                        for e, reply in zip(state.value, found, strict=True)
                    }
                states[key] = replace(state, metadata=metadata)

    async def _supports(self, *command: Any) -> bool:
        """Return whether the server knows a command. The first call sends it to find out."""
        if command[0] not in self._has_command:
            try:
                (reply,) = await self.calls(command)
            except NotSent as e:
                reply = e
            self._has_command[command[0]] = not isinstance(reply, NotSent) and not (
                isinstance(reply, Exception) and re.search("(?i)unknown (sub)?command", str(reply))
            )
        return self._has_command[command[0]]

    async def _send(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        found: list[Any] = []
        for start in range(0, len(commands), BATCH_SIZE):
            found += await self.calls(*commands[start : start + BATCH_SIZE])
        return found

    async def _query(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        found = await self._send(commands)
        for command, reply in zip(commands, found, strict=True):
            if isinstance(reply, Exception):
                raise self._refused(command, reply)
        return found

    def _refused(self, command: Sequence[Any], error: Exception) -> CannotCompare:
        shown = " ".join(map(as_text, command[:3]))
        text, code = str(error), error_code(error)
        if code not in (None, "ERR", text.partition(" ")[0]):  # redis-py strips codes such as MOVED
            text = f"{code} {text}"
        return CannotCompare(f"{self.name} returned an error for {shown}: {text}")

    @contextlib.contextmanager
    def _parsing(self) -> Iterator[None]:
        try:
            yield
        except NotSent as e:
            raise CannotCompare(f"{self.name} could not be queried: {e}") from e
        except (ValueError, TypeError, LookupError, AttributeError) as e:
            raise CannotCompare(f"{self.name} returned a malformed reply: {e!r}") from e


def as_text(argument: Any) -> str:
    """Return an argument as it appears in replies, with one character for each byte."""
    return argument.decode("latin-1") if isinstance(argument, bytes) else str(argument)


def _as_bytes(replies: Sequence[str]) -> list[bytes]:
    """Convert strings from a reply into arguments. A connection would encode them as UTF-8."""
    return [each.encode("latin-1") for each in replies]


def _read_command(key: Key, type: str) -> tuple[Any, ...]:
    if type == "stream":
        before, after = streams.FULL_READ_COMMAND  # includes the consumer groups
        return *before, key, *after
    # DUMP is the last resort, because equal values can have different dumps.
    name, *options = WHOLE_KEY_READS.get(type, ("DUMP",))
    return name, key, *options


def _key_state(type: str, reply: Any, deadline_ms: int | None) -> KeyState:
    if type == "stream":
        stream = streams.parse_stream_info(reply)
        return KeyState(type, stream.value, deadline_ms, stream.metadata)
    return KeyState(type, _normalize(type, reply), deadline_ms)


def _normalize(type: str, value: Any) -> Any:
    """Return a value in a form that does not depend on its encoding or the server's version."""
    if type in ("set", "vectorset"):
        return tuple(sorted(value))
    if type == "hash":
        return tuple(sorted(zip(value[::2], value[1::2], strict=True)))
    if type == "zset":
        return tuple(zip(value[::2], map(_score, value[1::2]), strict=True))
    if not isinstance(value, str):
        return tuple(value) if type == "list" else streams.as_tuple(value)
    if type not in WHOLE_KEY_READS:
        value = value[:-DUMP_TRAILER_BYTES]
    if value.startswith("HYLL") and len(value) > 16:
        # Zero the HyperLogLog's cached cardinality, which PFCOUNT updates locally on a replica.
        value = value[:8] + "\0" * 8 + value[16:]
    if len(value) > 4 * MAX_SHOWN_CHARS:
        digest = hashlib.sha256(value.encode("latin-1")).hexdigest()[:16]
        return f"{value[:MAX_SHOWN_CHARS]}… ({len(value)} bytes, sha256 {digest})"
    return value


def _score(text: str) -> float | str:
    return text if "nan" in text else float(text)  # NaN would differ from itself
