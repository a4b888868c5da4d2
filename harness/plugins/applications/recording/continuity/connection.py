"""Updates the state of one connection from its traffic, and notifies the tracker."""

import math
from typing import Final

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.continuity.state import (
    WRITES,
    Write,
    fields_of,
    keys_of,
    writes_of,
)
from harness.plugins.applications.recording.continuity.tracker import (
    MAX_ENTRIES,
    MAX_FIRST_WRITES,
    ContinuityTracker,
)
from harness.plugins.applications.recording.reply_matching import Exchange

_ENDS_TRANSACTION: Final = frozenset({b"EXEC", b"DISCARD", b"UNWATCH", b"RESET"})
_STATEFUL: Final = _ENDS_TRANSACTION | {b"MULTI", b"WATCH", b"SELECT"}
_ALWAYS_EXAMINED: Final = _STATEFUL | {b"CLIENT", b"HELLO"}
_NULLS: Final = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")


class ConnectionContinuity:
    """Tracks one of the application's connections."""

    def __init__(self, tracker: ContinuityTracker, number: int, time: int) -> None:
        self._tracker, self._state = tracker, tracker.opened(number, time)
        self._latest: Exchange | None = None
        self._delivered = 0
        self._release_at: int | None = None  # the number of the reply that ends the transaction
        self._first_writes: list[Write] = []
        self._is_half_open = False

    def exchange(self, exchange: Exchange, database: int) -> None:
        """Process a command and its reply."""
        self._latest, tracker, name = exchange, self._tracker, exchange.name
        if not tracker.budget and name not in _ALWAYS_EXAMINED:
            return
        state, reply = self._state, exchange.reply
        if name in _ALWAYS_EXAMINED or tracker.caches.is_in_use:
            tracker.caches.exchange(state, exchange)
        has_state = name in _STATEFUL or tracker.caches.is_in_use
        tracker.budget = math.inf if has_state else max(tracker.budget - 1, 0)
        if reply == b"+QUEUED\r\n" or (reply is None and name in WRITES):
            if state.queued is not None and name in WRITES and len(state.queued) < MAX_ENTRIES:
                state.queued += writes_of(name, exchange.words)
        elif name in _STATEFUL:
            self._change_state(exchange, database)
        elif reply is None or reply[0] in b"-!":
            return
        elif name in WRITES:
            for write in _executed_writes(exchange):
                tracker.wrote(state, write, database, exchange)
                if not state.last_transaction and len(self._first_writes) < MAX_FIRST_WRITES:
                    self._first_writes.append(write)
        elif tracker.watchers:
            for key in keys_of(name, exchange.words):
                if key in state.watched:
                    state.watched[key] = exchange.returned
                    read = state.read_fields.setdefault(key, set())
                    fields = fields_of(name, exchange.words)
                    read.update(fields if fields and len(read) < MAX_ENTRIES else [None])
                elif key in tracker.watchers and len(state.reads) < MAX_ENTRIES:
                    state.reads[key] = exchange.returned

    def _change_state(self, exchange: Exchange, database: int) -> None:
        tracker, state = self._tracker, self._state
        name, reply, arguments = exchange.name, exchange.reply or b"", exchange.words[1:]
        if self._release_at is not None and reply:  # a pipeline continues after the transaction
            self._release()
        if name == b"EXEC" and reply.startswith(b"-ERR EXEC without MULTI"):
            tracker.exec_without_multi(state, self._first_writes, exchange)
        elif name == b"EXEC" and reply[:1] == b"*" and reply not in _NULLS and state.queued:
            tracker.committed(state, state.queued, database, exchange)
        if name in _ENDS_TRANSACTION and reply:
            self._release_at, self._first_writes = exchange.number, []
            state.last_transaction = exchange.returned
        elif reply[:1] in (b"-", b"!"):
            return
        elif name == b"MULTI":
            state.queued = []
        elif name == b"WATCH":
            tracker.watch(state, arguments, database, exchange.returned)
        elif name == b"SELECT" and reply and state.first_database is None:
            state.first_database = next((int(each) for each in arguments if each.isdigit()), None)

    def _release(self) -> None:
        self._release_at = self._state.queued = None
        self._tracker.unwatch(self._state)

    def subscription(self, name: bytes, channel: bytes, time: int) -> None:
        """Process the confirmation of SUBSCRIBE, UNSUBSCRIBE or one of their variants."""
        if name.endswith(b"UNSUBSCRIBE"):
            self._state.subscriptions.discard(channel)
        else:
            self._tracker.subscribed(self._state, channel, is_pattern=name == b"PSUBSCRIBE")
            self._tracker.caches.subscribed(self._state, channel, time)

    def event(self, kind: int, data: bytes, time: int) -> None:
        """Process a frame other than a request or a reply."""
        state = self._state
        if kind == frames.DELIVERED:
            if self._is_half_open:  # the fault has let the connection live on
                self._is_half_open = False
                self._tracker.revived(state, time)
            if state.ended is None:
                state.last_reply, self._delivered = time, int.from_bytes(data, "little")
                if self._release_at is not None and self._delivered >= self._release_at:
                    self._release()
        elif kind in (frames.HALF_OPEN, frames.CLOSING, frames.CLOSED):
            self._is_half_open = kind == frames.HALF_OPEN
            if state.ended is None:
                state.broken = data != frames.BY_APPLICATION
                self._tracker.ended(state, time)

    def closed(self) -> None:
        """Record the end of the connection, after its unanswered commands."""
        state, last = self._state, self._latest
        if last is not None and last.name == b"QUIT":
            state.broken = False
        elif last is not None and not last.silent:
            # A client closes the connection itself after a timeout, or an error such as READONLY.
            has_failed = last.reply is None or last.reply[0] in b"-!"
            state.broken |= has_failed or last.number > self._delivered
        self._tracker.closed(state)


def _executed_writes(exchange: Exchange) -> list[Write]:
    """Return the writes of a successful command, or those of its script if they were observed."""
    name, reply = exchange.name, exchange.reply
    if exchange.traces is not None:
        commands = [(words[0].upper(), words) for trace in exchange.traces for words in trace]
        return [write for n, words in commands if n in WRITES for write in writes_of(n, words)]
    if reply in _NULLS or (reply == b":0\r\n" and name.endswith(b"NX")):
        return []
    return writes_of(name, exchange.words)
