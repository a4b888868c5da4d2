"""Measures the throughput and latency of servers under load.

Single samples of one load differ by as much as a third. All servers therefore run throughout, and
take turns in several rounds, so that a slowdown of the machine affects all of them. Each figure is
the median of its rounds. The load generator is in C++ (native/resp/load.hpp), because a Python
client would be slower than Redis.

During a snapshot, requests arrive at a fixed rate, and latency is measured from each request's
scheduled start. That avoids coordinated omission: clients that wait for replies would send nothing
during a stall, and so hide it.
"""

import asyncio
import os
import platform
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
import redis.exceptions as rx

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.errors import EnvironmentFailed
from harness.native import _core
from harness.redis.bench import servers
from harness.redis.bench.servers import REFERENCE, Server
from harness.redis.binaries import stand_in_notice
from harness.redis.resp import pack
from harness.registry import load

MIXES = {"GET": 100, "SET": 0, "80:20": 80}  # The percentage of reads in each mix of commands.
FILL_BATCH_KEYS, FILL_BATCH_BYTES = 1000, 1 << 20
# The size of each filler value, which is written only to make the snapshot larger.
BALLAST_BYTES = 100_000
ROUNDS = 5
WARM_UP_S = 0.1  # before each round of a measurement
SLICE_S = 0.05  # The length of the intervals for which `_core.load` reports the maximum latency.
# The load during a snapshot: the number of clients, and the requests per second.
SNAPSHOT_LOAD_CLIENTS, SNAPSHOT_LOAD_REQUESTS_PER_S = 10, 2000.0
# How long the load runs before and after a snapshot, and the time limit of the snapshot.
SNAPSHOT_MARGIN_S, SNAPSHOT_TIMEOUT_S = 6.0, 300.0
# The simulated round-trip times between a node and its transaction log.
LOG_ROUND_TRIPS_MS = (0, 5, 20)
REMOTE_LOG_CLIENTS, REMOTE_LOG_KEYS, REMOTE_LOG_DURATION_S = 10, 1000, 2.0

Progress = Callable[[str], None]


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a benchmark.

    Attributes:
        servers: The names of the servers to compare.
        clients: The client counts to measure.
        sizes: The value sizes to measure, in bytes.
        keys: The number of keys with 100-byte values. Larger values get fewer keys, for the same
            total size.
        seconds: The duration of each measurement, which its rounds share.
        spike_mb: The data to add before a snapshot is taken under load; 0 skips the snapshot.
    """

    servers: list[str]
    clients: list[int]
    sizes: list[int]
    keys: int
    seconds: float
    spike_mb: int

    def keys_of(self, size: int) -> int:
        """Return the number of keys to use for values of `size` bytes."""
        return max(1, min(self.keys, self.keys * 100 // max(1, size)))


class Latency(msgspec.Struct, frozen=True):
    """Quantiles of the latencies of `count` requests, in ms."""

    count: int
    p50: float
    p99: float
    p100: float

    @classmethod
    def of_rounds(cls, rounds: Sequence[Latency]) -> Latency:
        """Return the medians of the rounds' p50 and p99, and the maximum of all requests."""
        return cls(
            count=sum(each.count for each in rounds),
            p50=median(each.p50 for each in rounds),
            p99=median(each.p99 for each in rounds),
            p100=max(each.p100 for each in rounds),
        )


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one server under one load.

    Attributes:
        rate: The throughput, in requests per second.
        rounds: The result of each round, of which this point has the medians.
    """

    server: str
    mix: str
    size: int
    clients: int
    rate: float
    reads: Latency
    writes: Latency
    rounds: Sequence[Point] = ()

    @classmethod
    def of_rounds(cls, rounds: Sequence[Point]) -> Point:
        return msgspec.structs.replace(
            rounds[0],
            rate=median(each.rate for each in rounds),
            reads=Latency.of_rounds([each.reads for each in rounds]),
            writes=Latency.of_rounds([each.writes for each in rounds]),
            rounds=rounds,
        )

    @property
    def rate_range(self) -> str:
        """The lowest and the highest rate of the rounds."""
        rates = [each.rate for each in self.rounds]
        return f"{min(rates):,.0f} to {max(rates):,.0f}"


class SnapshotLatencies(msgspec.Struct, frozen=True, kw_only=True):
    """The latencies at a fixed request rate, around a snapshot from `begins_s` to `ends_s`.

    Attributes:
        longest: For each 50 ms interval, its start in seconds and its maximum latency in ms.
        fork_ms: The duration of the fork as the server reports it; None for the reference MemoryDB.
    """

    server: str
    memory_mb: float
    begins_s: float
    ends_s: float
    longest: list[tuple[float, float]]
    fork_ms: float | None

    def _sorted_interval_maxima(self, within: bool) -> list[float]:
        """Return the maximum latency of each interval during the snapshot, or outside it,
        sorted."""
        begins_s, ends_s = self.begins_s - SLICE_S, self.ends_s + SLICE_S
        return sorted(ms for at_s, ms in self.longest if (begins_s <= at_s <= ends_s) == within)

    def max_latency_ms(self, *, within: bool) -> float:
        """Return the maximum latency in ms: during the snapshot if `within`, otherwise outside
        it."""
        return max(self._sorted_interval_maxima(within), default=0.0)

    def baseline_latency_ms(self) -> float:
        """Return the 95th percentile of the intervals' maxima outside the snapshot, in ms."""
        slices = self._sorted_interval_maxima(False)
        return slices[len(slices) * 95 // 100] if slices else 0.0


class RemoteLogPoint(msgspec.Struct, frozen=True, kw_only=True):
    """The performance of the reference MemoryDB with added latency to its transaction log.

    Attributes:
        round_trip_ms: The added round-trip time between the node and the log.
        rate: The write throughput, in requests per second.
        writes: The latency of writes.
        reads: The latency of reads while no write is pending.
        hot: The latency of reads of a key that is being written.
        rounds: The result of each round, of which this point has the medians.
    """

    round_trip_ms: float
    rate: float
    writes: Latency
    reads: Latency
    hot: Latency
    rounds: Sequence[RemoteLogPoint] = ()

    @classmethod
    def of_rounds(cls, rounds: Sequence[RemoteLogPoint]) -> RemoteLogPoint:
        return cls(
            round_trip_ms=rounds[0].round_trip_ms,
            rate=median(each.rate for each in rounds),
            writes=Latency.of_rounds([each.writes for each in rounds]),
            reads=Latency.of_rounds([each.reads for each in rounds]),
            hot=Latency.of_rounds([each.hot for each in rounds]),
            rounds=rounds,
        )


class Results(msgspec.Struct, kw_only=True):
    """The measurements of a benchmark so far.

    Attributes:
        versions: The version of each server.
        points: The throughput and latency for each server and load.
        spikes: The latencies around a snapshot, for each server.
        away: The results of the reference MemoryDB for each round-trip time to its log.
    """

    plan: Plan
    machine: str
    versions: dict[str, str] = {}
    points: list[Point] = []
    spikes: list[SnapshotLatencies] = []
    away: list[RemoteLogPoint] = []

    @property
    def stand_in(self) -> str:
        """The notice that Valkey was measured under the name `redis`, if it was."""
        notice = stand_in_notice("redis", None, self.versions.get("redis", ""))
        return notice.removesuffix(" or pass --binary")  # `harness bench` has no such option


def run_load(
    port: int,
    *,
    clients: int,
    seconds: float,
    percent: int,
    size: int,
    keys: int,
    rate: float = 0.0,
    host: str = "127.0.0.1",
) -> tuple[Any, ...]:
    """Run the native load generator against a server.

    `percent` is the share of reads, and `size` the value size in bytes.

    Returns:
        The duration in seconds; (count, p50, p99, p100) of the reads and of the writes; the count
        and maximum latency of each interval; and the number of errors with an error text.

    Raises:
        EnvironmentFailed: The server failed or replied with errors.
    """
    try:
        result = _core.load(host, port, clients, seconds, percent, size, keys, rate, 1)
    except RuntimeError as e:
        raise EnvironmentFailed(f"the load generator for port {port} failed: {e}") from e
    if result[4]:
        raise EnvironmentFailed(
            f"the server on port {port} replied to {result[4]} requests with errors: {result[5]}"
        )
    return result


def fill(server: Server, keys: int, size: int, name: str = "key:%012d") -> None:
    """Write `keys` keys with values of `size` bytes. `name` is the format of the key names."""
    value = b"x" * size
    with socket.create_connection(("127.0.0.1", server.port)) as connection:
        replies = connection.makefile("rb")
        batch_size = max(1, min(FILL_BATCH_KEYS, FILL_BATCH_BYTES // max(1, size)))
        for first in range(0, keys, batch_size):
            names = [(name % i).encode() for i in range(first, min(first + batch_size, keys))]
            connection.sendall(b"".join(pack((b"SET", key, value)) for key in names))
            for _ in names:
                if (reply := replies.readline()) != b"+OK\r\n":
                    raise EnvironmentFailed(
                        f"{server.name} replied to SET with {reply!r} instead of OK"
                    )


def measure(plan: Plan, progress: Progress) -> Iterator[Results]:
    """Run the benchmark, and yield the results so far after each part.

    The caller can thus save the earlier results even if a later part fails. Raises
    `EnvironmentFailed`.
    """
    try:
        yield from _run_benchmark_parts(plan, progress)
    except (rx.RedisError, OSError) as e:
        raise EnvironmentFailed(f"a server stopped responding during the benchmark: {e}") from e


def _run_benchmark_parts(plan: Plan, progress: Progress) -> Iterator[Results]:
    results = Results(plan=plan, machine=_describe_machine())
    # Measure the effect of transaction log latency first, because the later benchmarks leave the
    # disk busy.
    if REFERENCE in plan.servers:
        results.away = asyncio.run(_measure_remote_log(progress))
    with (
        tempfile.TemporaryDirectory(prefix="harness-bench-") as directory,
        servers.running(plan.servers, Path(directory)) as running,
    ):
        results.versions = {server.name: server.version for server in running}
        for size in plan.sizes:
            results.points += _measure_points(plan, running, size, progress)
            yield results
        for server in running if plan.spike_mb else ():
            results.spikes.append(_measure_snapshot(plan, server, progress))
            yield results


def _describe_machine() -> str:
    """Describe the machine's CPUs and memory."""
    memory = ""
    if hasattr(os, "sysconf") and "SC_PHYS_PAGES" in os.sysconf_names:
        size = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        memory = f", {size / 2**30:.0f} GiB of memory"
    return f"{os.cpu_count()} processors{memory}, {platform.system()} {platform.machine()}"


def _measure_points(
    plan: Plan, running: Sequence[Server], size: int, progress: Progress
) -> Iterator[Point]:
    keys = plan.keys_of(size)
    for server in running:
        progress(f"{server.name}: writing {keys:,} keys with values of {size} bytes")
        fill(server, keys, size)
    for clients in plan.clients:
        rounds: dict[tuple[str, str], list[Point]] = {
            (mix, server.name): [] for mix, server in product(MIXES, running)
        }
        for number in range(ROUNDS):
            # The order rotates, because a server's writes can keep the disk busy for the next one.
            first = number % len(running)
            for mix, server in product(MIXES, [*running[first:], *running[:first]]):
                rounds[mix, server.name].append(_measure_round(plan, server, mix, size, clients))
        for point in map(Point.of_rounds, rounds.values()):
            progress(
                f"{point.mix:6} {size:>6} bytes {clients:>4} clients  {point.server:10}"
                f"{point.rate:>10,.0f} /s  ({point.rate_range} in {ROUNDS} rounds)"
            )
            yield point


def _measure_round(plan: Plan, server: Server, mix: str, size: int, clients: int) -> Point:
    apply_load = partial(
        run_load,
        server.port,
        clients=clients,
        percent=MIXES[mix],
        size=size,
        keys=plan.keys_of(size),
    )
    apply_load(seconds=WARM_UP_S)
    took_s, reads, writes, *_ = apply_load(seconds=plan.seconds / ROUNDS)
    return Point(
        server=server.name,
        mix=mix,
        size=size,
        clients=clients,
        rate=(reads[0] + writes[0]) / took_s,
        reads=Latency(*reads),
        writes=Latency(*writes),
    )


def _measure_snapshot(plan: Plan, server: Server, progress: Progress) -> SnapshotLatencies:
    """Take a snapshot under a fixed-rate load, and record the latencies."""
    fill(server, plan.spike_mb * 10**6 // BALLAST_BYTES, BALLAST_BYTES, "ballast:%09d")
    # Flush the filler data to disk now, so that writing it back does not disturb the measurement.
    os.sync()
    progress(f"{server.name}: taking a snapshot of {plan.spike_mb} MB of data under load")
    longest: list[tuple[float, float]] = []
    failed: list[EnvironmentFailed] = []
    stop = threading.Event()

    def run_fixed_rate_load() -> None:
        size = plan.sizes[-1]
        while not stop.is_set():
            began_s = time.monotonic() - started
            try:
                result = run_load(
                    server.port,
                    clients=SNAPSHOT_LOAD_CLIENTS,
                    seconds=1.0,
                    percent=MIXES["80:20"],
                    size=size,
                    keys=plan.keys_of(size),
                    rate=SNAPSHOT_LOAD_REQUESTS_PER_S,
                )
            except EnvironmentFailed as e:
                failed.append(e)
                return
            longest.extend((began_s + i * SLICE_S, ms) for i, (_, ms) in enumerate(result[3]))

    load_thread = threading.Thread(target=run_fixed_rate_load, daemon=True)
    memory = server.memory_bytes()
    started = time.monotonic()
    load_thread.start()
    time.sleep(SNAPSHOT_MARGIN_S)
    begins = time.monotonic() - started
    with servers.snapshot(server):
        deadline = time.monotonic() + SNAPSHOT_TIMEOUT_S
        while not servers.snapshot_done(server):
            if failed:
                raise failed[0]
            if time.monotonic() > deadline:
                raise EnvironmentFailed(
                    f"{server.name} did not finish its snapshot within {SNAPSHOT_TIMEOUT_S:.0f} s"
                )
            time.sleep(0.02)
        ends = time.monotonic() - started
    time.sleep(SNAPSHOT_MARGIN_S)
    stop.set()
    load_thread.join()
    if failed:
        raise failed[0]
    fork_ms = None
    if server.name != REFERENCE:
        with server.client() as client:
            fork_ms = client.info("stats")["latest_fork_usec"] / 1000
    return SnapshotLatencies(
        server=server.name,
        memory_mb=memory / 1e6,
        begins_s=begins,
        ends_s=ends,
        longest=longest,
        fork_ms=fork_ms,
    )


async def _measure_remote_log(progress: Progress) -> list[RemoteLogPoint]:
    """Measure the reference MemoryDB with several added round-trip times to its transaction log."""
    rounds: dict[float, list[RemoteLogPoint]] = {each: [] for each in LOG_ROUND_TRIPS_MS}
    progress(
        "memorydb: measuring with round trips to the transaction log of "
        f"{', '.join(map(str, LOG_ROUND_TRIPS_MS))} ms"
    )
    with tempfile.TemporaryDirectory(prefix="harness-bench-") as directory:
        env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=Path(directory) / "away"))
        options = TargetOptions(timeout_s=5.0, options={"snapshots": "0", **servers.LEASE})
        target = load("harness.targets", REFERENCE)(env, options)
        try:
            await env.open()
            await target.start()
            host, port = env.control_address("n1")

            async def measure_load(percent: int, keys: int) -> tuple[Any, ...]:
                return await asyncio.to_thread(
                    run_load,
                    port,
                    host=host,
                    clients=REMOTE_LOG_CLIENTS,
                    seconds=REMOTE_LOG_DURATION_S / ROUNDS,
                    percent=percent,
                    size=100,
                    keys=keys,
                )

            for _, round_trip_ms in product(range(ROUNDS), LOG_ROUND_TRIPS_MS):
                for az in target.azs:
                    for link in (("n1", az), (az, "n1")):
                        await env.network.shape(*link, delay_s=round_trip_ms / 2000)
                took_s, _, writes, *_ = await measure_load(0, REMOTE_LOG_KEYS)
                _, reads, *_ = await measure_load(100, REMOTE_LOG_KEYS)
                _, hot, *_ = await measure_load(80, 1)
                rounds[round_trip_ms].append(
                    RemoteLogPoint(
                        round_trip_ms=round_trip_ms,
                        rate=writes[0] / took_s,
                        writes=Latency(*writes),
                        reads=Latency(*reads),
                        hot=Latency(*hot),
                    )
                )
        finally:
            await target.close()
            await env.close()
    return [RemoteLogPoint.of_rounds(each) for each in rounds.values()]
