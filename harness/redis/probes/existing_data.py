"""Counts and saves the data of servers that the harness did not start."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import redis.exceptions as rx

from harness.db import Persistence
from harness.errors import EnvironmentFailed
from harness.history.deployment import ProcessState
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.support import missing_on
from harness.redis.info import key_counts, parse_info_fields
from harness.redis.probes.existing_keys import ExistingKeys, collect_existing_keys, scan_keys

QUERY_TIMEOUT_S, SCAN_TIMEOUT_S, SAVE_TIMEOUT_S = 3.0, 20.0, 120.0
POLL_S: Final = 0.05
MAX_TRACKED_KEYS: Final = 100_000  # beyond this, only the totals are compared
AOF_PENDING: Final = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "aof_buffer_length")


class ExistingData:
    """Inspects running servers. `connect` returns an unopened connection that bypasses faults."""

    def __init__(
        self, connect: Callable[[str], RedisConnection], own_prefix: str = "harness:"
    ) -> None:
        self._own_prefix = own_prefix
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
            (db, key) for db in found for key in found[db] if not key.startswith(self._own_prefix)
        }

    async def persist(self, node: str) -> Persistence:
        """Write a node's data to the file that it loads at a restart."""
        async with self._opened(node, SAVE_TIMEOUT_S) as connection:
            if (await _info(connection, "persistence")).get("aof_enabled") == "1":
                status = (await _await_zero(connection, *AOF_PENDING)).get("aof_last_write_status")
            elif save_points := await _setting(connection, "save"):
                status = await _save_snapshot(connection)
            else:  # a snapshot that nothing updates would revive old data at every later restart
                unknown = "CONFIG GET does not show whether snapshots are configured"
                return Persistence(problem=unknown if save_points is None else "persistence is off")
            if status == "err":
                return Persistence(problem="saving failed; see the server's log")
            return Persistence(directory=await _setting(connection, "dir"))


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


async def _setting(connection: RedisConnection, name: str) -> str | None:
    try:
        _, value = await connection.call("CONFIG", "GET", name)
    except (rx.ResponseError, TypeError, ValueError):
        return None
    return str(value)
