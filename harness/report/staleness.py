"""Computes the plot of each replica's lag over time."""

import math
from typing import Final

import msgspec

from harness.checkers.replication.sampled_reads import measure_sampled_staleness, sampled_reads
from harness.checkers.replication.staleness import measure_staleness
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.wording.sentences import format_ms

BUCKETS: Final = 200
MIN_STALE_PERCENT: Final = 0.1  # distinguishes a stale read without lag from a current read


class StalenessPlot(msgspec.Struct, kw_only=True):
    """The staleness of replica reads, on the time axis of the summary timeline.

    Attributes:
        top: The greatest lag behind retained writes, which is the top of every replica's scale.
        buckets: The number of equal intervals into which the run is divided.
        replicas: By node, each interval with a read and its greatest lag in percent of `top`. The
            percentage is 0 only if every read was current.
    """

    top: str
    buckets: int
    replicas: dict[str, list[tuple[int, float]]]


def staleness_plot(results: Results, recorded: Recorded) -> StalenessPlot | None:
    """Return the plot, or None unless the built-in check `staleness` measured some reads."""
    check = results.claims.get("staleness")
    nodes = check.evidence.values() if check else ()
    if not any(isinstance(node, dict) and "versions" in node for node in nodes):
        return None
    measure = measure_sampled_staleness if sampled_reads(recorded) else measure_staleness
    reads, _ = measure(recorded)
    top_ms = max((read.lag_ms for read in reads), default=0.0)
    peaks: dict[str, dict[int, float]] = {}
    for read in reads:
        bucket = read.time * BUCKETS // (recorded.ended_at + 1)
        of_node = peaks.setdefault(read.node, {})
        percent = max(MIN_STALE_PERCENT, 100 * read.lag_ms / (top_ms or 1)) if read.missed else 0.0
        of_node[bucket] = max(of_node.get(bucket, 0.0), percent)
    replicas = {node: sorted(peaks[node].items()) for node in sorted(peaks)}
    return StalenessPlot(top=format_ms(top_ms, math.floor), buckets=BUCKETS, replicas=replicas)
