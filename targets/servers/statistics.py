"""The counters of a server, for INFO."""

from __future__ import annotations

from collections import defaultdict, deque
from itertools import accumulate

from harness.redis.resp import Error

SAMPLES = 16  # of `tick`, over which rates are averaged
ERRORS_MAX = 128  # distinct codes


class Calls:
    """The calls of one command. `by_bits`: how many took a number of nanoseconds with so many bits.
    `rejected`: were not executed. `failed`: were, with an error."""

    __slots__ = ("by_bits", "failed", "ns", "rejected")

    def __init__(self) -> None:
        self.by_bits = [0] * 64
        self.ns = self.rejected = self.failed = 0

    def add(self, count: int, ns: int) -> None:
        """Count calls that took some time together."""
        self.ns += ns
        self.by_bits[(ns // count).bit_length()] += count

    def below(self) -> list[tuple[int, int]]:
        """Return (nanoseconds, how many took fewer) wherever that number grows."""
        sums = enumerate(accumulate(self.by_bits))
        return [(1 << bits, count) for bits, count in sums if self.by_bits[bits]]


class Statistics:
    """`hits` and `misses`: keys that reads found, or did not. `errors`: replies by error code.
    `last_error`: the last of them. `by_name`: of commands. `changes`: effects of writes."""

    def __init__(self) -> None:
        self.by_name: defaultdict[str, Calls] = defaultdict(Calls)
        self.last_error: Error | None = None
        self.changes = 0
        self._samples: deque[tuple[float, int]] = deque(maxlen=SAMPLES)
        self.reset()

    def reset(self) -> None:
        self.connections = self.commands = self.hits = self.misses = self.expired = 0
        self.input_bytes = self.output_bytes = 0
        self.errors: dict[str, int] = {}
        self.by_name.clear()
        self._samples.clear()

    def error(self, error: Error) -> None:
        self.last_error, word = error, error.code
        if word in self.errors or len(self.errors) < ERRORS_MAX:
            self.errors[word] = self.errors.get(word, 0) + 1

    def count_expired(self) -> None:
        self.expired += 1

    def tick(self, now: float) -> None:
        """Take a sample at a time of the loop's clock, in seconds."""
        self._samples.append((now, self.commands))

    @property
    def commands_per_second(self) -> int:
        if len(self._samples) < 2:
            return 0
        (began, before), (now, after) = self._samples[0], self._samples[-1]
        return round((after - before) / max(now - began, 1e-9))
