"""A directed link between two simulated hosts: latency, bandwidth, loss, faults and counters."""

import random
from collections import deque
from typing import Any

import msgspec

from harness.native import _core
from harness.native._core import NANOS, SEGMENT_BYTES, TraceText

OPERATOR = "operator"  # the source of the harness's admin connections


class Delays(msgspec.Struct, frozen=True, kw_only=True):
    """The latency and bandwidth of the simulated network's links.

    Attributes:
        low_ns: The minimum latency of a segment.
        high_ns: The maximum latency of a normal segment. Latency is uniform in this range.
        slow_per_1024: How many segments in 1024 have their latency multiplied by 2 to 17.
        bytes_per_s: The bandwidth of each link.
        spread_ns: The limit of a constant delay that each link chooses and adds to its latency.
    """

    low_ns: int = 50_000
    high_ns: int = 250_000
    slow_per_1024: int = 10
    bytes_per_s: int = 125_000_000
    spread_ns: int = 0

    def __post_init__(self) -> None:
        valid = 0 <= self.low_ns <= self.high_ns and 0 <= self.slow_per_1024 <= 1024
        if not valid or self.bytes_per_s <= 0 or self.spread_ns < 0:
            raise ValueError(f"invalid delays: {self}")

    def farther(self, distance_ns: int) -> Delays:
        """Add a constant delay. A slow segment would multiply that too, so the result has none."""
        low_ns, high_ns = self.low_ns + distance_ns, self.high_ns + distance_ns
        return msgspec.structs.replace(self, low_ns=low_ns, high_ns=high_ns, slow_per_1024=0)


# limits the time that the transmission of one segment takes
MAX_SEGMENT_S = 0.05


class Link(_core.Link):
    """The simulated network link from `source` to `sink`.

    Each end is the name of a process, a client host, or `operator` for the harness's admin
    connections. A named port may have links of its own, whose ends are named as in `n1/bus`. Each
    link has its own random number generator, from which it samples only integers.

    Attributes:
        sender, receiver: The names of the ends, without that of a port.
    """

    def __init__(
        self, source: str, sink: str, delays: Delays, rng: random.Random, trace: TraceText
    ) -> None:
        self.sender, self.receiver = source.partition("/")[0], sink.partition("/")[0]
        if delays.spread_ns and not self.perfect:
            delays = _with_own_latency(delays, rng)
        super().__init__(source, sink, delays, rng, trace)
        self.rng = rng
        # The segments that wait for a throttled link; the first is being transmitted.
        self.backlog: deque[tuple[Any, ...]] = deque()
        self._default_segment_bytes = _max_segment_bytes(delays.bytes_per_s)
        self.max_segment_bytes = self._default_segment_bytes

    @property
    def perfect(self) -> bool:
        """Whether partitions spare the link: loopback, or the harness's admin connections."""
        return self.sender == self.receiver or OPERATOR in (self.sender, self.receiver)

    def shape(self, delay_s: float, jitter_s: float, bytes_per_s: float) -> None:
        """Set an additional delay, jitter and the bandwidth. Pass 0 to restore a default."""
        self.reshape(round(delay_s * NANOS), round(jitter_s * NANOS), round(bytes_per_s))
        self.is_throttled = bool(bytes_per_s)
        self.max_segment_bytes = (
            _max_segment_bytes(bytes_per_s) if bytes_per_s else self._default_segment_bytes
        )

    def stats(self) -> dict[str, int]:
        """Return the link's counters. `lost` counts lost transmissions; the others count bytes."""
        names = ("passed", "held_total", "held_now", "delayed", "dropped", "lost")
        return {name: getattr(self, name) for name in names}


def _with_own_latency(delays: Delays, rng: random.Random) -> Delays:
    """Return the delays of one link.

    The distribution is cubic, so a few links are much slower than a detour over two others.
    """
    extra_ns = delays.spread_ns * rng.randint(0, 1024) ** 3 // 1024**3
    return msgspec.structs.replace(
        delays, low_ns=delays.low_ns + extra_ns, high_ns=delays.high_ns + extra_ns
    )


def _max_segment_bytes(bytes_per_s: float) -> int:
    """Return the maximum segment size for a bandwidth.

    Large writes are split so that a slow link delivers data steadily, instead of appearing dead
    until the whole write has been transmitted.
    """
    return max(SEGMENT_BYTES, round(bytes_per_s * MAX_SEGMENT_S))
