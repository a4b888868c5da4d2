"""The counters of a server, for INFO."""

from collections import defaultdict, deque
from itertools import accumulate

from harness.redis.resp import Error

RATE_SAMPLES = 16  # samples over which the command rate is averaged
ERROR_CODES_MAX = 128  # limit on the distinct error codes that are counted


class CommandStatistics:
    """The statistics of one command.

    Attributes:
        by_bits: A latency histogram, indexed by the bit length of the duration in ns.
        rejected: Calls that were not executed.
        failed: Calls that executed and returned an error.
    """

    __slots__ = ("by_bits", "failed", "ns", "rejected")

    def __init__(self) -> None:
        self.by_bits = [0] * 64
        self.ns = self.rejected = self.failed = 0

    def add(self, count: int, ns: int) -> None:
        """Record `count` calls that took `ns` nanoseconds in total."""
        self.ns += ns
        self.by_bits[(ns // count).bit_length()] += count

    def cumulative_histogram(self) -> list[tuple[int, int]]:
        """Return the cumulative histogram as (upper bound in ns, count), without empty buckets."""
        sums = enumerate(accumulate(self.by_bits))
        return [(1 << bits, count) for bits, count in sums if self.by_bits[bits]]


class Statistics:
    """The counters of a server.

    Attributes:
        hits, misses: Keyspace hits and misses.
        errors: The number of error replies by error code.
        last_error: The last error reply.
        by_name: The statistics of each command.
        changes: The number of replicated write commands, for `rdb_changes_since_last_save`.
    """

    def __init__(self) -> None:
        self.by_name: defaultdict[str, CommandStatistics] = defaultdict(CommandStatistics)
        self.last_error: Error | None = None
        self.changes = 0
        self._samples: deque[tuple[float, int]] = deque(maxlen=RATE_SAMPLES)
        self.reset()

    def reset(self) -> None:
        self.connections = self.commands = self.hits = self.misses = self.expired = 0
        self.input_bytes = self.output_bytes = 0
        self.errors: dict[str, int] = {}
        self.by_name.clear()
        self._samples.clear()

    def error(self, error: Error) -> None:
        self.last_error, code = error, error.code
        if code in self.errors or len(self.errors) < ERROR_CODES_MAX:
            self.errors[code] = self.errors.get(code, 0) + 1

    def count_expired(self) -> None:
        self.expired += 1

    def sample_command_count(self, now: float) -> None:
        """Sample the command count for `commands_per_second`. `now` is in seconds."""
        self._samples.append((now, self.commands))

    @property
    def commands_per_second(self) -> int:
        if len(self._samples) < 2:
            return 0
        (began, before), (now, after) = self._samples[0], self._samples[-1]
        return round((after - before) / max(now - began, 1e-9))
