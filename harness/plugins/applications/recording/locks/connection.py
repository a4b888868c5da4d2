"""Passes the commands of one connection to the `LockTracker`, and reports their delivery."""

from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.command_classes import KEYLESS, SCRIPT_CALLS
from harness.plugins.applications.recording.locks.commands import (
    IRRELEVANT,
    NULLS,
    OK,
    effects_of,
)
from harness.plugins.applications.recording.locks.effects import (
    FOREVER,
    MAX_NAME_BYTES,
    Attempt,
    Change,
    Client,
    Effect,
    Request,
)
from harness.plugins.applications.recording.locks.leases import Lease, Unconfirmed
from harness.plugins.applications.recording.locks.script_calls import script_effects
from harness.plugins.applications.recording.locks.script_shapes import shape_of
from harness.plugins.applications.recording.locks.tracker import LockTracker
from harness.plugins.applications.recording.reply_matching import Exchange, Trace
from harness.plugins.applications.recording.scripts import (
    EVAL_TO_EVALSHA,
    FUNCTION_CALLS,
    ScriptRegistry,
)
from harness.plugins.applications.recording.waits import WAIT_COMMANDS
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command, decode

SCRIPT_ID_CHARS: Final = 8
_ENDS_TRANSACTION: Final = frozenset({b"EXEC", b"DISCARD", b"RESET"})
_SKIPPED: Final = IRRELEVANT.difference(
    SCRIPT_CALLS, WAIT_COMMANDS, _ENDS_TRANSACTION, (b"GET", b"MULTI")
)


class ConnectionLocks:
    """Tracks the locks of one of the application's connections to a node."""

    def __init__(self, tracker: LockTracker, client: Client, scripts: ScriptRegistry) -> None:
        self._tracker, self._client, self._scripts = tracker, client, scripts
        self._queued: list[Command] | None = None  # the commands of the open transaction
        self._just_acquired: list[tuple[int, Lease]] = []  # by the last command, with the database
        # The leases whose replies have not reached the application: (reply number, database, lease)
        self._undelivered: deque[tuple[int, int, Lease]] = deque()
        # The WAITs that fell short, and whose replies have not reached the application, by number.
        self._shortfalls: deque[tuple[int, Unconfirmed]] = deque()
        self._is_closed_by_application = False
        self.is_closed_by_server = False  # if so, its unanswered commands cannot run any later

    def exchange(self, exchange: Exchange, database: int) -> None:
        """Process a command and its reply. Without a reply, `returned` is the connection's end."""
        if self._just_acquired:
            self._confirm(exchange)
        self._dispatch(exchange, database)
        # The table takes an unknown subcommand for a write, but handshakes probe with those.
        if not self._tracker.unconfirmed or exchange.name in KEYLESS:
            return
        if (facts := COMMANDS.find(exchange.words)).may_write:
            keys = [exchange.words[at] for at in facts.key_positions(exchange.words)]
            self._tracker.wrote(keys, self._request(exchange))

    def _dispatch(self, exchange: Exchange, database: int) -> None:
        name, words, reply = exchange.name, exchange.words, exchange.reply
        if self._queued is not None:
            self._in_transaction(self._queued, exchange, database)
        elif name in _SKIPPED:
            return
        elif name == b"GET":
            if (self._tracker.leases or reply in NULLS) and len(words) == 2:
                self._get(exchange, (database, words[1]))
        elif not self._tracker.families and reply == OK and _is_plain_set(name, words):
            if len(words[1]) <= MAX_NAME_BYTES:  # a shortcut for traffic without locks
                self._tracker.changes.add((database, words[1]), exchange.returned)
        elif name == b"MULTI":
            self._queued = [] if reply is None or reply == OK else None
        else:
            trace = exchange.traces[0] if exchange.traces else None
            self._apply(self._effects(name, words, reply, trace), exchange, database)

    def event(self, kind: int, data: bytes, time: int) -> None:
        """Process a frame other than a request or a reply."""
        if kind == frames.DELIVERED:
            pending, delivered = self._undelivered, int.from_bytes(data, "little")
            while self._shortfalls and self._shortfalls[0][0] <= delivered:
                _, wait = self._shortfalls.popleft()
                if not self._is_closed_by_application:
                    wait.time, wait.has_count = time, True
            while pending and pending[0][0] <= delivered:
                _, database, lease = pending.popleft()
                if not self._is_closed_by_application:
                    self._tracker.acknowledged(database, lease, time)
        elif kind == frames.PROCESS:
            self._client.process = data.decode(errors="replace")
        elif kind == frames.CLOSING and data == frames.BY_APPLICATION:
            self._is_closed_by_application = True

    def _request(self, exchange: Exchange) -> Request:
        is_open = exchange.reply is None and not (self.is_closed_by_server or exchange.injected)
        return Request(self._client, exchange.called, FOREVER if is_open else exchange.returned)

    def _effects(
        self, name: bytes, words: Command, reply: bytes | None, trace: Trace | None
    ) -> Sequence[Effect]:
        if name not in SCRIPT_CALLS:
            return () if name in IRRELEVANT else effects_of(name, words, reply)
        if len(words) < 3 or name.endswith(b"_RO"):
            return ()
        if name in FUNCTION_CALLS:
            label, source = f"FCALL {words[1].decode(errors='replace')}", None
        else:
            is_source = name in EVAL_TO_EVALSHA
            sha = self._scripts.learn(words[1]) if is_source else words[1].decode("latin-1").lower()
            label, source = f"script {sha[:SCRIPT_ID_CHARS]}", self._scripts.text(sha)
        return script_effects(label, words, reply, trace, shape_of(source))

    def _apply(self, effects: Sequence[Effect], exchange: Exchange, database: int) -> None:
        tracker, request = self._tracker, self._request(exchange)
        for effect in effects:
            if isinstance(effect, Change):
                tracker.change(database, effect, request)
            elif not isinstance(effect, Attempt):
                tracker.flush(None if effect.is_global else database, request)
            elif (lease := tracker.attempt(database, effect, request)) is not None:
                self._undelivered.append((exchange.number, database, lease))
                self._just_acquired.append((database, lease))

    def _get(self, exchange: Exchange, key: tuple[int, bytes]) -> None:
        reply = exchange.reply
        if key in self._tracker.leases:
            value = decode(reply) if reply is not None and reply[:1] == b"$" else None
            self._tracker.read(key, value, self._request(exchange))
        if reply in NULLS and len(key[1]) <= MAX_NAME_BYTES:
            self._tracker.misses.add((key, self._client.node), exchange.returned)

    def _confirm(self, exchange: Exchange) -> None:
        """Apply a WAIT to the acquisitions that it directly follows."""
        acquired, self._just_acquired = self._just_acquired, []
        if exchange.name not in WAIT_COMMANDS:
            return
        result = None if exchange.reply is None else decode(exchange.reply)
        counts = result if type(result) is list else [result]
        is_confirmed = all(
            type(count) is int and wanted.isdigit() and len(wanted) < 10 and count >= int(wanted)
            for count, wanted in zip(counts, exchange.words[1:], strict=False)
        )
        for database, lease in acquired:
            self._tracker.waited(database, lease, exchange.returned, is_confirmed=is_confirmed)
            if lease.unconfirmed is not None and type(result) in (int, list):
                self._shortfalls.append((exchange.number, lease.unconfirmed))

    def _in_transaction(self, queued: list[Command], exchange: Exchange, database: int) -> None:
        name, reply = exchange.name, exchange.reply
        if name not in _ENDS_TRANSACTION:
            if reply is None or reply == b"+QUEUED\r\n":
                queued.append(exchange.words)
            return
        self._queued = None
        if name != b"EXEC" or all(words[0].upper() in _SKIPPED for words in queued):
            return
        results = None if reply is None else decode(reply)
        if reply is None:
            replies: list[bytes | None] = [None] * len(queued)
        elif type(results) is list:
            replies = [*map(_raw_reply, results)]
        else:
            replies = [b"-READONLY"] * len(queued)  # nothing ran, but a release was attempted
        traces = iter(exchange.traces or ())
        for words, each in zip(queued, replies, strict=False):
            name = words[0].upper()
            if name == b"SELECT" and each in (None, OK) and words[-1].isdigit():
                database = int(words[-1][:10])
            trace = next(traces, None) if name in SCRIPT_CALLS else None
            self._apply(self._effects(name, words, each, trace), exchange, database)


def _is_plain_set(name: bytes, words: Command) -> bool:
    """Return whether a command that replied OK is certainly a SET without NX."""
    if name == b"SET":
        return len(words) == 3 or (len(words) == 5 and words[4].isdigit())
    return name == b"SETEX" and len(words) == 4


def _raw_reply(result: Any) -> bytes:
    """Return a decoded result of a transaction as a raw reply, as far as locks distinguish them."""
    if result is None:
        return NULLS[0]
    if type(result) is int:
        return b":%d\r\n" % result
    return OK if result == b"OK" else b"-ERR" if type(result) is dict else b"+"
