"""Writes operations and events to the history file, and emits each line to the listeners."""

from __future__ import annotations

import asyncio
import hashlib
import heapq
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from harness.errors import HistoryError
from harness.history import events
from harness.history.events import Digests, LogEntry, LogRead
from harness.history.files import LINE_BYTES_MAX, HistoryWriter
from harness.history.operations import NEMESIS, Op

FLUSH_EVERY_S = 0.05
MAX_APPLICATION_LINE_BYTES = 1 << 30  # of a line: Redis takes values of up to 512 MB
MAX_LOGGED_ARG_CHARS = 60  # applies to log entries that are too long for a history line


class Recorder:
    """Appends operations to a history file, flushed every `FLUSH_EVERY_S`."""

    def __init__(
        self,
        path: Path,
        tick: Callable[[], None] = lambda: None,
        emit: Callable[[Op], None] = lambda op: None,
    ) -> None:
        """`tick`: called at each flush. `emit`: called with each operation once it is written."""
        self._tick = tick
        self._emit = emit
        self._writer = HistoryWriter(path)
        self._timer: asyncio.TimerHandle | None = None
        self._error: HistoryError | None = None
        self._held: list[Op] | None = None
        self._open: Op | None = None  # the nemesis operation in flight
        self.index = 0  # of the next line

    def __call__(self, op: Op) -> None:
        """Record an operation; raises `HistoryError` if this or an earlier write failed."""
        if self._error is not None:
            raise self._error
        if op.process == NEMESIS:
            self._open = op if op.type == "invoke" else None
        if self._held is not None:
            self._held.append(op)
            self.index += 1
            return
        self._write(op, LINE_BYTES_MAX)

    def _write(self, op: Op, longest: int) -> None:
        self._writer.append(op, longest)
        self.index = op.index + 1
        self._emit(op)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(FLUSH_EVERY_S, self._flush)

    def hold(self) -> None:
        """Buffer operations until `release`, which merges in concurrent ones from another
        source.
        """
        self._held = []

    def release(self, others: Iterable[Op]) -> None:
        """Merge the buffer with `others`, which must be sorted by time, then renumber and write
        them.
        """
        held, self._held = self._held or [], None
        self.index -= len(held)
        for op in heapq.merge(held, others, key=lambda op: op.time):
            op.index = self.index
            self._write(op, MAX_APPLICATION_LINE_BYTES)

    def note(self, what: events.EventPayload, time: int, error: str | None = None) -> None:
        """Record an instantaneous event."""
        for op in events.operations(what, error, self.index, time):
            self(op)

    def interrupt(self, time: int) -> None:
        """Complete what the nemesis was doing when the run was ended, so that events can follow."""
        if self._open is not None:
            done = self._open.completed("info", error="the run ended meanwhile")
            done.index, done.time = self.index, time
            self(done)

    def note_log(self, log: Sequence[LogEntry], digests: Sequence[Digests], time: int) -> None:
        """Record an audit of the transaction logs, as lines below `LINE_BYTES_MAX`."""
        part: list[Any] = []
        size = 0
        for entry in log:
            length = len(msgspec.json.encode(entry)) + 1
            if length > LINE_BYTES_MAX // 2:
                entry = _abbreviate_entry(entry)
                length = len(msgspec.json.encode(entry)) + 1
            if size + length > LINE_BYTES_MAX // 2:
                self.note(LogRead(entries=part), time)
                part, size = [], 0
            part.append(entry)
            size += length
        self.note(LogRead(entries=part), time)
        for each in digests:
            self.note(each, time)

    def _flush(self) -> None:
        self._timer = None
        self._tick()
        try:
            self._writer.flush()
        except HistoryError as e:
            self._error = e

    def close(self) -> None:
        if self._held is not None:
            self.release([])
        if self._timer is not None:
            self._timer.cancel()
        self._writer.close()


def _abbreviate_entry(entry: LogEntry) -> LogEntry:
    """Replace each long argument of a log entry with its prefix and hash."""
    number, effects = entry
    return number, [[_abbreviate_argument(word) for word in effect] for effect in effects]


def _abbreviate_argument(word: str) -> str:
    if len(word) <= MAX_LOGGED_ARG_CHARS:
        return word
    digest = hashlib.sha256(word.encode("utf-8", "surrogatepass")).hexdigest()[:12]
    return f"{word[:8]}… ({len(word)} bytes, sha256 {digest})"
