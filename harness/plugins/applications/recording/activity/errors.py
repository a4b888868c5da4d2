"""Classifies error replies, and finds streaks of failures that a client could end by itself."""

from typing import Final, NamedTuple

from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    MIN_GRACE_NS,
    NO_REPLY,
    ErrorStreak,
)
from harness.plugins.applications.recording.activity.spans import Clock, TimeSample
from harness.plugins.applications.recording.command_classes import SCRIPT_CALLS
from harness.redis.resp import Command

# Errors by which a server reports that it cannot serve anyone at the moment.
UNAVAILABLE_CODES: Final = frozenset(
    {
        "BUSY",
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "MISCONF",
        "NOREPLICAS",
        "OOM",
        "TRYAGAIN",
        "UNBLOCKED",
    }
)
REDIRECTIONS: Final = frozenset({"ASK", "MOVED", "REDIRECT"})
NO_FUNCTION: Final = "Function not found"
# Errors that persist until the client reconnects, follows a redirection, logs in again, or
# recreates a script, function or consumer group.
CLIENT_CODES: Final = REDIRECTIONS | {"NOAUTH", "NOGROUP", "NOSCRIPT", "READONLY", NO_FUNCTION}
# Errors that depend on the connection, so that other connections may succeed meanwhile.
_CONNECTION_CODES: Final = frozenset({"NOAUTH", "READONLY"})
MIN_FAILURES: Final = 3  # shorter streaks of errors are not stored
MAX_STREAKS: Final = 200
MAX_OPEN_STREAKS: Final = 2_000
MAX_REMEMBERED: Final = 256  # connections, and redirected keys, of one streak
SAMPLE_STEP_NS: Final = 100_000_000
MAX_SAMPLED_TIMES: Final = 200


def error_code(reply: bytes) -> str | None:
    """Return the code of an error reply if it is an `UNAVAILABLE_CODES` or a `CLIENT_CODES`.

    Other errors, such as WRONGTYPE, are results of a command that the server executed.
    """
    text = reply[1:] if reply[:1] == b"-" else reply.partition(b"\r\n")[2]
    code = text[:16].replace(b"\r", b" ").partition(b" ")[0].decode("latin-1")
    if code in UNAVAILABLE_CODES or code in CLIENT_CODES:
        return code
    if text.startswith(b"ERR Function not found"):
        return NO_FUNCTION
    # Before Redis 7, a script's error wraps the error of its command.
    return "READONLY" if code == "ERR" and b" -READONLY " in text else None


def routing_key(words: Command) -> Command:
    """Return the argument that decides where a command is redirected, as a tuple of length <= 1."""
    return words[3:4] if words[0].upper() in SCRIPT_CALLS else words[1:2]


class Source(NamedTuple):
    """A connection or connection attempt. `opened` is on the recorder's clock."""

    number: int
    node: str
    shard: str
    opened: int


class _Success(NamedTuple):
    node: str
    time: int


class _Streak:
    """A streak that is being recorded; see `ErrorStreak`."""

    def __init__(self, code: str, source: Source, command: str, worked: _Success | None) -> None:
        self.code, self.source, self.command, self.worked = code, source, command, worked
        self.sample = TimeSample(SAMPLE_STEP_NS, MAX_SAMPLED_TIMES)
        self.count = self.repeats = self.longest_wait = 0
        self.last_opened = source.opened
        self.of_connection = False
        self.ended: int | None = None
        self.keys: dict[Command, None] = {}  # the most recently redirected keys
        self._connections: set[int] = set()

    def add(self, source: Source, time: int) -> None:
        if self.count:
            is_new = source.opened >= self.sample.times[0]
            self.repeats += is_new or source.number in self._connections
        if len(self._connections) < MAX_REMEMBERED:
            self._connections.add(source.number)
        self.count += 1
        self.last_opened = max(self.last_opened, source.opened)
        if self.code == CONNECTING:
            # The attempt may be older than the streak, if callers succeeded without it meanwhile.
            began = max(source.opened, self.sample.times[0] if self.sample.times else time)
            self.longest_wait = max(self.longest_wait, time - began)
        self.sample.add(time)

    def summary(self, clock: Clock) -> ErrorStreak:
        return ErrorStreak(
            code=self.code,
            node=self.source.node,
            command=self.command,
            times=[clock(time) for time in self.sample.times],
            count=self.count,
            repeats=self.repeats,
            success_node=None if self.worked is None else self.worked.node,
            success_time=0 if self.worked is None else clock(self.worked.time),
            opened=clock(self.source.opened) if self.of_connection else None,
            ended=None if self.ended is None else clock(self.ended),
            last_opened=clock(self.last_opened),
            longest_wait=self.longest_wait,
        )


class StreakTracker:
    """Collects streaks of failures. The first success of a command after a failure must be passed.

    Attributes:
        omitted: The number of streaks that exceeded the size limits and might prove a failure.
    """

    def __init__(self) -> None:
        self.omitted = 0
        # By command, then by (code, node). Refused connections have the command "".
        self._open: dict[str, dict[tuple[str, str], _Streak]] = {}
        self._by_connection: dict[int, _Streak] = {}
        self._finished: list[_Streak] = []
        # The last success, by (shard, command). "" stands for any write.
        self._successes: dict[tuple[str, str], _Success] = {}

    def last_written(self, shard: str) -> str | None:
        """Return the node of a shard that most recently accepted a write."""
        success = self._successes.get((shard, ""))
        return None if success is None else success.node

    def failed(self, source: Source, code: str, command: str, words: Command, time: int) -> None:
        """Record an error in `CLIENT_CODES`, or a refused connection, whose `command` is empty."""
        if command not in self._open and len(self._open) >= MAX_OPEN_STREAKS:
            self.omitted += 1
            return
        streaks = self._open.setdefault(command, {})
        if (streak := streaks.get((code, source.node))) is None:
            worked = self._successes.get((source.shard, command))
            streak = streaks[code, source.node] = _Streak(code, source, command, worked)
        streak.add(source, time)
        if code in REDIRECTIONS:
            streak.keys[routing_key(words)] = None
            if len(streak.keys) > MAX_REMEMBERED:
                del streak.keys[next(iter(streak.keys))]
        elif code in _CONNECTION_CODES:
            if (own := self._by_connection.get(source.number)) is None:
                own = _Streak(code, source, command, streak.worked)
                own.of_connection, self._by_connection[source.number] = True, own
            own.add(source, time)

    def succeeded(
        self, source: Source, command: str, words: Command, time: int, *, write: bool
    ) -> None:
        """Record a success, which ends the streaks of that command."""
        if len(self._successes) < MAX_OPEN_STREAKS or (source.shard, command) in self._successes:
            self._successes[source.shard, command] = _Success(source.node, time)
        if write:
            self._successes[source.shard, ""] = _Success(source.node, time)
        own = self._by_connection.get(source.number)
        if own is not None and (write or own.code != "READONLY"):
            self._finish(self._by_connection.pop(source.number), time)
        for name in (command, "") if self._open else ():
            for key, streak in list(self._open.get(name, {}).items()):
                # Other shards and slots keep working while a client is stuck on one of them.
                if streak.code in REDIRECTIONS:
                    is_cured = routing_key(words) in streak.keys
                else:
                    is_cured = streak.source.shard == source.shard
                if is_cured:
                    self._finish(self._open[name].pop(key), time)
                    if not self._open[name]:
                        del self._open[name]

    def hung(self, source: Source, command: str, since: int, until: int) -> None:
        """Record a command that waited in vain for its reply until its connection ended."""
        latest = self._successes.get((source.shard, command))
        streak = _Streak(NO_REPLY, source, command, None)
        streak.sample.times, streak.count = [since, until], 1
        self._finish(streak, latest.time if latest and latest.time > since else None)

    def closed(self, source: Source) -> None:
        if (own := self._by_connection.pop(source.number, None)) is not None:
            self._finish(own, None)

    def _finish(self, streak: _Streak, ended: int | None) -> None:
        streak.ended = ended
        if streak.count >= MIN_FAILURES or streak.code == NO_REPLY:
            self._finished.append(streak)
            if len(self._finished) > 2 * MAX_STREAKS:
                self._keep_longest()

    def _keep_longest(self) -> None:
        self._finished.sort(key=lambda each: each.sample.times[0] - each.sample.times[-1])
        dropped = (each.sample.times for each in self._finished[MAX_STREAKS:])
        self.omitted += sum(times[-1] - times[0] >= MIN_GRACE_NS for times in dropped)
        del self._finished[MAX_STREAKS:]

    def refused(self, source: Source, code: str, time: int, *, has_alternative: bool) -> None:
        """Record a connection attempt that was `REFUSED`, or is still `CONNECTING` at `time`.

        If the application is connected to another node of the shard (`has_alternative`), it may be
        idle and merely reconnecting in the background, so the attempt is not counted as a repeat.
        """
        self.failed(source, code, "", (), time)
        if has_alternative and "" in self._open:
            self._open[""][code, source.node].repeats = 0

    def summary(self, clock: Clock) -> list[ErrorStreak]:
        """Return the streaks, longest first. Call this once, after all connections have ended."""
        for streaks in self._open.values():
            for streak in streaks.values():
                self._finish(streak, None)
        self._keep_longest()
        return [streak.summary(clock) for streak in self._finished]
