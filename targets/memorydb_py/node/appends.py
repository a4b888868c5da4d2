"""What a primary appends to the log: in batches, and no more at once than the log soon takes.

Each batch names the entry before it, so several are under way at once. An entry has its position as
soon as it is written, as replies wait for positions.

A renewal of the lease is an entry like others, and waits behind all that clients have put in. So
what is under way is bounded, and what counts is the time that the log takes for it: a number of
entries or bytes says nothing about a busy machine. `Window` finds the number that fits, as
congestion control does. (A renewal that overtakes the others would need a position before theirs.)

A batch costs the three AZs a millisecond of their processors, whatever is in it. So while many
clients wait for one write each, a batch waits a moment for three quarters of them, as with
PostgreSQL's `commit_delay` and `commit_siblings`. A few clients never wait for that, nor does a
pipeline: only the native front tells of such clients.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import chain
from typing import Any

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.log.interface import Batch, Id, Refused, TransactionLog
from targets.memorydb_py.node.tracker import Progress, Tracker

BATCH_BYTES_MAX = 4 << 20
GATHER_S = 0.001  # with a batch in flight, how long later entries are gathered
CROWD = 64  # clients that wait at once, from which on a batch waits for most of them
CROWD_NS = 10_000_000  # but no longer
UNACKNOWLEDGED_BATCHES = 4  # with so many, later entries wait and form one batch
ENTRY_BYTES = 100  # that an entry costs the log besides its own
FIRST_WINDOW = 128 << 10  # bytes, before the log has shown how fast it is
LEAST_WINDOW = 32 << 10


class Window:
    """`size`: how many bytes the log takes within a time, as far as it has shown. Only the time in
    the queue counts, not that on the way: a distant log is no slow one."""

    def __init__(self, within_ns: int) -> None:
        self.size = FIRST_WINDOW
        self._within_ns = within_ns
        self._way_ns: int | None = None

    def took(self, batch: int, under_way: int, ns: int) -> None:
        """The log has taken a batch, with which so much was under way, in this time."""
        known = ns if self._way_ns is None else self._way_ns + self._way_ns // 100
        self._way_ns = min(ns, known)
        queued_ns = ns - self._way_ns
        if queued_ns > self._within_ns:
            fits = under_way * self._within_ns // queued_ns
            self.size = max(LEAST_WINDOW, min(fits, self.size))
        elif 2 * under_way > self.size and 2 * queued_ns < self._within_ns:
            self.size += batch


class Appends:
    """`under_way`: roughly the bytes that the log has not acknowledged."""

    def __init__(
        self,
        host: Host,
        log: TransactionLog,
        progress: Progress,
        tracker: Tracker,
        within_ms: int,
        committed: Callable[[int], None],
        failed: Callable[[], None],
    ) -> None:
        """`within_ms`: in which the log should take what is under way. `committed`: called with
        the position up to which entries are. `failed`: called if the log has refused some."""
        self.under_way = 0
        self._host = host
        self._log = log
        self._progress = progress
        self._tracker = tracker
        self._window = Window(within_ms * 1_000_000)
        self._committed = committed
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._unsent: list[Sequence[Any]] = []
        self._unsent_first = 0
        self._crowd = 0  # the most clients that waited at once, of late
        self._joined = self._joined_ns = 0  # of them, for the unsent entries; since when
        self._sent = 0  # of the bytes that are under way
        self._batches = 0  # that are under way
        self._flushing = False
        self._waiting: list[Callable[[], None]] = []  # for the log to take more

    def begin(self) -> None:
        """This node has become the primary, or is none any more: nothing is under way."""
        self._unsent.clear()
        self._batches = self.under_way = self._sent = self._crowd = self._joined = 0
        self._wake()

    # --- entries

    def write(self, effects: Sequence[Any], keys: Collection[bytes], size: int = 0) -> int:
        """Append an entry with effects that changed some keys. Return its position, which replies
        that show these keys have to wait for. `size`: of the entry, if it is known."""
        if not size:
            size = sum(map(len, effects[0] if len(effects) == 1 else chain.from_iterable(effects)))
        self.under_way += size + ENTRY_BYTES
        progress = self._progress
        n = progress.n = progress.n + 1
        if not self._unsent:
            self._unsent_first = n
        self._unsent.append(effects)
        self._tracker.wrote(n, keys)
        if not self._flushing:
            self._flushing = True
            self._loop.call_later(GATHER_S if self._batches else 0.0, self._flush)
        return n

    def note(self, entry: entries.Moving) -> int:
        """Append an entry about a move of slots; return its position."""
        return self.write(entries.fields(entry), (), len(entries.encode_control(entry)))

    async def control(self, entry: Callable[[int], entries.Leadership]) -> bool:
        """Append an entry about leadership, after all others; return whether it was committed.
        `entry`: makes it of the checksum of all batches before it."""
        self.send(everything=True)
        progress = self._progress
        n = progress.n = progress.n + 1
        payload = entries.encode_control(entry(progress.checksum))
        batch = Batch(progress.epoch, n, n, payload)
        try:
            await self._append(batch)
        except Refused:
            return False
        return True

    # --- how many

    @property
    def is_full(self) -> bool:
        """Whether later entries should wait until the log has taken some."""
        return self.under_way >= self._window.size

    def when_room(self, then: Callable[[], None]) -> None:
        """Call `then` when the log has taken half of what it may have, or this node is no primary
        any more."""
        sometimes("a command waited until the log had taken more")
        self._waiting.append(then)

    def _wake(self) -> None:
        waiting, self._waiting = self._waiting, []
        for then in waiting:
            then()

    # --- batches

    def join(self, clients: int, waiting: int) -> None:
        """So many clients have sent one command each; `waiting`: all such without a reply."""
        if self._unsent:
            self._joined_ns = self._joined_ns if self._joined else self._host.lease_ns()
            self._joined += clients
            self._crowd = max(self._crowd, waiting)
            if self.is_crowded:
                self.send()

    @property
    def is_crowded(self) -> bool:
        """Whether batches wait for more clients."""
        return self._crowd >= CROWD

    def _expects_more(self) -> bool:
        if not self.is_crowded or not 0 < 4 * self._joined < 3 * self._crowd or self.is_full:
            return False
        if self._host.lease_ns() - self._joined_ns >= CROWD_NS:
            self._crowd = 0  # they have gone
        return self._crowd > 0

    def _flush(self) -> None:
        self._flushing = False
        self.send()

    def send(self, *, everything: bool = False) -> None:
        """Append the unsent entries as one batch; while many batches are not acknowledged, wait for
        more entries."""
        if not self._unsent or (self._batches >= UNACKNOWLEDGED_BATCHES and not everything):
            return
        if not everything and self._expects_more():
            if not self._flushing:
                self._flushing = True
                self._loop.call_later(GATHER_S, self._flush)
            return
        self._crowd, self._joined = self._crowd - self._crowd // 16, 0
        unsent, self._unsent = self._unsent, []
        size, self._sent = self.under_way - self._sent, self.under_way
        self._append_all(unsent, self._unsent_first, size)

    def _append_all(self, unsent: list[Sequence[Any]], first: int, size: int) -> None:
        """Append entries as one batch, or as several if it would be too big."""
        payload = entries.encode(unsent)
        half = len(unsent) // 2
        if len(payload) > BATCH_BYTES_MAX and half:
            sometimes("entries were too big for one batch")
            self._append_all(unsent[:half], first, size // 2)
            self._append_all(unsent[half:], first + half, size - size // 2)
            return
        self._append(Batch(self._progress.epoch, first, first + len(unsent) - 1, payload), size)

    def _append(self, batch: Batch, size: int = 0) -> Awaitable[None]:
        """Append a batch that has added `size` to what is under way."""
        self._progress.cover(batch)
        self._batches += 1
        under_way, sent = self.under_way, self._host.lease_ns()
        generation = self._progress.generation
        future = self._log.append(Id(batch.epoch, batch.first - 1), batch)

        def done(future: asyncio.Future[None]) -> None:
            error = asyncio.CancelledError() if future.cancelled() else future.exception()
            if self._progress.generation == generation:
                self.under_way -= size
                self._sent -= size
                self._window.took(size, under_way, self._host.lease_ns() - sent)
                self._acknowledged(batch, error)

        future.add_done_callback(done)
        return future

    def _acknowledged(self, batch: Batch, error: BaseException | None) -> None:
        self._batches -= 1
        if error is None:
            self._tracker.commit(batch.last)
            self._committed(batch.last)
            if self._waiting and 2 * self.under_way <= self._window.size:
                self._wake()
            self.send()
            if not self._batches and not self._unsent:
                self._check_empty()
            return
        if isinstance(error, Refused):
            sometimes("the log refused an entry of a primary")
            self._host.log(f"role: entry {batch.id} was refused")
        else:
            self._host.log(f"log: appending {batch.id} failed: {type(error).__name__}: {error}")
        self._failed()

    def _check_empty(self) -> None:
        left = self._tracker.waiting or len(self._tracker.dirty)
        if left:
            raise Broken(
                f"{left} changes are waiting for a commit, but no append to the log is in flight"
            )
