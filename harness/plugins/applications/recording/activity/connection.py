"""Classifies the exchanges and events of one connection, and passes them to the trackers.

Most exchanges are successful commands that only show that a node was working. The reader of the
recording skips those with one dictionary lookup in `ConnectionActivity.skip_until`, so that only
one command of each name is processed per node and `SAMPLE_NS`.
"""

from collections.abc import Sequence
from typing import Final

from harness.inputs.known_secrets import redactors
from harness.plugins.applications.history.client_activity import (
    NO_REPLY,
    REFUSED,
    GapCause,
)
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity.errors import (
    CLIENT_CODES,
    REDIRECTIONS,
    Source,
    error_code,
)
from harness.plugins.applications.recording.activity.ledger import LEDGER_COMMANDS
from harness.plugins.applications.recording.activity.postings import Postings
from harness.plugins.applications.recording.activity.queue_commands import READS, script_name
from harness.plugins.applications.recording.activity.queues import Call, name_text
from harness.plugins.applications.recording.activity.subscriptions import (
    PUBLISH_COMMANDS,
    Subscriber,
)
from harness.plugins.applications.recording.activity.tracker import (
    MAX_COMMAND_KINDS,
    ActivityTracker,
)
from harness.plugins.applications.recording.command_classes import BLOCKING, KEYLESS, SCRIPT_CALLS
from harness.plugins.applications.recording.monitor import END_NS
from harness.plugins.applications.recording.reply_matching import Exchange, Trace
from harness.plugins.applications.recording.scripts import EVALSHA_COMMANDS

SAMPLE_NS: Final = 20_000_000
SLOW_NS: Final = 500_000_000  # a command that waits this long for its reply counts as failing
EXCUSED_NS: Final = 1_000_000_000
SCRIPT_ID_CHARS: Final = 8
# Commands whose success does not show that the application can work, such as those of a handshake.
_HOUSEKEEPING: Final = KEYLESS - PUBLISH_COMMANDS
_NEVER_SKIPPED: Final = LEDGER_COMMANDS | PUBLISH_COMMANDS | SCRIPT_CALLS
_NULLS: Final = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")
MAX_COMMAND_CHARS: Final = 16  # few commands have a longer name, and almost all tokens do


def _label(exchange: Exchange) -> str:
    """Return the kind of a command: its name, and which script it calls."""
    if exchange.name in SCRIPT_CALLS and len(exchange.words) > 1:
        name = script_name(exchange.name, exchange.words[1])
        is_function = exchange.name.startswith(b"FCALL")
        return f"FCALL {name}" if is_function else f"EVALSHA {name[:SCRIPT_ID_CHARS]}"
    # A token that was sent in place of a command would not be recognized in upper case.
    if len(exchange.name) > MAX_COMMAND_CHARS and redactors().own.spans(exchange.words[0]):
        return name_text(exchange.words[0])
    return name_text(exchange.name)


class ConnectionActivity:
    """Tracks one of the application's connections to a node.

    Attributes:
        skip_until: By command name, the time before which successful replies need not be passed to
            `exchange`, unless `sightings` is searching for a payload.
    """

    def __init__(self, tracker: ActivityTracker, source: Source) -> None:
        self.skip_until = tracker.skip_until[source.node]
        self.sightings = tracker.ledger.sightings
        self._counted_until = tracker.counted_until[source.node]
        self._tracker, self._source = tracker, source
        tracker.connections[source.node] += 1
        self._attempt = self._call(0, 0, 0)
        self._postings = Postings(tracker.ledger)
        self._has_message = False  # a published message is on its way to the client
        self._subscriber = Subscriber()
        self._queued: list[Exchange] = []  # the commands of the open transaction
        self._undeliverable: list[tuple[Exchange, int]] = []  # with the database of each
        # When the first side closed the connection, or when the recording ended while it was open.
        self._ended: int | None = None
        self._first_unanswered: int | None = None  # when the first unanswered write was sent
        self._dropped: list[tuple[bytes, bytes]] = []  # the subscriptions when the connection broke
        self._is_broken = self._is_half_open = self._is_unreached = self._has_hung = (
            self._is_injected
        ) = False

    # --- commands

    def exchange(self, exchange: Exchange, database: int) -> None:
        """Process a command and its reply. Without a reply, `returned` is the connection's end."""
        source = self._source
        self._attempt = Call(
            source.number, source.node, database, exchange.called, exchange.returned
        )
        self._postings.exchange(exchange, self._attempt)
        self._classify(exchange, database)

    def _call(self, database: int, called: int, returned: int) -> Call:
        return Call(self._source.number, self._source.node, database, called, returned)

    def _classify(self, exchange: Exchange, database: int) -> None:
        reply, name = exchange.reply, exchange.name
        if exchange.called > self._tracker.until:
            self._tracker.until = exchange.called
        if reply is None:
            if not exchange.silent:
                self._unanswered(exchange)
            elif name not in _HOUSEKEEPING:
                self._executed(exchange, exchange.traces)
        elif self._is_half_open or (self._ended and exchange.returned > self._ended + SLOW_NS):
            # The application cannot receive this reply, or has given up waiting for it.
            self._undeliverable.append((exchange, database))
        elif reply[0] in b"-!":
            self._error(exchange, reply)
        elif reply == b"+QUEUED\r\n":
            self._queued.append(exchange)
        elif name not in _HOUSEKEEPING:
            self._executed(exchange, exchange.traces)
        elif name == b"EXEC":
            self._transaction(exchange, reply)
        elif name == b"CLUSTER":
            self._tracker.discovers = True
        elif name == b"RESET":
            self._queued = []
            self._unsubscribe_all(exchange.returned, None)
        elif name in (b"MULTI", b"DISCARD"):
            self._queued = []
        else:
            self.skip_until[name] = exchange.returned + SAMPLE_NS

    def _executed(self, exchange: Exchange, traces: Sequence[Trace] | None) -> None:
        tracker, attempt, name = self._tracker, self._attempt, exchange.name
        kind: bytes | str = name
        if name in SCRIPT_CALLS:
            kind = _label(exchange)
            self._script(traces)
        elif name in PUBLISH_COMMANDS and len(exchange.words) > 2:
            tracker.subscriptions.published(name, exchange.words, attempt.called)
        time = attempt.returned
        if time < self._counted_until.get(kind, 0):
            return
        # Late replies arrive in a burst, but their commands were sent at different times.
        is_typical = time > tracker.exact_until and time - attempt.called < SLOW_NS
        if is_typical and len(self._counted_until) < MAX_COMMAND_KINDS:
            self._counted_until[kind] = time + SAMPLE_NS
            if name not in _NEVER_SKIPPED:
                self.skip_until[name] = time + SAMPLE_NS
        self._succeeded(exchange, write=tracker.is_write(name, exchange.words, traces))

    def _script(self, traces: Sequence[Trace] | None) -> None:
        for trace in traces or ():
            for words in trace:
                if (name := words[0].upper()) in PUBLISH_COMMANDS and len(words) > 2:
                    self._tracker.subscriptions.published(name, words, self._attempt.called)

    def _succeeded(self, exchange: Exchange, *, write: bool) -> None:
        tracker, source, label = self._tracker, self._source, _label(exchange)
        called, returned = self._attempt.called, self._attempt.returned
        tracker.sent(label, returned)
        tracker.last_success = max(tracker.last_success, returned)
        tracker.streaks.succeeded(source, label, exchange.words, returned, write=write)
        tracker.outages.succeeded(source.shard, returned, write=write)
        if write:
            tracker.writes[source.node].add(called, called)
        if returned - called >= SLOW_NS and exchange.name not in BLOCKING:
            tracker.outages.failed(source.shard, called, returned, NO_REPLY, write=write)

    def _transaction(self, exchange: Exchange, reply: bytes) -> None:
        queued, self._queued = self._queued, []
        if reply in _NULLS:
            return
        traces = iter(exchange.traces or ())
        for each in queued:
            if each.name in _HOUSEKEEPING:
                continue
            trace = next(traces, None) if each.name in SCRIPT_CALLS else None
            if each.name in EVALSHA_COMMANDS and b"\r\n-NOSCRIPT " in reply:
                self._error(each, b"-NOSCRIPT ")
            else:
                self._executed(each, None if trace is None else [trace])

    def _error(self, exchange: Exchange, reply: bytes) -> None:
        tracker, source, name = self._tracker, self._source, exchange.name
        code, time = error_code(reply), self._attempt.returned
        is_injected, self._is_injected = self._is_injected, False
        if code is None:
            if reply.startswith(b"-WRONGPASS") and not is_injected:
                tracker.logins.refused(source.node, exchange.called, time, "")
            if name in SCRIPT_CALLS and not is_injected:  # the server has the script, and ran it
                self._executed(exchange, exchange.traces)
            return
        tracker.process_all_after(time)
        if code not in CLIENT_CODES or is_injected:
            tracker.unavailable[source.node].add(time, time)
        if name in _HOUSEKEEPING and name != b"SSUBSCRIBE":
            return
        label = _label(exchange)
        tracker.sent(label, time)
        tracker.ledger.failed(name, exchange.words, self._attempt, broken=code != "NOSCRIPT")
        if code in CLIENT_CODES and not is_injected and name != b"SSUBSCRIBE":
            tracker.streaks.failed(source, code, label, exchange.words, time)
        # A redirection to another shard is not a failure of this shard.
        if code not in REDIRECTIONS or tracker.is_in_use(source):
            write = code == "READONLY" or (
                name not in SCRIPT_CALLS and tracker.is_write(name, exchange.words)
            )
            since = time if name in BLOCKING else self._attempt.called
            tracker.outages.failed(source.shard, since, time, code, write=write)

    def _unanswered(self, exchange: Exchange) -> None:
        tracker, source, name = self._tracker, self._source, exchange.name
        called, ended = exchange.called, max(exchange.called, self._ended or exchange.returned)
        self._attempt = self._call(self._attempt.database, called, ended)
        has_waited = ended - called >= SLOW_NS and name not in BLOCKING
        has_failed = self._is_broken or has_waited
        tracker.ledger.failed(name, exchange.words, self._attempt, broken=has_failed)
        if name.endswith(b"UNSUBSCRIBE"):
            for key in self._dropped:
                if key[0] == name.replace(b"UN", b"") and key[1] in (exchange.words[1:] or key):
                    tracker.subscriptions.abandoned(key, called)
        elif name.endswith(b"SUBSCRIBE"):
            for channel in exchange.words[1:]:
                tracker.subscriptions.attempted((name, channel), called)
        if name in _HOUSEKEEPING:
            if has_failed and tracker.is_in_use(source):
                since = called if has_waited else ended
                tracker.outages.failed(source.shard, since, ended, NO_REPLY, write=False)
            return
        write, label = tracker.is_write(name, exchange.words), _label(exchange)
        tracker.sent(label, ended if name in BLOCKING else called)
        if write and not self._is_unreached and called < ended:
            self._first_unanswered = self._first_unanswered or called
            # A client needs one timeout to learn that a node is gone, so those writes are excused.
            if called - self._first_unanswered >= EXCUSED_NS:
                tracker.writes[source.node].add(called, called)
        if has_failed:
            since = ended if name in BLOCKING else called
            cause = REFUSED if self._is_unreached else NO_REPLY
            write = write and name not in SCRIPT_CALLS
            tracker.outages.failed(source.shard, since, ended, cause, write=write)
        if has_waited and not self._has_hung:
            self._has_hung = True
            tracker.streaks.hung(source, label, called, ended)

    # --- events of the connection

    def subscription(self, name: bytes, channel: bytes, time: int, requested: bool) -> None:
        """Process the confirmation of SUBSCRIBE, UNSUBSCRIBE or one of their variants."""
        subscriptions, key = self._tracker.subscriptions, (name.replace(b"UN", b""), channel)
        if key[0] == name:
            subscriptions.subscribed(self._subscriber, key, time)
        else:  # the server unsubscribes clients from a sharded channel whose slot has moved
            subscriptions.unsubscribed(
                self._subscriber, key, time, None if requested else "dropped"
            )

    def message(self) -> None:
        """Record a push message. Replies to PING do not show that a subscription works."""
        self._has_message = True

    def event(self, kind: int, data: bytes, time: int) -> None:
        """Process a frame other than a request or a reply."""
        tracker = self._tracker
        if kind == frames.DELIVERED:
            if self._ended is None or time <= self._ended + SLOW_NS:
                self._postings.delivered(int.from_bytes(data, "little"))
            if self._has_message:
                self._has_message, self._subscriber.received = False, time
            if self._is_half_open:
                self._resume(time)
        elif kind == frames.INJECTED:
            self._is_injected = self._is_injected or data == frames.INJECTED_ERROR
        elif kind == frames.UNREACHED:
            self._is_unreached = True
            tracker.refused(self._source.node, self._source.opened)
        elif kind == frames.HALF_OPEN:
            tracker.half_open += 1
            if tracker.is_in_use(self._source):
                tracker.blind.half_opened(self._source, time)
            self._is_half_open = True
            self._broke(time, "silent")
        elif kind in (frames.CLOSING, frames.CLOSED) and self._ended is None:
            if self._is_half_open and kind == frames.CLOSING and data == frames.BY_SERVER:
                return  # the application is not notified, and goes on waiting
            self._ended = time
            if data == frames.BY_SERVER:
                self._broke(time, "dropped")
            else:
                self._unsubscribe_all(time, "closed")

    def _resume(self, time: int) -> None:
        """Undo the effects of a half-open fault that has let the connection live on."""
        self._is_half_open = self._is_broken = False
        for key in self._dropped:
            self._tracker.subscriptions.subscribed(self._subscriber, key, time)
        held_back, self._undeliverable, self._dropped = self._undeliverable, [], []
        for exchange, database in held_back:
            self._attempt = self._call(database, exchange.called, exchange.returned)
            self._classify(exchange, database)

    def _broke(self, time: int, cause: GapCause) -> None:
        if not self._is_broken:
            self._is_broken, self._dropped = True, list(self._subscriber.held)
            self._tracker.ledger.connection_failed(self._source.number, time)
            self._unsubscribe_all(time, cause)

    def _unsubscribe_all(self, time: int, cause: GapCause | None) -> None:
        for key in list(self._subscriber.held):
            self._tracker.subscriptions.unsubscribed(self._subscriber, key, time, cause)

    def left_open(self) -> None:
        """Record that the recording ends before the connection does."""
        self._ended = self._ended or self._tracker.until

    def closed(self, time: int) -> None:
        """Record the end of the connection, after its unanswered commands."""
        tracker, time = self._tracker, self._ended or time
        self._ended = time
        for exchange, database in self._undeliverable:
            self._attempt = self._call(database, exchange.called, time)
            self._unanswered(exchange)
        if not self._is_broken:
            tracker.until = max(tracker.until, time)
        self._postings.closed(time, broken=self._is_broken)
        tracker.ledger.closed(self._source.number)
        tracker.streaks.closed(self._source)
        tracker.connections[self._source.node] -= 1
        self._unsubscribe_all(time, "closed")


class FinalReadActivity(ConnectionActivity):
    """Tracks a connection of the harness's final read, which only shows which queues hold work."""

    def __init__(self, tracker: ActivityTracker) -> None:
        super().__init__(tracker, Source(0, "", "", 0))

    def exchange(self, exchange: Exchange, database: int) -> None:
        if exchange.name not in (b"TYPE", b"XINFO", b"XPENDING") and exchange.name not in READS:
            self.skip_until[exchange.name] = END_NS
        elif exchange.reply == b"+none\r\n":
            self._tracker.ledger.read_back(database, exchange.words, b"*0\r\n")
        elif exchange.reply is not None and exchange.reply[:1] == b"*":
            self._tracker.ledger.read_back(database, exchange.words, exchange.reply)

    def closed(self, time: int) -> None:
        """Do nothing, because the final read does not show that the application was running."""
