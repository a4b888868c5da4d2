"""A node's position in the log, and the tracker of keys with uncommitted changes.

Section 3.2 of the MemoryDB paper (SIGMOD 2024) calls such keys key-level hazards. The tracker
stores the position of each key's last change. With a plain set of keys, the commit of a first
change would release a key whose second change can still be lost.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable

from targets.memorydb_py.entries import checksum
from targets.memorydb_py.log.interface import ZERO, Batch, Id


class Progress:
    """`epoch`, `n`: the last entry whose effects the engine has; on a primary also entries that are
    not committed yet. `checksum`: of all batches so far. `generation`: grows with every change of
    role and every rebuild of the data: what was asked before is void."""

    def __init__(self) -> None:
        self.epoch, self.n = ZERO
        self.checksum = 0
        self.generation = 0

    @property
    def id(self) -> Id:
        return Id(self.epoch, self.n)

    def begin(self, at: Id = ZERO, checksum: int = 0) -> None:
        """Begin with the data of a snapshot, or with none."""
        self.epoch, self.n = at
        self.checksum = checksum

    def cover(self, batch: Batch) -> None:
        """Add a batch to the checksum, whose effects are there already."""
        self.checksum = checksum(batch, self.checksum)

    def add(self, batch: Batch) -> None:
        """The effects of a batch are there now."""
        self.cover(batch)
        self.epoch, self.n = batch.id


class Tracker:
    """Positions are those of log entries; 0 means that there is nothing to wait for.

    `committed`: the last committed position. `waiting`: the number of entries that are not
    committed. `dirty`: for each key with uncommitted changes, the position of the last of them.
    `functions`: that of the last change of a library of functions.
    """

    def __init__(self) -> None:
        self.committed = self.waiting = self.functions = 0
        self.dirty: dict[bytes, int] = {}
        self._pending: deque[tuple[int, Collection[bytes]]] = deque()

    def reset(self, committed: int = 0) -> None:
        """Forget all uncommitted changes."""
        self.committed, self.waiting, self.functions = committed, 0, 0
        self.dirty.clear()
        self._pending.clear()

    def wrote(self, position: int, keys: Collection[bytes]) -> None:
        """Note that an appended entry changes these keys, or deletes them."""
        for key in keys:
            self.dirty[key] = position
        self._pending.append((position, keys))
        self.waiting += 1

    def position(self, keys: Iterable[bytes]) -> int:
        """Return the position that a reply which shows these keys has to wait for."""
        dirty = self.dirty
        if not dirty:
            return 0
        return max((dirty.get(key, 0) for key in keys), default=0)

    @property
    def last(self) -> int:
        """The position that a reply which shows the whole key space has to wait for."""
        return self._pending[-1][0] if self._pending else 0

    def commit(self, position: int) -> None:
        """Note that all entries up to a position are committed."""
        self.committed = position
        pending, dirty = self._pending, self.dirty
        while pending and pending[0][0] <= position:
            at, keys = pending.popleft()
            for key in keys:
                if dirty.get(key) == at:
                    del dirty[key]
        self.waiting = len(pending)
