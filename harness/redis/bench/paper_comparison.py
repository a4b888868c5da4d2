"""Compares the benchmark's results with section 6 of the paper "Amazon MemoryDB".

The paper appeared at SIGMOD 2024, doi 10.1145/3626246.3653380. Its absolute numbers depend on its
machines. This module therefore compares properties that every implementation of the design should
have, such as ratios.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from harness.redis.bench.measure import REMOTE_LOG_CLIENTS, Latency, Point, RemoteLogPoint, Results
from harness.redis.bench.servers import REFERENCE

PAPER_CLIENTS = 1000  # ten hosts with 100 connections each
# The reference MemoryDB must reach at least this fraction of the other server's read throughput.
MIN_READ_RATIO = 0.75
# The accepted range for the ratio of write throughputs. The paper reports "about half" and "62 %".
WRITE_RATIO_RANGE = (0.35, 0.85)
TOLERANCE_PERCENT = 25  # The accepted deviation between a measured value and its expected value.
# With an off-box snapshot, the maximum latency must stay below this multiple of the maximum outside
# the snapshot.
MAX_OFF_BOX_RATIO = 2.0
# With BGSAVE, the maximum latency must exceed these multiples of the usual latency and of the
# duration of the fork.
MIN_SPIKE_RATIO, MIN_FORK_RATIO = 2.0, 0.8


class PaperComparison(NamedTuple):
    """One property, as the paper reports it and as it was measured here.

    Attributes:
        what: The description of the property.
        paper: The paper's result.
        here: The measured result.
        holds: Whether the two results agree.
        holds_by_round: The same for each round alone. A snapshot is measured only once.
    """

    what: str
    paper: str
    here: str
    holds: bool
    holds_by_round: Sequence[bool] = ()

    @property
    def agreement(self) -> str:
        """The answer "yes" or "no", unless the rounds differ in it."""
        if {self.holds, *self.holds_by_round} == {True, False}:
            return f"in {sum(self.holds_by_round)} of {len(self.holds_by_round)} rounds"
        return "yes" if self.holds else "no"


def compare_with_paper(results: Results) -> list[PaperComparison]:
    """Return the comparisons with the paper that the measurements allow, in the paper's order."""
    return [
        *_with_rounds(partial(_compare_servers, other="redis"), results.points),
        *_with_rounds(partial(_compare_servers, other="valkey"), results.points),
        *_with_rounds(_compare_remote_log, results.away),
        *_compare_snapshots(results),
    ]


def _with_rounds[P: (Point, RemoteLogPoint)](
    compare: Callable[[Sequence[P]], Iterator[PaperComparison]], points: Sequence[P]
) -> Iterator[PaperComparison]:
    """Compare the medians of the points, and then each of their rounds."""
    rounds = zip(*(point.rounds for point in points), strict=True)
    for of_medians, *of_rounds in zip(compare(points), *map(compare, rounds), strict=True):
        yield of_medians._replace(holds_by_round=[each.holds for each in of_rounds])


def _compare_servers(points: Sequence[Point], other: str) -> Iterator[PaperComparison]:
    servers = {p.server for p in points}
    if not {REFERENCE, other} <= servers:
        return
    size = min(p.size for p in points)  # the paper uses 100 bytes
    # The ratio of writes grows with the clients, because they share the cost of each commit.
    clients = min({p.clients for p in points}, key=lambda count: abs(count - PAPER_CLIENTS))
    loaded = {(p.server, p.mix): p for p in points if (p.clients, p.size) == (clients, size)}
    for mix, what, paper, low, high in (
        ("GET", "Reads per second", "comparable, or up to 1.5 times", MIN_READ_RATIO, 9.9),
        ("SET", "Writes per second", "0.62; “about half”", *WRITE_RATIO_RANGE),
    ):
        ours, theirs = loaded[REFERENCE, mix], loaded[other, mix]
        ratio = ours.rate / theirs.rate
        ratios = [a.rate / b.rate for a, b in zip(ours.rounds, theirs.rounds, strict=True)]
        spread = f" ({min(ratios):.2f} to {max(ratios):.2f})" if ratios else ""
        caveat = "; a load generator that is as slow as the servers holds this near 1"
        yield PaperComparison(
            f"{what} with {clients:,} clients, memorydb compared with {other}",
            f"{paper} (with {PAPER_CLIENTS:,} clients)",
            f"{ours.rate:,.0f} and {theirs.rate:,.0f}: {ratio:.2f}{spread}"
            + caveat * (mix == "GET"),
            low <= ratio <= high,
        )
    # The paper's latencies are for servers that are not saturated, so use the smallest client
    # count, preferably above 1.
    client_count = min({p.clients for p in points} - {1} or {1})
    least_loaded = {
        (p.server, p.mix): p for p in points if (p.clients, p.size) == (client_count, size)
    }
    reference_latency, other_latency = (
        least_loaded[REFERENCE, "GET"].reads,
        least_loaded[other, "GET"].reads,
    )
    yield PaperComparison(
        f"Read latency with {client_count} clients, memorydb compared with {other}",
        "both: p50 under 1 ms, p99 under 2 ms",
        _format_latencies(reference_latency, other_latency),
        max(reference_latency.p50, other_latency.p50) < 1
        and max(reference_latency.p99, other_latency.p99) < 2,
    )
    reference_latency, other_latency = (
        least_loaded[REFERENCE, "SET"].writes,
        least_loaded[other, "SET"].writes,
    )
    yield PaperComparison(
        # Only the order is compared, because the latency of a commit depends on the machine.
        f"Write latency is higher on memorydb than on {other}, by any amount "
        f"({client_count} clients)",
        "MemoryDB: p50 3 ms, p99 up to 6 ms; Redis: p50 under 1 ms, p99 up to 3 ms",
        _format_latencies(reference_latency, other_latency),
        reference_latency.p50 > other_latency.p50 and reference_latency.p99 > other_latency.p99,
    )


def _format_latencies(reference: Latency, other: Latency) -> str:
    return (
        f"p50 {reference.p50:.2f} and {other.p50:.2f} ms, "
        f"p99 {reference.p99:.2f} and {other.p99:.2f} ms"
    )


def _within_tolerance(value: float, expected: float) -> bool:
    return abs(value - expected) <= expected * TOLERANCE_PERCENT / 100


def _compare_remote_log(points: Sequence[RemoteLogPoint]) -> Iterator[PaperComparison]:
    if not points:
        return
    near, *others = points
    for far in others:
        round_trip_ms = far.round_trip_ms
        added_latency_ms = far.writes.p50 - near.writes.p50
        yield PaperComparison(
            "A write waits for one round trip to the transaction log "
            f"({round_trip_ms:g} ms round trip)",
            "the median write latency equals the latency of the transaction log",
            f"p50 {near.writes.p50:.2f} ms, then {far.writes.p50:.2f} ms: "
            f"{added_latency_ms:.1f} ms more",
            _within_tolerance(added_latency_ms, round_trip_ms),
        )
        yield PaperComparison(
            "A read of a key with no pending write does not wait for the transaction log "
            f"({round_trip_ms:g} ms round trip)",
            "read latency is the same as that of Redis",
            f"p50 {near.reads.p50:.2f} ms, then {far.reads.p50:.2f} ms",
            far.reads.p50 < 0.25 * round_trip_ms,
        )
        expected_rate = REMOTE_LOG_CLIENTS / (far.writes.p50 / 1000)
        yield PaperComparison(
            "Write throughput equals the number of clients divided by the latency "
            f"({round_trip_ms:g} ms round trip to the transaction log)",
            "each client waits for its reply, so latency limits throughput until a node saturates",
            f"{far.rate:,.0f} writes per second with {REMOTE_LOG_CLIENTS} clients, expected "
            f"{expected_rate:,.0f}",
            _within_tolerance(far.rate, expected_rate),
        )
        yield PaperComparison(
            "A read of a key with a pending write waits for the commit "
            f"({round_trip_ms:g} ms round trip to the transaction log)",
            "reads of uncommitted keys inherit the commit's latency",
            f"p50 {far.hot.p50:.2f} ms, compared with {far.reads.p50:.2f} ms for a key with no "
            "pending write",
            far.hot.p50 > 0.4 * round_trip_ms,
        )


def _compare_snapshots(results: Results) -> Iterator[PaperComparison]:
    for spike in results.spikes:
        within, outside = spike.max_latency_ms(within=True), spike.max_latency_ms(within=False)
        seen = (
            f"maximum latency {within:.1f} ms during the snapshot, {outside:.1f} ms before and "
            "after"
        )
        if spike.fork_ms is None:
            yield PaperComparison(
                "A snapshot taken by a separate process (off-box) does not affect latency "
                f"({spike.server}, {spike.memory_mb:,.0f} MB)",
                "no effect on latency",
                seen,
                within < MAX_OFF_BOX_RATIO * outside,
            )
        else:
            yield PaperComparison(
                f"BGSAVE causes a latency spike ({spike.server}, {spike.memory_mb:,.0f} MB)",
                "67 ms at the fork, or 12 ms per GB of data",
                f"{seen}; the fork took {spike.fork_ms:.1f} ms",
                within
                > max(
                    MIN_SPIKE_RATIO * spike.baseline_latency_ms(), MIN_FORK_RATIO * spike.fork_ms
                ),
            )
