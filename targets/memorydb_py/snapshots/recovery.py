"""Finds the newest usable snapshot, from which a node or the snapshotter starts.

An older snapshot plus more of the log yields the same data, so a corrupt snapshot only costs time.
But if the only intact snapshots were written by a later release, the process exits: starting empty
would look as if there had been no data.
"""

import asyncio
from collections.abc import Container
from typing import Protocol

from harness.host import Host
from harness.points import sometimes
from targets.engine.serialization.rdb import Malformed
from targets.engine.serialization.rdb_file import is_damaged
from targets.memorydb_py.snapshots.object_store import ObjectStore
from targets.memorydb_py.snapshots.snapshot import (
    NewerSnapshotFormat,
    Snapshot,
    parse_snapshot,
    snapshots_newest_first,
)

RETRY_DELAY_S = 0.5


class LineLogger(Protocol):
    def log(self, text: str) -> None: ...


class DeduplicatingLogger:
    """A logger that suppresses repeated lines, for use in retry loops."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._logged_lines: dict[str, None] = {}

    def log(self, text: str) -> None:
        if text not in self._logged_lines:
            self._logged_lines[text] = None
            self._host.log(text)

    def forget_logged_lines(self) -> None:
        """Allow all lines to be logged again."""
        self._logged_lines.clear()


async def find_newest_usable_snapshot(
    host: LineLogger, objects: ObjectStore, version: int, distrusted: Container[str] = ()
) -> Snapshot | None:
    """Return the newest usable snapshot, or None if the caller must start empty.

    Waits until the object store is available. Exits if no snapshot is usable and one was written by
    a later release.

    Args:
        version: The caller's engine version. Snapshots of later versions are unusable.
        distrusted: The names of snapshots to skip.
    """
    newer_format_message: str | None = None
    while True:
        try:
            names = await objects.names()
            break
        except OSError as e:
            sometimes("a copy could not begin, as the object store was away")
            host.log(f"snapshots: the object store is not available: {e}")
            await asyncio.sleep(RETRY_DELAY_S)
    for n, name in snapshots_newest_first(names):
        if name in distrusted:
            continue
        try:
            snapshot = parse_snapshot(await objects.get(name))
            validate_snapshot(snapshot, n, version)
        except NewerSnapshotFormat as e:
            newer_format_message = newer_format_message or f"snapshots: {name} can't be used: {e}"
        except (Malformed, OSError) as e:
            sometimes("a copy passed over a snapshot that was of no use")
            host.log(f"snapshots: {name} can't be used: {e}")
        else:
            if newer_format_message is not None:
                host.log(newer_format_message)
            return snapshot
    if newer_format_message is not None:
        raise SystemExit(newer_format_message)
    return None


def validate_snapshot(found: Snapshot, n: int, version: int) -> None:
    """Raise `Malformed` if a snapshot is not at position `n` or needs a newer engine."""
    if found.id.n != n:
        raise Malformed(f"its position is {found.id}")
    if found.version > version:
        raise Malformed(f"its engine version is {found.version}, newer than {version}")


async def usable_snapshots(
    host: Host, objects: ObjectStore, version: int, distrusted: Container[str]
) -> list[tuple[int, str]]:
    """Return (position, name) of the snapshots that a node could recover from, newest first.

    Deletes corrupt snapshots. Raises OSError.
    """
    found = []
    for n, name in snapshots_newest_first(await objects.names()):
        if name in distrusted:
            continue
        file = await objects.get(name)
        try:
            validate_snapshot(parse_snapshot(file), n, version)
        except Malformed as e:
            host.log(f"snapshots: {name} can't be used: {e}")
            # Keep an intact snapshot that only this release or engine version cannot use.
            if is_damaged(file):
                await objects.delete(name)
            continue
        found.append((n, name))
    return found
