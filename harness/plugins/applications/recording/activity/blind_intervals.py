"""Finds the intervals in which an application's attempts left no trace in the recording."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from harness.account.intervals import merged
from harness.history.event_types.observations import HALF_OPEN, BlindSpot
from harness.plugins.applications.history.client_activity import (
    HANGING_ELSEWHERE,
    unobserved_attempts,
)
from harness.plugins.applications.recording.activity.errors import Source
from harness.plugins.applications.recording.activity.outages import OutageTracker
from harness.plugins.applications.recording.activity.spans import Clock, Spans

NEVER: Final = 1 << 62
HANG_GAP_NS: Final = 2_000_000_000  # a client may pause between two attempts
MAX_HANGS: Final = 50  # for each process


class BlindIntervals:
    """Collects the times at which ports closed unobserved, or connections became half-open.

    An interval ends when the port reopens, or when a write to the shard succeeds. The application
    has then found another route, and failures on the old route would no longer count.
    """

    def __init__(self) -> None:
        self._starts: dict[tuple[str, str], list[int]] = {}  # by shard and `BlindSpot.where`
        self._closed_ports: Counter[str] = Counter()  # a node's former ports stay closed
        self._reopened: dict[str, list[int]] = {}
        self._hangs: dict[str, Spans] = {}

    def port_closed(self, source: Source, time: int, *, in_use: bool) -> None:
        self._closed_ports[source.node] += 1
        if in_use:
            self._starts.setdefault((source.shard, source.node), []).append(time)

    def port_reopened(self, node: str, time: int) -> None:
        self._closed_ports[node] -= 1
        if not self._closed_ports[node]:
            self._reopened.setdefault(node, []).append(time)

    def half_opened(self, source: Source, time: int) -> None:
        self._starts.setdefault((source.shard, source.node + HALF_OPEN), []).append(time)

    def hung_elsewhere(self, process: str, since: int, until: int) -> None:
        """Record an attempt that either blocked a caller's discovery or ran in the background."""
        self._hangs.setdefault(process, Spans(HANG_GAP_NS, MAX_HANGS)).add(since, until)

    def blind_spots(self, outages: OutageTracker, clock: Clock) -> Iterator[BlindSpot]:
        for process, hangs in self._hangs.items():
            for since, until in hangs.sorted():
                yield unobserved_attempts(process + HANGING_ELSEWHERE, clock(since), clock(until))
        for (shard, where), starts in self._starts.items():
            spans = []
            for since, written in zip(starts, outages.next_writes(shard, starts), strict=True):
                reopened = (time for time in self._reopened.get(where, ()) if time >= since)
                spans.append((since, min(written or NEVER, next(reopened, NEVER))))
            for since, until in merged(spans):
                if since < until:
                    end = None if until == NEVER else clock(until)
                    yield unobserved_attempts(where, clock(since), end)
