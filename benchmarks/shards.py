"""Measure the write throughput of the MemoryDB reference with 1, 3 and 6 shards.

    python benchmarks/shards.py [--rounds 3] [--requests 10000]

One node per shard and three shared log replicas run as local processes with fsync. redis-benchmark
uses 50 connections, with and without pipelining. Prints medians of alternating rounds and the ratio
to one shard. All processes share the CPUs, so only disk-bound work can scale. Needs redis-benchmark
on PATH (Debian: redis-tools).
"""

import argparse
import asyncio
import csv
import statistics
import subprocess
import tempfile
from pathlib import Path

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from targets.memorydb_py.target import MemoryDB

SHARDS = (1, 3, 6)
# Maps the pipeline depth to a multiplier for the request count.
REQUEST_FACTOR_BY_DEPTH = {1: 1, 16: 6}


async def measure_write_rate(shards: int, pipeline: int, requests: int) -> float:
    """Start a cluster with `shards` shards, and return its writes per second."""
    with tempfile.TemporaryDirectory() as folder:
        env = LocalEnvironment(EnvironmentOptions(nodes=shards, run_dir=Path(folder)))
        target = MemoryDB(env, TargetOptions(options={"shards": str(shards), "snapshots": "0"}))
        try:
            await env.open()
            await target.start()
            port = env.control_address("n1")[1]
            # redis-benchmark rejects a single-node cluster.
            cluster = ["--cluster"] if shards > 1 else []
            done = await asyncio.to_thread(
                subprocess.run,
                [
                    "redis-benchmark",
                    *cluster,
                    "-p",
                    str(port),
                    "-c",
                    "50",
                    "-P",
                    str(pipeline),
                    "-n",
                    str(requests),
                    "-d",
                    "100",
                    "-r",
                    "10000",
                    "-t",
                    "set",
                    "--csv",
                ],
                capture_output=True,
                text=True,
                check=True,
            )
        finally:
            await target.close()
            await env.close()
    return float(list(csv.reader(done.stdout.splitlines()))[-1][1])


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=10_000)
    args = parser.parse_args()
    rates_by_setup: dict[tuple[int, int], list[float]] = {
        (s, p): [] for p in REQUEST_FACTOR_BY_DEPTH for s in SHARDS
    }
    for _ in range(args.rounds):
        for shards, pipeline in rates_by_setup:
            requests = args.requests * REQUEST_FACTOR_BY_DEPTH[pipeline]
            rates_by_setup[shards, pipeline].append(
                asyncio.run(measure_write_rate(shards, pipeline, requests))
            )
    print(f"{'shards':>8}{'pipelined':>11}{'writes/s':>10}{'ratio':>7}")
    for (shards, pipeline), rates in rates_by_setup.items():
        median = statistics.median(rates)
        ratio = median / statistics.median(rates_by_setup[SHARDS[0], pipeline])
        print(f"{shards:8}{pipeline:11}{median:10.0f}{ratio:7.2f}")


if __name__ == "__main__":
    main()
