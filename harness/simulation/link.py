"""A directed link between two simulated hosts: latency, bandwidth, loss, faults and counters."""

from __future__ import annotations

import random

import msgspec

from harness.native import _core
from harness.native._core import NANOS, TraceText


class Delays(msgspec.Struct, frozen=True, kw_only=True):
    """A segment's latency is drawn from `low_ns` to `high_ns`; with a probability of
    `slow_per_1024` / 1024 it is multiplied by 2 to 17. `bytes_per_s`: the bandwidth of each link.
    """

    low_ns: int = 50_000
    high_ns: int = 250_000
    slow_per_1024: int = 10
    bytes_per_s: int = 125_000_000

    def __post_init__(self) -> None:
        fits = 0 <= self.low_ns <= self.high_ns and 0 <= self.slow_per_1024 <= 1024
        if not fits or self.bytes_per_s <= 0:
            raise ValueError(f"invalid delays: {self}")


MSS = 1460  # bytes of a segment of TCP
PIECE_S = 0.05


class Link(_core.Link):
    """The link from `source` to `sink`, each the name of a process, client host or the operator.
    It draws from a random stream of its own, integers only."""

    def __init__(
        self, source: str, sink: str, delays: Delays, rng: random.Random, trace: TraceText
    ) -> None:
        super().__init__(source, sink, delays, rng, trace)
        self.rng = rng
        self._usual = _piece(delays.bytes_per_s)
        self.piece = self._usual  # bytes of a segment, at most

    @property
    def perfect(self) -> bool:
        """Whether it can't be cut: a process' link to itself, and the operator's links."""
        return self.source == "operator" or self.sink == "operator" or self.source == self.sink

    def shape(self, delay_s: float, jitter_s: float, bytes_per_s: float) -> None:
        """Set additional delay and jitter, and the bandwidth; 0 restores each default."""
        self.reshape(round(delay_s * NANOS), round(jitter_s * NANOS), round(bytes_per_s))
        self.piece = _piece(bytes_per_s) if bytes_per_s else self._usual

    def stats(self) -> dict[str, int]:
        """Return the counters: bytes, except that `lost` counts lost transmissions."""
        names = ("passed", "held_total", "held_now", "delayed", "dropped", "lost")
        return {name: getattr(self, name) for name in names}


def _piece(bytes_per_s: float) -> int:
    """Return the longest segment. A slow link shows that there is life on it while it carries
    much."""
    return max(MSS, round(bytes_per_s * PIECE_S))
