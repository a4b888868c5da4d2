"""Tracks the consumers and producers of lists, sorted sets and streams that serve as queues.

A key becomes a queue when a client tries to consume from it. The commands that scripts executed
count like commands that were sent directly.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from harness.history.client_activity import QueueActivity
from harness.redis.application.recording.activity.spans import Clock
from harness.redis.command_table import BLOCKING_POPS, COMMANDS, timeout_position
from harness.redis.resp import Command

MAX_QUEUES: Final = 500  # those with the most attempts are kept
MAX_ADDED_TIMES: Final = 256
MAX_NAME_BYTES: Final = 200
# A consumer's next attempt counts as due for at least this long after its last attempt.
MIN_DUE_NS: Final = 250_000_000


def _keys_of(words: Command) -> list[bytes]:
    return [words[at] for at in COMMANDS.find(words).key_positions(words)]


def _timeout_ns(name: bytes, words: Command) -> int:
    """Return the timeout of a blocking command, or 0 if it has none or does not block."""
    if (at := timeout_position(words)) is None:
        return 0
    try:
        seconds = float(words[at]) / (1 if name.decode() in BLOCKING_POPS else 1000)
        return max(0, min(int(seconds * 1e9), 1 << 62))
    except (ValueError, OverflowError):
        return 0


_MOVES: Final = (b"BLMOVE", b"BRPOPLPUSH", b"LMOVE", b"RPOPLPUSH")
CONSUMERS: Final = frozenset(
    b"LMPOP LPOP RPOP XREAD XREADGROUP ZMPOP ZPOPMAX ZPOPMIN".split()
).union(_MOVES, map(str.encode, BLOCKING_POPS))
# A scheduler polls a sorted set by score and removes the due members with ZREM, as arq does.
_POLLS: Final = frozenset({b"ZRANGE", b"ZRANGEBYSCORE"})
# For each producing command, the index of its queue.
_PRODUCERS: Final = {
    **dict.fromkeys((b"LPUSH", b"LPUSHX", b"RPUSH", b"RPUSHX", b"XADD", b"ZADD"), 1),
    **dict.fromkeys(_MOVES, 2),
}
_DELETIONS: Final = frozenset({b"DEL", b"FLUSHALL", b"FLUSHDB", b"RENAME", b"UNLINK", b"XGROUP"})
QUEUE_COMMANDS: Final = frozenset({*CONSUMERS, *_POLLS, *_PRODUCERS, *_DELETIONS, b"ZREM"})


def name_text(name: bytes) -> str:
    """Return the name of a key or channel as printable text of bounded length."""
    text = name[:MAX_NAME_BYTES].decode(errors="backslashreplace")
    return text if text.isprintable() else text.encode("unicode_escape").decode()


class CallProgress:
    """The connection on which a command was sent, and the command's progress.

    The tracker of a connection updates one instance for all its commands.

    Attributes:
        returned: When the reply arrived or, without a reply, when the connection ended.
        number: The position of the reply on its connection.
    """

    __slots__ = ("called", "connection", "database", "number", "returned")

    def __init__(self, connection: int) -> None:
        self.connection = connection
        self.database = self.called = self.returned = self.number = 0


class _Queue:
    """A queue that is being recorded; see `QueueActivity`."""

    def __init__(self) -> None:
        self.command = b""
        self.attempts = self.last = self.pause = self.added = 0
        self.comeback = self.timeout = self.last_added = 0
        self.connection = self.number = 0  # of the last attempt
        self.interrupted: int | None = None
        self.failing_since: int | None = None  # the first interruption since the last success
        self.hung_until: int | None = None
        self.deleted: int | None = None
        self.concurrent = False
        self.added_times: list[int] = []  # the first few since the last attempt
        self.guessed = False  # `added` includes scripts whose commands were not observed
        self.left: bool | None = None

    @property
    def may_stall(self) -> bool:
        """Whether a stall could be proven, unlike for a queue that served a single reply."""
        return self.attempts > 1 or self.hung_until is not None

    def attempt(self, name: bytes, attempt: CallProgress, time: int) -> bool:
        """Record an attempt that lasted until `time`; return False if a later attempt is known."""
        self.attempts += 1
        if time < self.last:
            return False
        if self.interrupted is not None:
            self.failing_since = self.failing_since or self.interrupted
            self.comeback = max(self.comeback, attempt.called - self.interrupted)
        elif self.last and attempt.called - self.last > self.pause:
            self.pause = attempt.called - self.last
        self.command, self.last = name, time
        self.connection, self.number = attempt.connection, attempt.number
        self.interrupted = self.hung_until = self.deleted = None
        if self.added:
            # An unanswered attempt is only reported when its connection ends, after later work.
            seen = bisect_left(self.added_times, time)
            self.concurrent = self.concurrent or (seen > 0 and self.attempts > 1)
            self.added = 0 if time == attempt.returned else self.added - seen
            self.added_times = self.added_times[seen:] if self.added else []
        return True

    def add(self, time: int) -> None:
        if self.deleted is None:
            self.added += 1
            self.last_added = time
            if self.added <= MAX_ADDED_TIMES:
                self.added_times.append(time)


class QueueTracker:
    """Collects the activity on queues.

    Attributes:
        omitted: The number of queues that exceeded the size limit.
    """

    def __init__(self) -> None:
        self.omitted = 0
        # By (database, key), then by consumer group.
        self._queues: dict[tuple[int, bytes], dict[bytes | None, _Queue]] = {}
        self._count = 0
        # The work added to other keys. A first attempt that hangs is reported only much later.
        self._unconsumed: dict[tuple[int, bytes], _Queue] = {}
        self._consuming: set[int] = set()  # the open connections that have consumed

    def executed(self, name: bytes, words: Command, attempt: CallProgress, *, empty: bool) -> None:
        """Record a successful command of `QUEUE_COMMANDS`. `empty`: its reply was null."""
        if name in CONSUMERS or name in _POLLS:
            for queue in self._consumed(name, words, attempt):
                queue.attempt(name, attempt, attempt.returned)
                queue.failing_since = None
        index = _PRODUCERS.get(name)
        if index is not None:
            if index < len(words) and not empty:
                self._add((attempt.database, words[index]), attempt.returned)
        elif name == b"ZREM":
            if len(words) > 1:
                self._queue(attempt.database, words[1], None)
        elif name in _DELETIONS and self._queues:
            for queue in self._deleted(name, words, attempt.database):
                queue.deleted = queue.deleted or attempt.returned

    def _add(self, key: tuple[int, bytes], time: int) -> None:
        if groups := self._queues.get(key):
            for queue in groups.values():
                queue.add(time)
        elif key in self._unconsumed:
            self._unconsumed[key].add(time)
        elif len(self._unconsumed) < MAX_QUEUES:
            self._unconsumed.setdefault(key, _Queue()).add(time)

    def unobserved_script(self, words: Command, attempt: CallProgress) -> None:
        """Record a script whose commands are unknown, and which may have added to its keys."""
        for key in _keys_of(words) if self._queues else ():
            for queue in self._queues.get((attempt.database, key), {}).values():
                queue.add(attempt.returned)
                queue.guessed = True

    def failed(self, name: bytes, words: Command, attempt: CallProgress) -> None:
        """Record a command that the server refused."""
        for queue in self._consumed(name, words, attempt):
            if queue.attempt(name, attempt, attempt.returned):
                queue.interrupted = attempt.returned

    def unanswered(
        self, name: bytes, words: Command, attempt: CallProgress, *, broken: bool
    ) -> None:
        """Record a command without a reply. `broken`: the client did not cancel it by choice."""
        for queue in self._consumed(name, words, attempt):
            if queue.attempt(name, attempt, attempt.called):
                queue.hung_until, queue.timeout = attempt.returned, _timeout_ns(name, words)
                queue.interrupted = attempt.returned if broken else None

    def connection_broke(self, connection: int, time: int) -> None:
        """Record that the server closed a connection, or that the connection became half-open."""
        for queue in self._last_consumed_on(connection):
            if queue.interrupted is None and time - queue.last <= max(2 * queue.pause, MIN_DUE_NS):
                queue.interrupted = time

    def closed(self, connection: int, time: int, delivered: int) -> None:
        """Record the end of a connection on which the client received `delivered` replies."""
        for queue in self._last_consumed_on(connection):
            if queue.number > delivered:
                queue.hung_until = time
        self._consuming.discard(connection)

    def read_back(self, database: int, key: bytes, *, exists: bool) -> None:
        """Record whether the final read found a key. An empty list or sorted set does not exist."""
        for queue in self._queues.get((database, key), {}).values():
            queue.left = exists

    def _last_consumed_on(self, connection: int) -> Iterator[_Queue]:
        for groups in self._queues.values() if connection in self._consuming else ():
            yield from (queue for queue in groups.values() if queue.connection == connection)

    def _consumed(self, name: bytes, words: Command, attempt: CallProgress) -> list[_Queue]:
        database = attempt.database
        if name in CONSUMERS:
            keys = words[1:2] if name in _MOVES else _keys_of(words)
            group = words[2] if name == b"XREADGROUP" and len(words) > 2 else None
            queues = [self._queue(database, key, group) for key in keys]
        elif name in _POLLS and len(words) > 1 and (database, words[1]) in self._queues:
            by_score = name != b"ZRANGE" or b"BYSCORE" in map(bytes.upper, words[4:])
            queues = list(self._queues[database, words[1]].values()) if by_score else []
        else:
            return []
        self._consuming.add(attempt.connection)
        return queues

    def _queue(self, database: int, key: bytes, group: bytes | None) -> _Queue:
        groups = self._queues.get((database, key))
        if groups is not None and group in groups:
            return groups[group]
        if self._count >= 2 * MAX_QUEUES:
            self._keep_busiest()
        self._count += 1
        queue = self._unconsumed.pop((database, key), None) or _Queue()
        return self._queues.setdefault((database, key), {}).setdefault(group, queue)

    def _keep_busiest(self) -> None:
        queues = [(key, *each) for key, groups in self._queues.items() for each in groups.items()]
        queues.sort(key=lambda each: -each[2].attempts)
        self.omitted += sum(queue.may_stall for _, _, queue in queues[MAX_QUEUES:])
        self._queues, self._count = {}, len(queues[:MAX_QUEUES])
        for key, group, queue in queues[:MAX_QUEUES]:
            self._queues.setdefault(key, {})[group] = queue

    def _deleted(self, name: bytes, words: Command, database: int) -> Iterator[_Queue]:
        if name.startswith(b"FLUSH"):
            for (number, _), groups in self._queues.items():
                if name == b"FLUSHALL" or number == database:
                    yield from groups.values()
        elif name != b"XGROUP":
            for key in words[1:]:
                yield from self._queues.get((database, key), {}).values()
        elif len(words) == 4 and words[1].upper() == b"DESTROY":
            groups = self._queues.get((database, words[2]), {})
            yield from (queue for group, queue in groups.items() if group == words[3])

    def summary(self, clock: Clock) -> list[QueueActivity]:
        """Return the queues that a client tried to consume from."""

        def optional(time: int | None) -> int | None:
            return None if time is None else clock(time)

        self._keep_busiest()
        return [
            QueueActivity(
                key=name_text(key),
                group=None if group is None else name_text(group),
                command=queue.command.decode(),
                attempts=queue.attempts,
                last=clock(queue.last),
                pause=queue.pause,
                comeback=queue.comeback,
                retried=max(0, queue.last - (queue.failing_since or queue.last)),
                timeout=queue.timeout if queue.hung_until else 0,
                last_added=clock(queue.last_added) if queue.added else None,
                interrupted=optional(queue.interrupted),
                hung_until=optional(queue.hung_until),
                concurrent=queue.concurrent,
                # Only the final read can confirm that an unobserved script added work.
                added=queue.added if queue.left or not queue.guessed else 0,
                first_added=optional(next(iter(queue.added_times), None)),
                deleted=optional(queue.deleted),
                left=queue.left if queue.deleted is None else None,
            )
            for (_, key), groups in self._queues.items()
            for group, queue in groups.items()
            if queue.attempts
        ]
