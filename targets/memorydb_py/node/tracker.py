"""A node's position in the log, and the tracker of keys with uncommitted changes.

Section 3.2 of the MemoryDB paper (SIGMOD 2024) calls such keys key-level hazards. A reply that
reveals such a key is held until the key's last change commits.

Example: the log is committed up to entry 10, and each command comes from a different client.

    event        dirty     reply
    SET a 1      {a: 11}   held until entry 11 commits
    GET b        {a: 11}   sent at once, because b is clean
    SET a 2      {a: 12}   held until entry 12 commits
    commit 11    {a: 12}   the reply to SET a 1 is sent
    GET a        {a: 12}   held until entry 12 commits, because it reveals the value 2
    commit 12    {}        the replies to SET a 2 and GET a are sent

This is why the tracker stores a position per key. With a plain set of keys, commit 11 would mark
`a` clean, and GET would return a value that a failover can still lose.

The tracker only computes positions; it holds no replies. `appends.py` calls `record_write` for each
write and `commit` for each batch that the log acknowledges. `execution.py` passes each reply to the
connection together with the position that the reply must wait for.
"""

from collections import deque
from collections.abc import Collection, Iterable

from targets.memorydb_py.entries import running_checksum
from targets.memorydb_py.log.interface import ZERO, Batch, Id


class LogProgress:
    """How far a node's data has advanced in the log.

    Attributes:
        epoch, n: The id of the last entry whose writes the engine has. On a primary it may be
            uncommitted.
        checksum: The running checksum of all batches so far.
        generation: Incremented on every role change and rebuild. Asynchronous work compares it to
            detect that its result is stale.
    """

    def __init__(self) -> None:
        self.epoch, self.n = ZERO
        self.checksum = 0
        self.generation = 0

    @property
    def id(self) -> Id:
        return Id(self.epoch, self.n)

    def reset_to(self, at: Id = ZERO, checksum: int = 0) -> None:
        """Reset to the position of a snapshot, or to the start of the log."""
        self.epoch, self.n = at
        self.checksum = checksum

    def extend_checksum(self, batch: Batch) -> None:
        """Add a batch to the checksum without changing the position.

        A primary calls this when it sends a batch. Its position has already advanced, entry by
        entry, as it executed the writes.
        """
        self.checksum = running_checksum(batch, self.checksum)

    def advance_past(self, batch: Batch) -> None:
        """Advance past a batch whose writes have been applied."""
        self.extend_checksum(batch)
        self.epoch, self.n = batch.id


class Tracker:
    """Tracks uncommitted writes by log position. Position 0 means nothing to wait for.

    Attributes:
        committed: The last committed position.
        waiting: The number of uncommitted writes, each of which is one log entry.
        dirty: For each key with uncommitted changes, the position of its last change.
        functions: The position of the last change to a function library.
    """

    def __init__(self) -> None:
        self.committed = self.waiting = self.functions = 0
        self.dirty: dict[bytes, int] = {}
        # (position, keys) of each uncommitted write, oldest first. `dirty` serves lookups by key;
        # this queue lets `commit` find the keys to clean without scanning all of `dirty`.
        self._pending: deque[tuple[int, Collection[bytes]]] = deque()

    def reset(self, committed: int = 0) -> None:
        """Forget all uncommitted changes.

        A node calls this when it rebuilds its data or becomes the primary.
        """
        self.committed, self.waiting, self.functions = committed, 0, 0
        self.dirty.clear()
        self._pending.clear()

    def record_write(self, position: int, keys: Collection[bytes]) -> None:
        """Mark the keys that the entry at `position` changes or deletes as dirty.

        Positions must increase from call to call, because `commit` relies on their order.
        """
        for key in keys:
            self.dirty[key] = position
        self._pending.append((position, keys))
        self.waiting += 1

    def wait_position(self, keys: Iterable[bytes]) -> int:
        """Return the position that a reply revealing these keys must wait for.

        This is the latest uncommitted change to any of the keys, or 0 if all are clean. With
        `dirty` = {a: 12, b: 11}, the keys [a, b] give 12, [b, c] give 11, and [c] gives 0.
        """
        dirty = self.dirty
        if not dirty:
            return 0
        return max((dirty.get(key, 0) for key in keys), default=0)

    @property
    def last_uncommitted_position(self) -> int:
        """The position that a reply revealing the whole keyspace must wait for."""
        return self._pending[-1][0] if self._pending else 0

    def commit(self, position: int) -> None:
        """Mark the entries up to `position` as committed, and clean the keys that they changed."""
        self.committed = position
        pending, dirty = self._pending, self.dirty
        if pending and pending[-1][0] <= position:  # every write is committed
            pending.clear()
            dirty.clear()
        while pending and pending[0][0] <= position:
            at, keys = pending.popleft()
            for key in keys:
                # A key that a later entry has changed again stays dirty.
                if dirty.get(key) == at:
                    del dirty[key]
        self.waiting = len(pending)
