"""Receives the exchanges and connection events of a recording, and summarizes them.

Most exchanges are successful commands that only show that a node was working. The reader of the
recording skips those with one dictionary lookup in `ConnectionActivity.skip_until`, so that only
one command of each name is processed per node and `SAMPLE_NS`.
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from functools import lru_cache, partial
from typing import Final

from harness.history.client_activity import (
    NO_REPLY,
    REFUSED,
    ClientActivity,
    CommandActivity,
    GapCause,
    Span,
)
from harness.redis.application.recording import frames
from harness.redis.application.recording.activity.errors import (
    CLIENT_CODES,
    REDIRECTIONS,
    Source,
    StreakTracker,
    error_code,
)
from harness.redis.application.recording.activity.outages import OutageTracker
from harness.redis.application.recording.activity.queues import (
    QUEUE_COMMANDS,
    Attempt,
    QueueTracker,
    name_text,
)
from harness.redis.application.recording.activity.spans import Clock, Spans
from harness.redis.application.recording.activity.subscriptions import (
    PUBLISH_COMMANDS,
    Subscriber,
    SubscriptionTracker,
)
from harness.redis.application.recording.collector import KEYLESS
from harness.redis.application.recording.monitor import END_NS, SCRIPT_CALLS
from harness.redis.application.recording.reply_matching import Exchange, Trace
from harness.redis.application.recording.server import Server
from harness.redis.resp import Command

SAMPLE_NS: Final = 20_000_000
# For this long after an error, every command is processed, to find the retry that succeeds.
RETRY_WINDOW_NS: Final = 250_000_000
SLOW_NS: Final = 500_000_000  # a command that waits this long for its reply counts as failing
NODE_SPAN_GAP_NS: Final = 500_000_000
MAX_NODE_SPANS: Final = 500
MAX_COMMAND_KINDS: Final = 500
SCRIPT_ID_CHARS: Final = 8
# Commands whose success does not show that the application can work, such as those of a handshake.
_HOUSEKEEPING: Final = (KEYLESS - PUBLISH_COMMANDS) | {b"DISCARD", b"EXEC", b"MULTI", b"RESET"}
_BLOCKING: Final = frozenset(
    b"BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN WAIT WAITAOF XREAD "
    b"XREADGROUP".split()
)
_NEVER_SKIPPED: Final = QUEUE_COMMANDS | PUBLISH_COMMANDS | SCRIPT_CALLS
_NULLS: Final = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")


@lru_cache(maxsize=256)
def _script_label(name: bytes, script: bytes) -> str:
    """Return a name for a script or function that is the same for EVAL and EVALSHA."""
    if name.startswith(b"FCALL"):
        return f"FCALL {name_text(script)}"
    sha = name_text(script).lower() if b"SHA" in name else hashlib.sha1(script).hexdigest()
    return f"EVALSHA {sha[:SCRIPT_ID_CHARS]}"


def _label(exchange: Exchange) -> str:
    """Return the kind of a command: its name, and which script it calls."""
    if exchange.name in SCRIPT_CALLS and len(exchange.words) > 1:
        return _script_label(exchange.name, exchange.words[1])
    return name_text(exchange.name)


class ActivityTracker:
    """Summarizes one pass over a recording.

    Args:
        server: Determines which commands write.
        shards: The shard of each node. Other processes, such as Sentinels, only serve discovery.
            If empty, all processes are nodes of one shard.

    Attributes:
        until: The time of the application's latest request or connection attempt.
    """

    def __init__(self, server: Server, shards: Mapping[str, str]) -> None:
        self.queues = QueueTracker()
        self.subscriptions = SubscriptionTracker()
        self.streaks = StreakTracker()
        self.outages = OutageTracker()
        self.until = self.exact_until = 0
        self.discovers = False
        node_spans = partial(Spans, NODE_SPAN_GAP_NS, MAX_NODE_SPANS)
        self.writes: defaultdict[str, Spans] = defaultdict(node_spans)
        self.unavailable: defaultdict[str, Spans] = defaultdict(node_spans)
        # By node, until when the successes of each command are skipped. The reader consults the
        # first table; the second is for commands that the reader must always pass on.
        self.skip_until: defaultdict[str, dict[bytes, int]] = defaultdict(dict)
        self.counted_until: defaultdict[str, dict[bytes | str, int]] = defaultdict(dict)
        self.connections: Counter[str] = Counter()  # the number of open connections, by node
        self._server, self._shards = server, shards
        self._is_write: dict[bytes, bool] = {}
        self._commands: dict[str, tuple[int, int, int]] = {}  # first, last, longest pause

    def _source(self, number: int, node: str, time: int) -> Source | None:
        self.until = max(self.until, time)
        if self._shards and node not in self._shards:
            self.discovers = True
            return None
        return Source(number, node, self._shards.get(node, ""), time)

    def opened(self, number: int, node: str, time: int) -> ConnectionActivity | None:
        """Return the tracker of a new connection; None if it does not lead to a node."""
        source = self._source(number, node, time)
        if source is None:
            return None
        self.connections[node] += 1
        return ConnectionActivity(self, source)

    def refused(self, node: str, time: int) -> None:
        """Record a connection attempt that failed."""
        source = self._source(0, node, time)
        if source is not None and self.is_in_use(source):
            others = (each for each in +self.connections if each != node)
            has_alternative = any(self._shards.get(each, "") == source.shard for each in others)
            self.streaks.refused(source, has_alternative=has_alternative)
            self.outages.failed(source.shard, time, time, REFUSED, write=False)
            self.process_all_after(time)

    def is_in_use(self, source: Source) -> bool:
        """Return whether the application relies on a node.

        Clients also reconnect to unused nodes in the background, which affects no caller.
        """
        return self.streaks.last_written(source.shard) in (None, source.node)

    def process_all_after(self, time: int) -> None:
        """Skip no command for `RETRY_WINDOW_NS` after a failure."""
        if time > self.exact_until:
            for table in (*self.skip_until.values(), *self.counted_until.values()):
                table.clear()
        self.exact_until = time + RETRY_WINDOW_NS

    def is_write(self, name: bytes, words: Command, traces: Sequence[Trace] | None = None) -> bool:
        """Return whether a command may write. `traces` are the commands that its script ran."""
        if name in SCRIPT_CALLS:
            if traces is None:
                return not name.endswith(b"_RO")
            return any(self.is_write(each[0].upper(), each) for trace in traces for each in trace)
        known = self._is_write.get(name)
        if known is None:
            access = None if name in KEYLESS else self._server.key_access_of(words)
            known = access is not None and access[0]
            if len(self._is_write) < MAX_COMMAND_KINDS:
                self._is_write[name] = known
        return known

    def sent(self, label: str, time: int) -> None:
        """Record that a kind of command was in use at `time`."""
        if label in self._commands or len(self._commands) < MAX_COMMAND_KINDS:
            first, last, pause = self._commands.get(label, (time, time, 0))
            self._commands[label] = first, max(last, time), max(pause, time - last)

    def summary(self, clock: Clock, *, whole: bool) -> ClientActivity:
        """Return the history event. Call this once, after all connections have ended."""

        def by_node(spans: Mapping[str, Spans]) -> dict[str, list[Span]]:
            return {
                node: [(clock(since), clock(until)) for since, until in each.sorted()]
                for node, each in spans.items()
            }

        streaks, queues = self.streaks.summary(clock), self.queues.summary(clock)
        gaps = self.subscriptions.summary(clock)
        omitted = {
            "streaks": self.streaks.omitted,
            "queues": self.queues.omitted,
            "subscriptions": self.subscriptions.omitted,
        }
        return ClientActivity(
            until=clock(self.until) if self.until else 0,
            whole=whole,
            omitted={kind: count for kind, count in omitted.items() if count},
            discovers=self.discovers,
            writes=by_node(self.writes),
            unavailable=by_node(self.unavailable),
            outages=self.outages.summary(clock),
            streaks=streaks,
            queues=queues,
            gaps=gaps,
            commands=[
                CommandActivity(command=label, first=clock(first), last=clock(last), pause=pause)
                for label, (first, last, pause) in self._commands.items()
            ],
        )


class ConnectionActivity:
    """Tracks one of the application's connections to a node.

    Attributes:
        skip_until: By command name, the time before which successful replies need not be passed to
            `exchange`.
    """

    def __init__(self, tracker: ActivityTracker, source: Source) -> None:
        self.skip_until = tracker.skip_until[source.node]
        self._counted_until = tracker.counted_until[source.node]
        self._tracker, self._source = tracker, source
        self._attempt = Attempt(source.number)
        self._subscriber = Subscriber()
        self._queued: list[Exchange] = []  # the commands of the open transaction
        self._delivered = 0
        self._open_until = 0  # the end of the recording, if the connection outlasted it
        self._is_broken = self._is_unreached = self._has_hung = self._is_injected = False

    # --- commands

    def exchange(self, exchange: Exchange, database: int) -> None:
        """Process a command and its reply. Without a reply, `returned` is the connection's end."""
        reply, name, attempt = exchange.reply, exchange.name, self._attempt
        attempt.database, attempt.number = database, exchange.number
        attempt.called, attempt.returned = exchange.called, exchange.returned
        if exchange.called > self._tracker.until:
            self._tracker.until = exchange.called
        if reply is None:
            if not exchange.silent:
                self._unanswered(exchange)
            elif name not in _HOUSEKEEPING:
                self._executed(exchange, exchange.traces)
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
            for key in list(self._subscriber.held):
                self._tracker.subscriptions.unsubscribed(self._subscriber, key, 0, None)
        elif name in (b"MULTI", b"DISCARD"):
            self._queued = []
        else:
            self.skip_until[name] = exchange.returned + SAMPLE_NS

    def _executed(self, exchange: Exchange, traces: Sequence[Trace] | None) -> None:
        tracker, attempt, name = self._tracker, self._attempt, exchange.name
        kind: bytes | str = name
        if name in QUEUE_COMMANDS:
            tracker.queues.executed(name, exchange.words, attempt, empty=exchange.reply in _NULLS)
        elif name in SCRIPT_CALLS:
            kind = _label(exchange)
            self._script(exchange, traces)
        elif name in PUBLISH_COMMANDS and len(exchange.words) > 1:
            tracker.subscriptions.published(name, exchange.words[1], attempt.called)
        time = attempt.returned
        if time < self._counted_until.get(kind, 0):
            return
        if time > tracker.exact_until and len(self._counted_until) < MAX_COMMAND_KINDS:
            self._counted_until[kind] = time + SAMPLE_NS
            if name not in _NEVER_SKIPPED:
                self.skip_until[name] = time + SAMPLE_NS
        self._succeeded(exchange, write=tracker.is_write(name, exchange.words, traces))

    def _script(self, exchange: Exchange, traces: Sequence[Trace] | None) -> None:
        tracker, attempt = self._tracker, self._attempt
        if traces is None:
            tracker.queues.unobserved_script(exchange.words, attempt)
        for trace in traces or ():
            for words in trace:
                name = words[0].upper()
                if name in QUEUE_COMMANDS:
                    # MONITOR shows no replies, so a move is not known to have moved anything.
                    is_move = name.endswith((b"MOVE", b"POPLPUSH"))
                    tracker.queues.executed(name, words, attempt, empty=is_move)
                elif name in PUBLISH_COMMANDS and len(words) > 1:
                    tracker.subscriptions.published(name, words[1], attempt.called)

    def _succeeded(self, exchange: Exchange, *, write: bool) -> None:
        tracker, source, label = self._tracker, self._source, _label(exchange)
        called, returned = self._attempt.called, self._attempt.returned
        tracker.sent(label, returned)
        tracker.streaks.succeeded(source, label, exchange.words, returned, write=write)
        tracker.outages.succeeded(source.shard, returned, write=write)
        if write:
            tracker.writes[source.node].add(called, called)
        if returned - called >= SLOW_NS and exchange.name not in _BLOCKING:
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
            if each.name.startswith(b"EVALSHA") and b"\r\n-NOSCRIPT " in reply:
                self._error(each, b"-NOSCRIPT ")
            else:
                self._executed(each, None if trace is None else [trace])

    def _error(self, exchange: Exchange, reply: bytes) -> None:
        tracker, source, name = self._tracker, self._source, exchange.name
        code, time = error_code(reply), self._attempt.returned
        is_injected, self._is_injected = self._is_injected, False
        if code is None:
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
        tracker.queues.failed(name, exchange.words, self._attempt)
        if code in CLIENT_CODES and not is_injected and name != b"SSUBSCRIBE":
            tracker.streaks.failed(source, code, label, exchange.words, time)
        # A redirection to another shard is not a failure of this shard.
        if code not in REDIRECTIONS or tracker.is_in_use(source):
            write = code == "READONLY" or (
                name not in SCRIPT_CALLS and tracker.is_write(name, exchange.words)
            )
            since = time if name in _BLOCKING else self._attempt.called
            tracker.outages.failed(source.shard, since, time, code, write=write)

    def _unanswered(self, exchange: Exchange) -> None:
        tracker, source, name = self._tracker, self._source, exchange.name
        called, ended = exchange.called, max(exchange.returned, self._open_until)
        self._attempt.returned = ended
        has_waited = ended - called >= SLOW_NS and name not in _BLOCKING
        has_failed = self._is_broken or has_waited
        tracker.queues.unanswered(name, exchange.words, self._attempt, broken=has_failed)
        if name in _HOUSEKEEPING:
            if has_failed and tracker.is_in_use(source):
                since = called if has_waited else ended
                tracker.outages.failed(source.shard, since, ended, NO_REPLY, write=False)
            return
        write, label = tracker.is_write(name, exchange.words), _label(exchange)
        tracker.sent(label, ended if name in _BLOCKING else called)
        if write and not self._is_unreached:
            tracker.writes[source.node].add(called, called)
        if has_failed:
            since = ended if name in _BLOCKING else called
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

    def event(self, kind: int, data: bytes, time: int) -> None:
        """Process a frame other than a request or a reply."""
        tracker = self._tracker
        if kind == frames.DELIVERED:
            self._delivered, self._subscriber.received = int.from_bytes(data, "little"), time
        elif kind == frames.INJECTED:
            self._is_injected = self._is_injected or data == frames.INJECTED_ERROR
        elif kind == frames.UNREACHED:
            self._is_unreached = True
            tracker.refused(self._source.node, self._source.opened)
        elif kind == frames.HALF_OPEN or (kind == frames.CLOSED and data == frames.BY_SERVER):
            self._is_broken = True
            tracker.queues.connection_broke(self._source.number, time)
            cause: GapCause = "silent" if kind == frames.HALF_OPEN else "dropped"
            for key in list(self._subscriber.held):
                tracker.subscriptions.unsubscribed(self._subscriber, key, time, cause)

    def left_open(self) -> None:
        """Record that the recording ends before the connection does."""
        self._open_until = self._tracker.until

    def closed(self, time: int) -> None:
        """Record the end of the connection, after its unanswered commands."""
        tracker, time = self._tracker, max(time, self._open_until)
        if not self._is_broken:
            tracker.until = max(tracker.until, time)
        tracker.queues.closed(self._source.number, time, self._delivered)
        tracker.streaks.closed(self._source)
        tracker.connections[self._source.node] -= 1
        for key in list(self._subscriber.held):
            tracker.subscriptions.unsubscribed(self._subscriber, key, time, "closed")


class FinalReadActivity(ConnectionActivity):
    """Tracks a connection of the harness's final read, which only shows which queues hold work."""

    def __init__(self, tracker: ActivityTracker) -> None:
        super().__init__(tracker, Source(0, "", "", 0))

    def exchange(self, exchange: Exchange, database: int) -> None:
        if exchange.name != b"TYPE":
            self.skip_until[exchange.name] = END_NS
        elif exchange.reply is not None and exchange.reply[:1] == b"+":
            exists = exchange.reply != b"+none\r\n"
            self._tracker.queues.read_back(database, exchange.words[1], exists=exists)

    def closed(self, time: int) -> None:
        """Do nothing, because the final read does not show that the application was running."""
