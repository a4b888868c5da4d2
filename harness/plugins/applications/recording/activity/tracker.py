"""The state that all connections of a recording share, and the summary that results from it."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from harness.history.event_types.observations import (
    ACCESS,
    CLIENT_ACTIVITY,
    LOGIN,
    PROGRAM_LOGIN_REFUSED,
    BlindSpot,
)
from harness.inputs.refused_logins import RefusedLogins
from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    REFUSED,
    ClientActivity,
    CommandActivity,
    Span,
)
from harness.plugins.applications.proxy import HANGING, REOPENED
from harness.plugins.applications.recording.activity.blind_intervals import BlindIntervals
from harness.plugins.applications.recording.activity.errors import (
    Source,
    StreakTracker,
)
from harness.plugins.applications.recording.activity.items import Clocks
from harness.plugins.applications.recording.activity.ledger import Ledger
from harness.plugins.applications.recording.activity.outages import OutageTracker
from harness.plugins.applications.recording.activity.spans import Clock, Spans
from harness.plugins.applications.recording.activity.subscriptions import (
    SubscriptionTracker,
)
from harness.plugins.applications.recording.command_classes import KEYLESS, SCRIPT_CALLS
from harness.plugins.applications.recording.reply_matching import Trace
from harness.plugins.applications.recording.server import Server
from harness.redis.resp import Command

# For this long after an error, every command is processed, to find the retry that succeeds.
RETRY_WINDOW_NS: Final = 250_000_000
NODE_SPAN_GAP_NS: Final = 500_000_000
MAX_NODE_SPANS: Final = 500
MAX_COMMAND_KINDS: Final = 500
REFUSED_LOGIN: Final = (
    f"{PROGRAM_LOGIN_REFUSED}; a program that outlives its password must renew it"
)


class ActivityTracker:
    """Summarizes one pass over a recording.

    Args:
        server: Determines which commands write.
        shards: The shard of each node. Other processes, such as Sentinels, only serve discovery.
            If empty, all processes are nodes of one shard.

    Attributes:
        until: The time of the application's latest request or connection attempt.
    """

    def __init__(self, server: Server, shards: Mapping[str, str], clocks: Clocks) -> None:
        self.ledger = Ledger(clocks)
        self.subscriptions = SubscriptionTracker(self.ledger.sightings)
        self.streaks = StreakTracker()
        self.outages = OutageTracker()
        self.until = self.exact_until = self.last_success = 0
        self.discovers = False
        self.half_open = 0
        self.blind = BlindIntervals()
        self.logins = RefusedLogins()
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

    def attempted(self, number: int, node: str, time: int) -> Source | None:
        """Record a connection attempt; return None if it does not lead to a node."""
        self.until = max(self.until, time)
        if self._shards and node not in self._shards:
            self.discovers = True
            return None
        return Source(number, node, self._shards.get(node, ""), time)

    def refused(self, mark: str, time: int) -> None:
        """Record a connection attempt that failed or is waiting; see `proxy.HANGING`."""
        node, hangs, waited_ns = mark.partition(HANGING)
        code, began = (CONNECTING, time - int(waited_ns)) if hangs else (REFUSED, time)
        self.until = max(self.until, time)
        source = self.attempted(0, node, began)
        if source is not None and self.is_in_use(source):
            others = (each for each in +self.connections if each != node)
            has_alternative = any(self._shards.get(each, "") == source.shard for each in others)
            self.streaks.refused(source, code, time, has_alternative=has_alternative)
            self.outages.failed(source.shard, time, time, code, write=False)
            self.process_all_after(time)
        elif hangs:
            self.blind.hung_elsewhere(node, began, time)

    def refuses_unobserved(self, mark: str, time: int) -> None:
        """Record that a node begins or ceases to refuse connections; see `frames.UNOBSERVED`."""
        node = mark.removesuffix(REOPENED)
        if node != mark:
            self.blind.port_reopened(node, time)
        elif node in self._shards or not self._shards:
            source = Source(0, node, self._shards.get(node, ""), time)
            self.blind.port_closed(source, time, in_use=self.is_in_use(source))

    def is_in_use(self, source: Source) -> bool:
        """Return whether the application relies on a node.

        Clients also reconnect to unused nodes in the background, which affects no caller.
        """
        return self.streaks.last_written(source.shard) in (None, source.node)

    def process_all_after(self, time: int) -> None:
        """Skip no command for `RETRY_WINDOW_NS` after a failure."""
        if time > self.exact_until:
            for node in self.skip_until:
                self.skip_until[node].clear()
                self.counted_until[node].clear()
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

        streaks = self.streaks.summary(clock)
        queues, items = self.ledger.summary(self.until)
        gaps = self.subscriptions.summary(clock)
        omitted = {
            "streaks": self.streaks.omitted,
            **self.ledger.omitted,
            "subscriptions": self.subscriptions.omitted,
        }
        return ClientActivity(
            until=clock(self.until) if self.until else 0,
            last_success=clock(self.last_success) if self.last_success else 0,
            whole=whole,
            omitted={kind: count for kind, count in omitted.items() if count},
            discovers=self.discovers,
            half_open=self.half_open,
            writes=by_node(self.writes),
            unavailable=by_node(self.unavailable),
            outages=self.outages.summary(clock),
            streaks=streaks,
            queues=queues,
            items=items,
            gaps=gaps,
            commands=[
                CommandActivity(command=label, first=clock(first), last=clock(last), pause=pause)
                for label, (first, last, pause) in self._commands.items()
            ],
        )

    def blind_spots(self, summary: ClientActivity, clock: Clock) -> Iterator[BlindSpot]:
        """Yield what the summary lacks."""
        yield from self.blind.blind_spots(self.outages, clock)
        for each in self.logins.merged():
            since, until = clock(each.since), clock(each.until)
            yield BlindSpot(
                observation=ACCESS, what=REFUSED_LOGIN, where=LOGIN, since=since, until=until
            )
        for kind, count in summary.omitted.items():
            what = (
                f"{count:,} of the application's {kind} exceeded a size limit and were not checked"
            )
            yield BlindSpot(observation=CLIENT_ACTIVITY, what=what, where=kind)
