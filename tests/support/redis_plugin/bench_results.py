"""Sample results of `harness bench`."""

import msgspec

from harness.redis.bench.measure import (
    Latency,
    Plan,
    Point,
    RemoteLogPoint,
    Results,
    SnapshotLatencies,
)


def latency(p50: float, count: int = 100) -> Latency:
    return Latency(count, p50, p50 * 2, p50 * 3) if count else Latency(0, 0, 0, 0)


def point(server: str, mix: str, rate: float, p50: float, *other_rates: float) -> Point:
    """Return the benchmark result of one server under one mix, with a round for each rate."""
    reads = latency(p50, 0 if mix == "SET" else 80)
    writes = latency(p50, 0 if mix == "GET" else 20)
    common = {"server": server, "mix": mix, "size": 100, "clients": 10}
    return Point.of_rounds(
        [Point(**common, rate=each, reads=reads, writes=writes) for each in (rate, *other_rates)]
    )


def remote_log_point(
    round_trip_ms: float, write: float, clean: float, hot: float
) -> RemoteLogPoint:
    """Return a benchmark result with a distant transaction log.

    `write`, `clean` and `hot` are median latencies. `hot` is for reads of keys with a pending
    write, and `clean` for other reads.
    """
    return RemoteLogPoint(
        round_trip_ms=round_trip_ms,
        rate=10_000 / write,
        writes=latency(write),
        reads=latency(clean),
        hot=latency(hot),
    )


def snapshot_latencies(server: str, longest_ms: float, fork_ms: float | None) -> SnapshotLatencies:
    slices = [(i * 0.05, longest_ms if i == 60 else 2.0) for i in range(120)]
    return SnapshotLatencies(
        server=server, memory_mb=1000, begins_s=2.9, ends_s=4.0, longest=slices, fork_ms=fork_ms
    )


def sample_results(**changed: object) -> Results:
    defaults = Results(
        plan=Plan(
            servers=["memorydb", "redis"],
            clients=[10],
            sizes=[100],
            keys=10,
            seconds=1.0,
            spike_mb=1,
        ),
        machine="a machine",
        versions={"memorydb": "memorydb_py", "redis": "Redis <7>"},
        points=[
            point("memorydb", "GET", 100_000, 0.1),
            point("redis", "GET", 110_000, 0.1),
            point("memorydb", "SET", 60_000, 2.0),
            point("redis", "SET", 100_000, 0.1),
            point("memorydb", "80:20", 60_000, 2.0),
            point("redis", "80:20", 100_000, 0.1),
        ],
        spikes=[snapshot_latencies("memorydb", 2.5, None), snapshot_latencies("redis", 30.0, 28.0)],
        away=[remote_log_point(0, 2.0, 0.1, 2.0), remote_log_point(20, 22.5, 0.1, 21.0)],
    )
    return msgspec.structs.replace(defaults, **changed)
