"""Writes operations and events to the history file, and passes each operation to a listener.

Normally an operation is appended as soon as it is recorded. When the clients run in other
processes, their operations arrive only later, but the history must be in order of time.
`Recorder.hold` therefore buffers the harness's own operations, and `Recorder.release` merges both
sequences by time and renumbers them.

For example, the nemesis kills a node while a client in another process writes:

    hold()
    record   index 0  time 10  nemesis   invoke  start-kill     (buffered)
    record   index 1  time 40  nemesis   info    start-kill     (buffered)
    release([client 3 invokes a write at time 20, which is ok at time 30])

The file then contains:

    index 0  time 10  nemesis   invoke  start-kill
    index 1  time 20  client 3  invoke  write
    index 2  time 30  client 3  ok      write
    index 3  time 40  nemesis   info    start-kill
"""

import asyncio
import contextlib
import hashlib
import heapq
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from harness.errors import HistoryError
from harness.history import events
from harness.history.compressed import MAX_LONG_LINE_BYTES
from harness.history.events import Digests, LogEntry, LogRead
from harness.history.files import LINE_BYTES_MAX, HistoryWriter
from harness.history.operations import NEMESIS, Op

FLUSH_EVERY_S = 0.05
# In a transaction log entry that is too long for a history line, longer arguments are abbreviated.
MAX_LOGGED_ARG_CHARS = 60


class Recorder:
    """Appends operations to a history file, flushed every `FLUSH_EVERY_S`."""

    def __init__(
        self,
        path: Path,
        tick: Callable[[], None] = lambda: None,
        emit: Callable[[Op], None] = lambda op: None,
    ) -> None:
        """Create the history file.

        Args:
            tick: Called at each periodic flush.
            emit: Called with each operation after it is appended to the history.
        """
        self._tick = tick
        self._emit = emit
        self._writer = HistoryWriter(path)
        self._timer: asyncio.TimerHandle | None = None
        self._error: HistoryError | None = None
        # operations buffered between `hold` and `release`
        self._held: list[Op] | None = None
        self._nemesis_in_flight: Op | None = None  # the nemesis operation in flight
        self.index = 0  # the index that the next operation gets
        self.any_succeeded = False  # whether the history file contains an `ok` operation

    def __call__(self, op: Op) -> None:
        """Record an operation; raises `HistoryError` if this or an earlier write failed."""
        if self._error is not None:
            raise self._error
        if op.process == NEMESIS:
            self._nemesis_in_flight = op if op.type == "invoke" else None
        if self._held is not None:
            self._held.append(op)
            self.index += 1
            return
        self._write(op, MAX_LONG_LINE_BYTES if op.process == NEMESIS else LINE_BYTES_MAX)

    def _write(self, op: Op, max_line_bytes: int) -> None:
        self._writer.append(op, max_line_bytes)
        self.index = op.index + 1
        if op.type == "ok":
            self.any_succeeded = True
        self._emit(op)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(FLUSH_EVERY_S, self._flush)

    def hold(self) -> None:
        """Buffer all operations until `release` merges them with those of another source."""
        self._held = []

    def release(self, others: Iterable[Op]) -> None:
        """Merge the buffered operations with `others` by time, then renumber and write them.

        `others` must be sorted by time.
        """
        held, self._held = self._held or [], None
        # The buffered operations had provisional indices; reuse that range.
        self.index -= len(held)
        for op in heapq.merge(held, others, key=lambda op: op.time):
            op.index = self.index
            self._write(op, MAX_LONG_LINE_BYTES)

    @contextlib.contextmanager
    def undone_if_interrupted(self) -> Iterator[None]:
        """Undo the block's `release` at Ctrl-C: a part of it could show false violations."""
        self.flush()
        size = self._writer.path.stat().st_size
        before = self._held, self.index, self.any_succeeded
        try:
            yield
        except KeyboardInterrupt:
            self.flush()
            os.truncate(self._writer.path, size)
            self._held, self.index, self.any_succeeded = before
            raise

    def note(self, what: events.EventPayload, time: int, error: str | None = None) -> None:
        """Record an instantaneous event."""
        for op in events.operations(what, error, self.index, time):
            self(op)

    def interrupt(self, time: int) -> None:
        """Complete the nemesis operation that was in flight when the run was interrupted.

        Later events are also operations of the nemesis, and a process may have only one operation
        in flight.
        """
        if self._nemesis_in_flight is not None:
            done = self._nemesis_in_flight.completed("info", error="the run ended meanwhile")
            done.index, done.time = self.index, time
            self(done)

    def note_log(self, log: Sequence[LogEntry], digests: Sequence[Digests], time: int) -> None:
        """Record a transaction log's entries, and the results of comparing it with nodes' data.

        The entries are split over several events, so that each line stays below `LINE_BYTES_MAX`.
        """
        batch: list[Any] = []
        size = 0
        for entry in log:
            length = len(msgspec.json.encode(entry)) + 1
            if length > LINE_BYTES_MAX // 2:
                entry = _abbreviate_entry(entry)
                length = len(msgspec.json.encode(entry)) + 1
            if size + length > LINE_BYTES_MAX // 2:
                self.note(LogRead(entries=batch), time)
                batch, size = [], 0
            batch.append(entry)
            size += length
        self.note(LogRead(entries=batch), time)
        for each in digests:
            self.note(each, time)

    def flush(self) -> None:
        """Write buffered lines to the file, so that the run can read its own history."""
        self._writer.flush()

    def _flush(self) -> None:
        self._timer = None
        self._tick()
        try:
            self._writer.flush()
        except HistoryError as e:
            # A timer callback has no caller to raise to, so the next recorded operation raises the
            # error.
            self._error = e

    def close(self) -> None:
        if self._held is not None:
            self.release([])
        if self._timer is not None:
            self._timer.cancel()
        self._writer.close()


def _abbreviate_entry(entry: LogEntry) -> LogEntry:
    """Replace each long argument of a log entry with its prefix and hash."""
    number, commands = entry
    return number, [
        [_abbreviate_argument(argument) for argument in command] for command in commands
    ]


def _abbreviate_argument(argument: str) -> str:
    if len(argument) <= MAX_LOGGED_ARG_CHARS:
        return argument
    digest = hashlib.sha256(argument.encode("utf-8", "surrogatepass")).hexdigest()[:12]
    return f"{argument[:8]}… ({len(argument)} bytes, sha256 {digest})"
