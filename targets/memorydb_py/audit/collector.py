"""Reads the replicas of a log incrementally, before entries are trimmed."""

import asyncio
from collections.abc import Callable, Sequence

from targets.memorydb_py.log.interface import Batch, LogCopies, Unreachable

COLLECT_INTERVAL_S = 0.25
COLLECT_TIMEOUT_S = 1.0
READ_TIMEOUT_S = 20.0


class Copies:
    """Every batch of a log, and the log replicas on which each batch was seen.

    Attributes:
        log: All batches, in order.
        differing: Descriptions of conflicts between replicas.
    """

    def __init__(self) -> None:
        self.log: list[Batch] = []
        self.differing: list[str] = []
        self._holders: list[dict[str, None]] = []  # for each batch, the replicas that have it
        self._indices: dict[int, int] = {}  # a batch's last log position -> its index in `log`

    @property
    def last(self) -> int:
        """The position of the last entry that has been read from any replica."""
        return self.log[-1].last if self.log else 0

    def add_batches(self, copy: str, after: int, batches: Sequence[Batch]) -> None:
        """Add the batches that the replica `copy` has after position `after`.

        Raises ValueError if entries up to `after` were trimmed before they were read from any
        replica.
        """
        if after > self.last:
            raise ValueError(
                f"log entries {self.last + 1} to {after} were trimmed before the audit could read "
                "them"
            )
        for batch in batches:
            index = self._indices.get(batch.last)
            if batch.first == self.last + 1:
                self._indices[batch.last] = len(self.log)
                self.log.append(batch)
                self._holders.append({copy: None})
            elif index is None or self.log[index] != batch:
                self.differing.append(f"{copy} has a conflicting entry at {batch.id}")
            else:
                self._holders[index][copy] = None

    def add_unread_batches(self, committed: Sequence[Batch], upto: int) -> None:
        """Extend the log up to a position with batches that were not read from any replica."""
        for batch in committed[len(self.log) :]:
            if batch.first != self.last + 1 or batch.last > upto:
                return
            self._indices[batch.last] = len(self.log)
            self.log.append(batch)
            self._holders.append({})

    def count_entries_on(self, copy: str) -> int:
        """Return how many entries were read from the log replica `copy`."""
        return self._count_entries_where(lambda holders: copy in holders)

    def count_compared_entries(self) -> int:
        """Return how many entries were read from at least two replicas, and so were compared."""
        return self._count_entries_where(lambda holders: len(holders) > 1)

    def _count_entries_where(self, counts: Callable[[dict[str, None]], bool]) -> int:
        return sum(
            batch.last - batch.first + 1
            for batch, holders in zip(self.log, self._holders, strict=True)
            if counts(holders)
        )


class Collector:
    """Reads the replicas of a log during a run.

    Each replica has its own task, so that a slow or partitioned one does not delay the others.

    Args:
        committed: Returns the log as a simulation's observer has seen it. It supplies the entries
            that were trimmed between two reads, as the fault `buggify` can cause.
    """

    def __init__(self, source: LogCopies, committed: Callable[[], Sequence[Batch]] = tuple) -> None:
        self._committed = committed
        self.copies = Copies()
        self._source = source
        self._read_upto = dict.fromkeys(source.names, 0)  # last position read, by replica
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        self._tasks = [loop.create_task(self._collect_forever(name)) for name in self._source.names]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []

    async def _collect_forever(self, name: str) -> None:
        while True:
            await asyncio.sleep(COLLECT_INTERVAL_S)
            try:
                await self._read_replica(name, self._read_upto[name], COLLECT_TIMEOUT_S)
            except Unreachable, ValueError:
                # Another replica may have the entries. If none has, `read_all` reports the gap.
                continue

    async def read_all(self) -> int:
        """Read every replica from its start; return the lowest of their trim positions.

        Raises `Unreachable`, or ValueError if entries were trimmed before they were read from any
        replica.
        """
        return min(
            [await self._read_replica(name, 0, READ_TIMEOUT_S) for name in self._source.names]
        )

    def entry_counts(self) -> dict[str, int]:
        """Return how many entries were read from each replica of the log."""
        return {name: self.copies.count_entries_on(name) for name in self._source.names}

    async def _read_replica(self, name: str, after: int, timeout_s: float) -> int:
        def store_batches(after: int, batches: Sequence[Batch]) -> None:
            if after > self.copies.last:
                self.copies.add_unread_batches(self._committed(), upto=after)
            self.copies.add_batches(name, after, batches)
            self._read_upto[name] = batches[-1].last if batches else after

        return await self._source.read(name, after, store_batches, timeout_s)
