"""A primary's most frequent commands: GETs of strings."""

from __future__ import annotations

from collections import deque

from harness.host import Host
from harness.redis.resp import Command, encode
from targets.engine.protocol import Engine, PlainStrings
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.tracker import Tracker
from targets.servers.session import WRITE_BYTES
from targets.servers.statistics import Statistics

AT_ONCE = 64  # GETs between two looks at the clock


class FastReads:
    """Answers GETs that need nothing but the engine and the tracker."""

    def __init__(
        self, host: Host, engine: Engine, tracker: Tracker, statistics: Statistics
    ) -> None:
        self._spent_ns = host.spent_ns
        self._strings = engine.strings() if isinstance(engine, PlainStrings) else None
        self._tracker = tracker
        self._statistics = statistics

    def answer(self, session: Connection, todo: deque[Command]) -> int:
        """Answer the GETs at the head of `todo` that read committed strings without a time to live,
        or absent keys. Return their number."""
        if self._strings is None or session.parked:
            return 0
        values, expiring = self._strings
        out, dirty = session.out, self._tracker.dirty
        done = misses = size = 0
        began = self._spent_ns()
        while todo and done < AT_ONCE and size < WRITE_BYTES:
            command = todo[0]
            if command[0] != b"GET" or len(command) != 2 or command[1] in dirty:
                break
            value = values.get(command[1])
            if value is None:
                out.append(encode(None, session.protocol))
                misses += 1
            elif type(value) is bytes and command[1] not in expiring:
                out.append(b"$%d\r\n%s\r\n" % (len(value), value))
                size += len(value)
            else:
                break
            todo.popleft()
            done += 1
        if done:
            session.last_command = "GET"
            self._statistics.by_name["GET"].add(done, self._spent_ns() - began)
        session.out_bytes += size
        self._statistics.misses += misses
        self._statistics.hits += done - misses
        return done
