"""Counts and saves the data of running servers, and verifies that their replicas have it."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.errors import EnvironmentFailed
from harness.history.schema.deployment import ProcessState
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.support import missing_on
from harness.redis.info import key_counts, number_in, parse_info_fields
from harness.redis.probes.existing_keys import ExistingKeys, collect_existing_keys, scan_keys
from harness.topology import Shard

QUERY_TIMEOUT_S, SCAN_TIMEOUT_S, SAVE_TIMEOUT_S = 3.0, 20.0, 120.0
CATCH_UP_S: Final = 3.0  # how long a replica may need to receive the existing data
POLL_S: Final = 0.05
SAMPLE_COUNT: Final = 100  # a longer reply to SCAN could make a full server evict keys
SCAN_COUNT: Final = 10_000  # for a search whose replies are empty
MAX_TRACKED_KEYS: Final = 100_000  # beyond this, only the totals are compared
# The keys of a run that was killed, or that runs in parallel, contain the name of its folder.
_KEY_OF_ANY_RUN: Final = re.compile(r"harness:\d{8}T\d{6}\.\d{6}Z:")


class ExistingData:
    """Inspects running servers. `connect` returns an unopened connection that bypasses faults."""

    def __init__(
        self, connect: Callable[[str], RedisConnection], own_prefixes: tuple[str, ...] = ()
    ) -> None:
        self._own_prefixes = own_prefixes
        self._connect = connect
        self._first_keys: set[tuple[int, str]] | None = None
        self._first_primaries = 0

    @contextlib.asynccontextmanager
    async def _opened(self, node: str, timeout_s: float) -> AsyncIterator[RedisConnection]:
        connection = self._connect(node)
        try:
            async with asyncio.timeout(timeout_s):
                await connection.open()
                yield connection
        except (ConnectFailed, rx.RedisError, OSError, WrongReply) as e:
            raise EnvironmentFailed(str(e) or f"timed out after {timeout_s:g} s") from e
        finally:
            await connection.close()

    async def replication(self, node: str) -> ProcessState:
        """Return the role and the number of replicas that a node reports."""
        info = {}
        with contextlib.suppress(EnvironmentFailed):
            async with self._opened(node, QUERY_TIMEOUT_S) as connection:
                info = await _info(connection, "replication")
        role = {"master": "primary", "slave": "replica"}.get(info.get("role", ""))
        count = info.get("connected_slaves", "")
        return ProcessState(role=role, replicas=int(count) if count.isdecimal() else None)

    async def count_keys(self, primaries: Sequence[str]) -> int | None:
        """Count the keys that existed at the first call, by name so that new keys hide no loss."""
        is_first = not self._first_primaries
        self._first_primaries = self._first_primaries or len(primaries)
        if not primaries or len(primaries) < self._first_primaries:
            return None
        if self._first_keys is not None:
            keys = await self._list_keys(primaries) if self._first_keys else set()
            return None if keys is None else len(keys & self._first_keys)
        total = 0
        for node in primaries:
            async with self._opened(node, QUERY_TIMEOUT_S) as connection:
                if "INFO" in missing_on(connection):
                    total += replies.integer("DBSIZE", await connection.call("DBSIZE"), least=0)
                    if is_first and not total:
                        return None  # other databases may still have data to protect
                else:
                    total += sum(key_counts(await _info(connection, "keyspace")).values())
        if is_first and total <= MAX_TRACKED_KEYS:
            with contextlib.suppress(EnvironmentFailed):  # an ACL may deny SCAN
                self._first_keys = await self._list_keys(primaries)
        return total if self._first_keys is None else len(self._first_keys)

    async def _list_keys(self, primaries: Sequence[str]) -> set[tuple[int, str]] | None:
        found: ExistingKeys = {}
        for node in primaries:
            async with self._opened(node, SCAN_TIMEOUT_S) as connection:
                if "INFO" in missing_on(connection):
                    await scan_keys(connection, found.setdefault(0, set()))
                elif not await collect_existing_keys(connection, found):
                    return None
        return {
            (db, key) for db in found for key in found[db] if not key.startswith(self._own_prefixes)
        }

    async def count_foreign_keys(self, shards: Sequence[Sequence[str]]) -> int | None:
        """Count the keys on the fullest node of each shard. Return 0 if all nodes are known to hold
        only the keys of runs, and None if no key was found but some node cannot be inspected.

        Raises `EnvironmentFailed` if a node is too slow, or has data that it does not count.
        """
        counts = [[await self._foreign_keys(node) for node in nodes] for nodes in shards]
        total = sum(max(filter(None, shard), default=0) for shard in counts)
        return total or (None if any(None in shard for shard in counts) else 0)

    async def _foreign_keys(self, node: str) -> int | None:
        try:
            async with self._opened(node, QUERY_TIMEOUT_S) as connection:
                keyspace, memory = await _keyspace_and_memory(connection)
                if not isinstance(keyspace, str) or "# keyspace" not in keyspace.lower():
                    # DBSIZE and SCAN cover only one of the logical databases.
                    return replies.integer("DBSIZE", await connection.call("DBSIZE")) or None
                counts = key_counts(parse_info_fields(keyspace))
                total = sum(counts.values())
                if total > counts.get(0, 0):  # runs write only to database 0
                    return total
                try:  # some servers count their keys only now and then, so 0 proves nothing
                    has_keys = await self._has_foreign_key(connection)
                except rx.ResponseError:
                    has_keys = total > 0
        except EnvironmentFailed as e:
            if isinstance(e.__cause__, TimeoutError | rx.TimeoutError):
                raise
            return None
        if not (has_keys or number_in(parse_info_fields(memory), "number_of_libraries")):
            return 0
        if not total:
            raise EnvironmentFailed(f"{node} has data that it does not count")
        return total

    async def _has_foreign_key(self, connection: RedisConnection) -> bool:
        cursor = None
        while cursor != "0":
            reply = await connection.call("SCAN", cursor or "0", "COUNT", SAMPLE_COUNT)
            cursor, names = replies.array("SCAN", reply, length=2)
            others = (name for name in names if not name.startswith(self._own_prefixes))
            if not all(map(_KEY_OF_ANY_RUN.search, others)):
                return True
        return False

    async def may_have_keys_with(self, prefix: str, nodes: Sequence[str]) -> bool:
        """Return False only if no node has a key in database 0 that begins with `prefix`."""
        with contextlib.suppress(EnvironmentFailed):
            for node in nodes:
                async with self._opened(node, SCAN_TIMEOUT_S) as connection:
                    cursor = None
                    while cursor != "0":
                        options = "MATCH", f"{prefix}*", "COUNT", SCAN_COUNT
                        reply = await connection.call("SCAN", cursor or "0", *options)
                        cursor, names = replies.array("SCAN", reply, length=2)
                        if names:
                            return True
            return False
        return True

    async def why_unreplicated(self, shard: Shard) -> str | None:
        """Return why some node of a shard may lack data that the primary has now, or None."""
        if shard.primary is None:
            return f"{shard.name} has no primary"
        if (wanted := await self._position(shard.primary)) is None:
            return f"{shard.primary} does not report its replication offset"
        lacking = shard.replicas
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_S):
                while lacking:
                    lacking = [n for n in lacking if not await self._has_reached(n, wanted)]
                    await asyncio.sleep(POLL_S if lacking else 0)
        names = ", ".join(lacking)
        return f"{names}: not synchronized with {shard.primary}" if lacking else None

    async def _has_reached(self, node: str, wanted: tuple[str, int]) -> bool:
        position = await self._position(node)
        return position is not None and position[0] == wanted[0] and position[1] >= wanted[1]

    async def _position(self, node: str) -> tuple[str, int] | None:
        """Return a node's replication id and offset; None if it has no complete data set."""
        info = {}
        with contextlib.suppress(EnvironmentFailed):
            async with self._opened(node, QUERY_TIMEOUT_S) as connection:
                info = await _info(connection, "replication")
        offset = number_in(info, "master_repl_offset")
        # Without a link, equal offsets prove nothing: a primary without a backlog stops counting.
        if offset is None or info.get("master_link_status", "up") != "up":
            return None
        return info.get("master_replid", ""), offset

    async def persist(self, node: str) -> None:
        """Save a snapshot of a node that has persistence. Raises `EnvironmentFailed`."""
        async with self._opened(node, SAVE_TIMEOUT_S) as connection:
            has_aof = (await _info(connection, "persistence")).get("aof_enabled") == "1"
            # A snapshot that nothing updates would revive old data at every later restart.
            is_persistent = has_aof or await setting(connection, "save")
            if is_persistent and await _save_snapshot(connection) == "err":
                raise EnvironmentFailed("BGSAVE failed; see the server's log")


async def _keyspace_and_memory(connection: RedisConnection) -> tuple[Any, Any]:
    """Return the replies to INFO for these sections, once the server has loaded its files."""
    while True:
        sections = ("persistence", "keyspace", "memory")
        persistence, keyspace, memory = await connection.calls(*(("INFO", s) for s in sections))
        if parse_info_fields(persistence).get("loading") != "1":
            return keyspace, memory
        await asyncio.sleep(POLL_S)


async def _save_snapshot(connection: RedisConnection) -> str | None:
    """Save a new snapshot, because one in progress lacks the latest writes. Return its status."""
    while True:
        await _await_zero(connection, "rdb_bgsave_in_progress", "aof_rewrite_in_progress")
        try:
            await connection.call("BGSAVE")
        except rx.ResponseError as e:
            if "in progress" not in str(e):
                raise
        else:
            info = await _await_zero(connection, "rdb_bgsave_in_progress")
            return info.get("rdb_last_bgsave_status")


async def _await_zero(connection: RedisConnection, *fields: str) -> dict[str, str]:
    while True:
        info = await _info(connection, "persistence")
        if all(info.get(field, "0") == "0" for field in fields):
            return info
        await asyncio.sleep(POLL_S)


async def _info(connection: RedisConnection, section: str) -> dict[str, str]:
    return parse_info_fields(await connection.call("INFO", section))


async def setting(connection: RedisConnection, name: str) -> str | None:
    """Return a value of CONFIG GET; None if the server does not show it."""
    try:
        _, value = await connection.call("CONFIG", "GET", name)
    except rx.ResponseError, TypeError, ValueError:
        return None
    return str(value)
