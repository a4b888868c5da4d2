"""Decides when a shard's next snapshot is due.

Bytes bound the disk use and the replay time: a snapshot is due when the log after the newest
snapshot outgrows both that snapshot and `snapshot-log-bytes`. Like Redis's automatic AOF rewrite,
this keeps the work for snapshots proportional to the bytes written.

A snapshot is also due after a number of entries. That rule alone would snapshot a large database
continuously, so it pauses after each snapshot, in proportion to the snapshot's size. A number that
the user has set applies without a pause.
"""

import asyncio
from collections.abc import Sequence

from harness.points import sometimes
from targets.memorydb_py.log.interface import Batch, TransactionLog
from targets.memorydb_py.snapshots.object_store import ObjectStore
from targets.memorydb_py.thresholds import Thresholds

# Each second of the pause stands for this many bytes of the snapshot.
PAUSE_BYTES_PER_S = 2 << 20


class LogMeter:
    """Counts the bytes of the log after a position, and reads each batch only once."""

    def __init__(self, log: TransactionLog, after: int) -> None:
        self._log = log
        self._position = after
        self._bytes = 0

    async def reaches(self, size: int, upto: int) -> bool:
        """Return whether the entries up to the committed position `upto` have `size` bytes."""
        stopped = asyncio.Event()

        def is_decided() -> bool:
            return self._position >= upto or self._bytes >= size

        def count(batch: Batch) -> None:
            if not stopped.is_set():
                self._position = batch.last
                self._bytes += len(batch.payload)
                if is_decided():
                    stopped.set()

        def skip_trimmed(position: int) -> None:
            self._position, self._bytes = position, 0
            stopped.set()

        while not is_decided():
            stopped.clear()
            self._log.follow(self._position, count, skip_trimmed)
            await stopped.wait()
            self._log.unfollow()
        return self._bytes >= size


class SnapshotSchedule:
    """The schedule of one shard. After a restart, it measures the log and the snapshots again."""

    def __init__(
        self,
        log: TransactionLog,
        objects: ObjectStore,
        every: int,
        thresholds: Thresholds,
        *,
        throttled: bool,
    ) -> None:
        self._log = log
        self._objects = objects
        self._every = every
        self._throttled = throttled
        self._min_bytes = thresholds.snapshot_log_bytes
        self._meters: dict[int, LogMeter] = {}  # by the position after which they count
        self._newest_size: dict[str, int] = {}  # the bytes of the newest snapshot, by its name
        self._paused_until_s = 0.0

    def record_snapshot(self, name: str, size: int) -> None:
        """Note that a snapshot of `size` bytes has just been stored."""
        self._newest_size = {name: size}
        self._paused_until_s = asyncio.get_running_loop().time() + size / PAUSE_BYTES_PER_S

    async def is_due(self, snapshots: Sequence[tuple[int, str]], tail: int) -> bool:
        """Return whether to take a snapshot at the log position `tail`.

        Args:
            snapshots: (position, name) of the trusted snapshots up to `tail`, newest first.
        """
        newest, name = snapshots[0] if snapshots else (0, None)
        fallback = snapshots[1][0] if len(snapshots) > 1 else 0
        is_paused = self._throttled and asyncio.get_running_loop().time() < self._paused_until_s
        if tail - newest >= self._every and not is_paused:
            return True
        meters = {n: self._meters.get(n) or LogMeter(self._log, n) for n in (fallback, newest)}
        self._meters = meters

        async def log_outgrew(size: int) -> bool:
            if await meters[newest].reaches(size, tail):
                return True
            # The log is trimmed only up to the fallback snapshot. If a burst of writes lies between
            # the two snapshots, only a further snapshot frees its space.
            return await meters[fallback].reaches(2 * size, newest)

        if tail == newest or not await log_outgrew(self._min_bytes):
            return False
        if name is not None and not await log_outgrew(await self._size_of(name)):
            return False
        sometimes("a snapshot was due because of the log's size")
        return True

    async def _size_of(self, name: str) -> int:
        """Return a snapshot's bytes, or 0 if it is unreadable and should be replaced soon."""
        if name not in self._newest_size:
            try:
                self._newest_size = {name: len(await self._objects.get(name))}
            except OSError:
                return 0
        return self._newest_size[name]
