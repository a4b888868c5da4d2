"""Bounded collections of times and intervals, whose resolution decreases as they fill up."""

from collections.abc import Callable

from harness.account.intervals import merged
from harness.plugins.applications.history.client_activity import Span

# Converts a time of the recorder's clock to history time.
Clock = Callable[[int], int]


class Spans:
    """A set of intervals, of which those at most `gap` ns apart are joined.

    The gap doubles whenever there are more than `limit` intervals.
    """

    def __init__(self, gap: int, limit: int) -> None:
        self._gap, self._limit = gap, limit
        self._spans: list[Span] = []

    def add(self, since: int, until: int) -> None:
        spans = self._spans
        if spans and spans[-1][0] <= since <= spans[-1][1] + self._gap:
            spans[-1] = spans[-1][0], max(spans[-1][1], until)
            return
        spans.append((since, until))
        if len(spans) > 2 * self._limit:
            self.sorted()

    def sorted(self) -> list[Span]:
        """Return at most `limit` disjoint intervals that cover all added intervals, in order."""
        self._spans = merged(self._spans, self._gap)
        while len(self._spans) > self._limit:
            self._gap *= 2
            self._spans = merged(self._spans, self._gap)
        return self._spans


class TimeSample:
    """An evenly thinned sample of increasing times, which includes the first and the last."""

    def __init__(self, step: int, limit: int) -> None:
        self._step, self._limit = step, limit
        self.times: list[int] = []

    def add(self, time: int) -> None:
        times = self.times
        if len(times) > 1 and times[-1] - times[-2] < self._step:
            times[-1] = time
            return
        times.append(time)
        if len(times) > self._limit:
            self._step *= 2
            self.times = [*times[:-1:2], time]
