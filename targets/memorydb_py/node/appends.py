"""The primary's appends to the log: batching, pipelining and flow control.

Each batch names its predecessor, so several can be in flight. An entry is assigned its position
immediately, because replies wait for positions.

A lease renewal is an ordinary entry and queues behind all client writes; it cannot overtake them,
because their positions are already assigned. The bytes in flight must therefore be bounded by the
time that the log needs for them, which no fixed limit can do on a busy machine. `CongestionWindow`
adapts the limit, like TCP congestion control.

A batch costs the three AZs about a millisecond of CPU time regardless of its contents. So when many
clients each wait for one write, a batch briefly waits for three quarters of them, like PostgreSQL's
`commit_delay` and `commit_siblings`. The delay counts clients rather than writes, so a few clients
never incur it, however long their pipelines are.

On the native fast path, executing a write costs far less than its batch. The delay therefore starts
at fewer clients, and the batch waits for all of them unless they are very many.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import chain
from typing import Any

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Batch, Id, Refused, TransactionLog
from targets.memorydb_py.node.tracker import LogProgress, Tracker
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

BATCH_DELAY_S = 0.001  # how long new entries accumulate while a batch is in flight
# The longest that a batch waits for more clients: for each expected client, and in total.
COMMIT_DELAY_PER_CLIENT_NS, MAX_COMMIT_DELAY_NS = 160_000, 10_000_000
# On the native fast path: the waiting clients at which a batch is delayed, and up to which it waits
# for all of them. With more clients, it pays to execute some writes while the others commit.
FAST_PATH_DELAY_CLIENTS, FAST_PATH_FULL_BATCH_CLIENTS = 4, 64
ENTRY_OVERHEAD_BYTES = 100  # the log's overhead per entry, counted as bytes in flight


class CongestionWindow:
    """A congestion window: `size` is how many bytes the log can commit within a target time.

    Only queueing delay counts, not the base round trip, so a distant log is not treated as slow.
    """

    def __init__(self, within_ns: int, initial_bytes: int = DEFAULTS.window_bytes) -> None:
        self.size = initial_bytes
        self._min_size = initial_bytes // 4
        self._target_delay_ns = within_ns
        self._base_round_trip_ns: int | None = None

    def record_commit_latency(self, batch: int, under_way: int, ns: int) -> None:
        """Adapt the window to the commit latency of one batch.

        Args:
            batch: The size of the batch in bytes.
            under_way: The bytes that were in flight when the batch was sent.
            ns: The time from sending the batch to its commit.
        """
        # The base round trip is the minimum seen. It may rise by 1% per batch, so that it follows a
        # network that has become slower.
        relaxed_base_ns = (
            ns
            if self._base_round_trip_ns is None
            else self._base_round_trip_ns + self._base_round_trip_ns // 100
        )
        self._base_round_trip_ns = min(ns, relaxed_base_ns)
        queued_ns = ns - self._base_round_trip_ns
        if queued_ns > self._target_delay_ns:
            # Too slow: shrink to the number of bytes that the log would have committed in time.
            fits = under_way * self._target_delay_ns // queued_ns
            self.size = max(self._min_size, min(fits, self.size))
        elif 2 * under_way > self.size and 2 * queued_ns < self._target_delay_ns:
            # Grow only while more than half of the window is in use and the delay is well below the
            # target.
            self.size += batch


class AppendPipeline:
    """Batches the primary's entries and appends them to the log.

    Attributes:
        under_way: An estimate of the bytes that are not yet committed, whether sent or not.
        last_write: The position of the last write or slot migration entry, committed or not. Before
            a primary's first write, it is the position of the primary's leadership entry.
    """

    def __init__(
        self,
        host: Host,
        log: TransactionLog,
        progress: LogProgress,
        tracker: Tracker,
        within_ms: int,
        committed: Callable[[int], None],
        failed: Callable[[], None],
        thresholds: Thresholds = DEFAULTS,
    ) -> None:
        """Create the append pipeline of a node.

        Args:
            within_ms: The target queueing delay for the bytes in flight.
            committed: Called with the new commit position.
            failed: Called when an append is refused or fails.
        """
        self.under_way = self.last_write = 0
        self._host = host
        self._log = log
        self._progress = progress
        self._tracker = tracker
        self._window = CongestionWindow(within_ms * 1_000_000, thresholds.window_bytes)
        self._thresholds = thresholds
        self._committed = committed
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._unsent: list[Sequence[Any]] = []
        self._unsent_first = 0
        self._peak_waiters = 0  # recent peak of concurrently waiting clients
        # The number of clients with a write in the unsent batch, and when the first of them wrote.
        self._batch_clients = self._batch_started_ns = 0
        self._is_fast_path = False  # whether the latest of them used the native fast path
        self._writer_positions: deque[int] = deque()  # the entry that each writer waits for
        self._sent_bytes = 0  # bytes that are sent but not yet committed
        self._batches_in_flight = 0  # batches in flight
        self._flush_scheduled = False
        self._commit_delay_timer: asyncio.TimerHandle | None = None
        self._window_waiters: list[Callable[[], None]] = []  # called when fewer bytes are in flight
        self._refuses_appends = False

    def reset(self) -> None:
        """Reset the pipeline when this node gains or loses the primary role."""
        self.last_write = self._progress.n
        self._refuses_appends = False
        self._unsent.clear()
        self._writer_positions.clear()
        self._batches_in_flight = self.under_way = self._sent_bytes = self._peak_waiters = (
            self._batch_clients
        ) = 0
        self._wake_window_waiters()

    def refuse_appends(self) -> None:
        """Fail all further appends of this primary without sending them, as the log may do."""
        self._refuses_appends = True

    # --- entries

    def append_effects(self, effects: Sequence[Any], keys: Collection[bytes], size: int = 0) -> int:
        """Append the replicated commands of a write to `keys`, as one log entry.

        Returns the position that replies wait for.

        `size` is the entry's size in bytes, if the caller knows it.
        """
        if not size:
            size = sum(map(len, effects[0] if len(effects) == 1 else chain.from_iterable(effects)))
        self.under_way += size + ENTRY_OVERHEAD_BYTES
        progress = self._progress
        n = self.last_write = progress.n = progress.n + 1
        if not self._unsent:
            self._unsent_first = n
        self._unsent.append(effects)
        self._tracker.record_write(n, keys)
        if not self._flush_scheduled:
            self._flush_scheduled = True
            # Even without a delay, the timer lets the writes of this loop iteration share a batch.
            self._loop.call_later(
                BATCH_DELAY_S if self._batches_in_flight else 0.0, self._on_flush_timer
            )
        return n

    def append_migration_entry(self, entry: entries.MigrationEntry) -> int:
        """Append a slot migration entry; return its position."""
        return self.append_effects(
            entries.control_fields(entry), (), len(entries.encode_control(entry))
        )

    async def append_leadership_entry(
        self, entry: Callable[[int], entries.LeadershipEntry]
    ) -> bool:
        """Append a lease renewal or release after all pending entries.

        Returns whether it committed.

        `entry` builds it from the running checksum of all earlier batches.
        """
        self.send_batch(everything=True)
        progress = self._progress
        n = progress.n = progress.n + 1
        payload = entries.encode_control(entry(progress.checksum))
        batch = Batch(progress.epoch, n, n, payload)
        try:
            await self._append_batch(batch)
        except Refused:
            return False
        return True

    # --- flow control

    @property
    def is_full(self) -> bool:
        """Whether the uncommitted bytes are at their limit, so that new writes should wait."""
        return self.under_way >= self._window.size

    def call_when_window_opens(self, then: Callable[[], None]) -> None:
        """Call `then` when the uncommitted bytes are down to half of their limit.

        It is also called when this node is no longer the primary.
        """
        sometimes("a command waited until the log had taken more")
        self._window_waiters.append(then)

    def _wake_window_waiters(self) -> None:
        waiting, self._window_waiters = self._window_waiters, []
        for then in waiting:
            then()

    # --- batches

    def record_writer(self) -> None:
        """Count the client that wrote the last entry, and has no other uncommitted write."""
        positions, committed = self._writer_positions, self._tracker.committed
        while positions and positions[0] <= committed:
            positions.popleft()
        positions.append(self._progress.n)
        self._add_clients_to_batch(1, len(positions), is_fast_path=False)

    def record_waiting_clients(self, clients: int, waiting: int) -> None:
        """Count the native fast path's clients, to decide whether a batch waits for more.

        Args:
            clients: How many clients have just sent one command each.
            waiting: How many clients are waiting for a reply in total.
        """
        self._add_clients_to_batch(clients, waiting, is_fast_path=True)
        if self._expected_clients():
            self.send_batch()

    def _add_clients_to_batch(self, clients: int, waiting: int, *, is_fast_path: bool) -> None:
        if self._unsent:
            self._is_fast_path = is_fast_path
            if not self._batch_clients:
                self._batch_started_ns = self._host.lease_ns()
            self._batch_clients += clients
            if waiting > self._peak_waiters:
                self._peak_waiters = waiting

    @property
    def has_many_waiters(self) -> bool:
        """Whether so many clients are waiting that a batch is delayed on either path."""
        return self._peak_waiters >= self._thresholds.commit_delay_clients

    @property
    def is_collecting_writes(self) -> bool:
        """Whether an unsent batch is waiting for the writes of many more clients."""
        return bool(self._unsent) and self.has_many_waiters

    def _expected_clients(self) -> int:
        """Return for how many of the usual writers a batch waits; 0 if they are too few."""
        peak = self._peak_waiters
        three_quarters = peak - peak // 4
        if self._is_fast_path and peak >= FAST_PATH_DELAY_CLIENTS:
            return max(three_quarters, min(peak, FAST_PATH_FULL_BATCH_CLIENTS))
        return three_quarters if self.has_many_waiters else 0

    def _remaining_commit_delay_ns(self) -> int:
        """Return how much longer the batch may wait for the expected clients."""
        if not 0 < self._batch_clients < self._expected_clients() or self.is_full:
            return 0
        limit_ns = min(self._peak_waiters * COMMIT_DELAY_PER_CLIENT_NS, MAX_COMMIT_DELAY_NS)
        remaining_ns = max(0, self._batch_started_ns + limit_ns - self._host.lease_ns())
        if not remaining_ns:
            self._peak_waiters = 0  # the other clients have stopped writing
        return remaining_ns

    def _on_commit_delay_timer(self) -> None:
        self._commit_delay_timer = None
        self.send_batch()

    def _on_flush_timer(self) -> None:
        self._flush_scheduled = False
        self.send_batch()

    def send_batch(self, *, everything: bool = False) -> None:
        """Append the unsent entries as one batch, unless they should accumulate further.

        With `everything`, they are always sent.
        """
        if not self._unsent or (
            self._batches_in_flight >= self._thresholds.batches_in_flight and not everything
        ):
            return
        if not everything and (delay_ns := self._remaining_commit_delay_ns()):
            # Each further write calls this method again, so only the deadline needs a timer.
            if self._commit_delay_timer is None:
                self._commit_delay_timer = self._loop.call_later(
                    max(delay_ns / 1e9, BATCH_DELAY_S), self._on_commit_delay_timer
                )
            return
        if self._commit_delay_timer is not None:
            self._commit_delay_timer.cancel()
            self._commit_delay_timer = None
        # The recorded peak of waiting clients decays with each batch, so that it follows a falling
        # number of clients.
        self._peak_waiters, self._batch_clients = self._peak_waiters - self._peak_waiters // 16, 0
        unsent, self._unsent = self._unsent, []
        size, self._sent_bytes = self.under_way - self._sent_bytes, self.under_way
        self._append_splitting_if_large(unsent, self._unsent_first, size)

    def _append_splitting_if_large(
        self, unsent: list[Sequence[Any]], first: int, size: int
    ) -> None:
        """Append entries as one batch, or as several if it would be too big."""
        payload = entries.encode(unsent)
        half = len(unsent) // 2
        if len(payload) > self._thresholds.batch_bytes and half:
            sometimes("entries were too big for one batch")
            self._append_splitting_if_large(unsent[:half], first, size // 2)
            self._append_splitting_if_large(unsent[half:], first + half, size - size // 2)
            return
        self._append_batch(
            Batch(self._progress.epoch, first, first + len(unsent) - 1, payload), size
        )

    def _append_batch(self, batch: Batch, size: int = 0) -> Awaitable[None]:
        """Append a batch that accounts for `size` of the uncommitted bytes."""
        self._progress.extend_checksum(batch)
        self._batches_in_flight += 1
        uncommitted_bytes, sent = self.under_way, self._host.lease_ns()
        generation = self._progress.generation
        future = self._send_to_log(batch)

        def on_done(future: asyncio.Future[None]) -> None:
            error = asyncio.CancelledError() if future.cancelled() else future.exception()
            # After a role change the pipeline has been reset, and this result is stale.
            if self._progress.generation == generation:
                self.under_way -= size
                self._sent_bytes -= size
                self._window.record_commit_latency(
                    size, uncommitted_bytes, self._host.lease_ns() - sent
                )
                self._on_append_result(batch, error)

        future.add_done_callback(on_done)
        return future

    def _send_to_log(self, batch: Batch) -> asyncio.Future[None]:
        if not self._refuses_appends:
            return self._log.append(Id(batch.epoch, batch.first - 1), batch)
        refused: asyncio.Future[None] = self._loop.create_future()
        refused.set_exception(Refused(Id(batch.epoch, self._tracker.committed)))
        return refused

    def _on_append_result(self, batch: Batch, error: BaseException | None) -> None:
        self._batches_in_flight -= 1
        if error is None:
            self._tracker.commit(batch.last)
            self._committed(batch.last)
            if self._window_waiters and 2 * self.under_way <= self._window.size:
                self._wake_window_waiters()
            self.send_batch()
            if not self._batches_in_flight and not self._unsent:
                self._check_nothing_awaits_commit()
            return
        if isinstance(error, Refused):
            sometimes("the log refused an entry of a primary")
            self._host.log(f"role: entry {batch.id} was refused")
        else:
            self._host.log(f"log: appending {batch.id} failed: {type(error).__name__}: {error}")
        self._failed()

    def _check_nothing_awaits_commit(self) -> None:
        left = self._tracker.waiting or len(self._tracker.dirty)
        if left:
            raise InvariantViolation(
                f"{left} changes are waiting for a commit, but no append to the log is in flight"
            )
