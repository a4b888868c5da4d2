"""Compare the MemoryDB reference with redis-server, and measure its latency with a slow log.

    python benchmarks/memorydb.py [--rounds 9] [--seconds 1] [--clients 200 ...]
        [--earlier PYTHON] [--only-set]

One node and three log replicas run as local processes with fsync. They are compared with
redis-server without persistence, redis-server with an fsync per write, and the reference without
its native fast path. Values have 100 bytes, results are medians of alternating rounds, and CPU time
covers all of a system's processes. Needs redis-server and redis-benchmark on PATH (Debian:
redis-server, redis-tools).
"""

import argparse
import asyncio
import csv
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.redis.bench.servers import Server, running
from targets.memorydb_py.target import MemoryDB

KEYS = 10_000
CALIBRATION_REQUESTS = 5_000  # A short first run estimates how many requests a measurement needs.
TESTS = (("set", 1), ("get", 1), ("set", 16), ("get", 16))  # (command, pipeline depth)
LOG_ONE_WAY_S = 0.01


def run_redis_benchmark(
    port: int, test: str, pipeline: int, requests: int, clients: int = 50
) -> float:
    """Run redis-benchmark and return requests per second."""
    done = subprocess.run(
        [
            "redis-benchmark",
            "-h",
            "127.0.0.1",
            "-p",
            str(port),
            "-c",
            str(clients),
            "-P",
            str(pipeline),
            "-n",
            str(requests),
            "-d",
            "100",
            "-r",
            str(KEYS),
            "-t",
            test,
            "--csv",
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    rows = list(csv.reader(done.stdout.splitlines()))
    return float(rows[-1][1])


def user_and_system_seconds(pids: list[int]) -> list[float]:
    """Return the user and the system time of processes so far."""
    fields = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids]
    return [sum(int(each[i]) for each in fields) / os.sysconf("SC_CLK_TCK") for i in (11, 12)]


def total_cpu_seconds(pids: list[int]) -> float:
    return sum(user_and_system_seconds(pids))


def measure_server(server: Server, load: Callable[..., float], requests: int) -> list[float]:
    """Return requests per second, followed by five CPU times in µs per request.

    The times are the total, the server's user and system time, and the user and system time of the
    transaction log's processes.
    """
    *log, server_pid = (process.pid for process in server.processes)
    before = [*user_and_system_seconds([server_pid]), *user_and_system_seconds(log)]
    rate = load(server.port, requests=requests)
    after = [*user_and_system_seconds([server_pid]), *user_and_system_seconds(log)]
    us = [(b - a) / requests * 1e6 for a, b in zip(before, after, strict=True)]
    return [rate, max(sum(us), 0.01), *us]


def has_uvloop(python: str) -> bool:
    return not subprocess.run([python, "-c", "import uvloop"], capture_output=True).returncode


def start_servers(folder: Path, earlier: str | None, stack: ExitStack) -> dict[str, Server]:
    """Start the servers to compare, and return them by name.

    Args:
        earlier: A Python interpreter with an earlier release to include, or None.
    """
    servers = dict(
        zip(
            ("redis", "memorydb"),
            stack.enter_context(running(("redis", "memorydb"), folder)),
            strict=True,
        )
    )
    (servers["redis, fsync"],) = stack.enter_context(running(["redis"], folder / "fsync"))
    with servers["redis, fsync"].client() as client:
        client.config_set("appendfsync", "always", "appendonly", "yes")
    python = running(["memorydb"], folder / "python", ["native-front=0"])
    (servers["no front"],) = stack.enter_context(python)
    if earlier is not None:
        (servers["earlier"],) = stack.enter_context(
            running(["memorydb"], folder / "earlier", python=earlier)
        )
    return servers


def compare_throughput(folder: Path, args: argparse.Namespace) -> None:
    """Print each server's throughput and CPU time, also relative to Redis.

    Ratios are computed within a round because the machine's speed varies.
    """
    with ExitStack() as stack:
        servers = start_servers(folder, args.earlier, stack)
        print(f"{'':31}{'/s':>9}{'ratio':>7}{'µs':>7}{'ratio':>7}   server, log: user, system")
        tests = TESTS[:1] if args.only_set else TESTS
        for clients, (test, pipeline) in product(args.clients, tests):
            load = partial(run_redis_benchmark, test=test, pipeline=pipeline, clients=clients)
            calibration_rates = {
                name: load(server.port, requests=CALIBRATION_REQUESTS)
                for name, server in servers.items()
            }
            counts = {
                name: int(rate * args.seconds) + CALIBRATION_REQUESTS
                for name, rate in calibration_rates.items()
            }
            rounds = [
                {
                    name: measure_server(server, load, counts[name])
                    for name, server in servers.items()
                }
                for _ in range(args.rounds)
            ]
            for name in servers:
                rate, total, *us = map(
                    statistics.median, zip(*(r[name] for r in rounds), strict=True)
                )
                rate_ratio, cpu_ratio = (
                    statistics.median(r[name][i] / r["redis"][i] for r in rounds) for i in (0, 1)
                )
                parts = "".join(f"{each:>6.1f}" for each in us)
                print(
                    f"{test.upper()} -c {clients:<4}-P {pipeline:<3}{name:14}{rate:>9,.0f}"
                    f"{rate_ratio:>7.2f}{total:>7.1f}{cpu_ratio:>7.2f}  {parts}"
                )


async def median_latency_ms(connection: Any, *commands: tuple[Any, ...]) -> float:
    """Send commands one after the other; return their median time in ms."""
    took = []
    for command in commands:
        began = time.perf_counter()
        await connection.call(*command)
        took.append((time.perf_counter() - began) * 1000)
    return statistics.median(took)


async def measure_with_slow_log(folder: Path) -> None:
    """Print read and write latencies with a local log and with a 20 ms round trip to the log.

    The reads use a key without uncommitted writes, while another client keeps writing.
    """
    env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=folder / "slow"))
    target = MemoryDB(env, TargetOptions(timeout_s=5.0))
    try:
        await env.open()
        await target.start()
        reader, writer = target.open_to("n1", "c1"), target.open_to("n1", "c2")
        await reader.open()
        await writer.open()
        await writer.call("SET", "clean", "x" * 100)
        print(f"\n{'log':14}{'read p50 ms':>14}{'write p50 ms':>14}")
        for what, one_way_s in (("near", 0.0), ("20 ms away", LOG_ONE_WAY_S)):
            for az in ("az1", "az2", "az3"):
                await env.network.shape("n1", az, delay_s=one_way_s)
                await env.network.shape(az, "n1", delay_s=one_way_s)
            stop = asyncio.Event()

            async def write_until_stopped(until: asyncio.Event = stop) -> float:
                took: list[float] = []
                while not until.is_set():
                    took.append(await median_latency_ms(writer, ("SET", "dirty", len(took))))
                return statistics.median(took)

            writes = asyncio.create_task(write_until_stopped())
            read = await median_latency_ms(reader, *[("GET", "clean")] * 5000)
            await asyncio.sleep(1.0)
            stop.set()
            print(f"{what:14}{read:>14.3f}{await writes:>14.3f}")
        await reader.close()
        await writer.close()
    finally:
        await target.close()
        await env.close()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of each measurement")
    parser.add_argument("--clients", type=int, nargs="+", default=[200])
    parser.add_argument("--earlier", metavar="PYTHON", help="has an earlier release installed")
    parser.add_argument("--only-set", action="store_true", help="measure only unpipelined SETs")
    args = parser.parse_args()
    if args.earlier is not None and has_uvloop(args.earlier) != has_uvloop(sys.executable):
        sys.exit(f"--earlier {args.earlier}: install uvloop in both Pythons, or in neither")
    with tempfile.TemporaryDirectory() as folder:
        compare_throughput(Path(folder), args)
        if not args.only_set:
            asyncio.run(measure_with_slow_log(Path(folder)))


if __name__ == "__main__":
    main()
