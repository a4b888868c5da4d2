"""Measure the proxy's overhead for recording an application's commands.

    python benchmarks/recording.py [--rounds 5] [--seconds 2]

redis-benchmark sets 100-byte values through the fault proxy of `--env local`, alternately with and
without recording. Prints the proxy's median CPU time per request and its final memory. Needs
redis-server and redis-benchmark on PATH (Debian: redis-server, redis-tools).
"""

import argparse
import asyncio
import statistics
import tempfile
from pathlib import Path

from memorydb import CALIBRATION_REQUESTS, run_redis_benchmark, total_cpu_seconds

from harness.db import Database, TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.plugins.applications.faults.proxy_commands import send_command_table
from harness.plugins.applications.proxy.gateway import admit_applications
from harness.registry import load

# The allowed recording overhead in CPU microseconds per request, by pipeline depth.
MAX_OVERHEAD_US = {1: 10.0, 16: 2.0}


def resident_memory_mb(pid: int) -> float:
    """Return the resident memory of a process."""
    (line,) = (
        line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if "VmRSS" in line
    )
    return int(line.split()[1]) / 1024


def print_recording_overhead(env: LocalEnvironment, rounds: int, seconds: float) -> None:
    """Print the proxy's cost with and without recording for each pipeline depth."""
    pid = env.proxy.pid
    ports = {
        "link": env.address("n1", seen_from=env.client_hosts[0])[1],
        "recorded": env.public_address("n1")[1],
    }
    print(
        f"{'':14}{'link µs/op':>12}{'recorded':>10}{'ratio':>7}{'more µs':>9}{'bar':>6}"
        f"{'link/s':>10}{'recorded/s':>12}{'MB':>6}"
    )
    for pipeline, bar in MAX_OVERHEAD_US.items():
        count = int(
            run_redis_benchmark(ports["link"], "set", pipeline, CALIBRATION_REQUESTS) * seconds
        )
        cpu: dict[str, list[float]] = {name: [] for name in ports}
        rate: dict[str, list[float]] = {name: [] for name in ports}
        for _ in range(rounds):
            for name, port in ports.items():
                before = total_cpu_seconds([pid])
                rate[name].append(run_redis_benchmark(port, "set", pipeline, count))
                cpu[name].append((total_cpu_seconds([pid]) - before) / count * 1e6)
        link, recorded = (statistics.median(cpu[name]) for name in ports)
        rates = [statistics.median(rate[name]) for name in ports]
        print(
            f"SET -c 50 -P {pipeline:<3}{link:>10.2f}{recorded:>10.2f}{recorded / link:>7.2f}"
            f"{recorded - link:>9.2f}{bar:>6}{rates[0]:>10,.0f}{rates[1]:>12,.0f}"
            f"{resident_memory_mb(pid):>6.0f}"
        )


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of a measurement")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=Path(folder)))
        target: Database = load("harness.targets", "redis")(env, TargetOptions())
        admit_applications(env, Path(folder) / "traffic.bin")
        try:
            await env.open()
            await target.start()
            await send_command_table(target, env.nodes)
            await asyncio.to_thread(print_recording_overhead, env, args.rounds, args.seconds)
            print(f"recorded: {(await env.heard()).commands:,} commands")
        finally:
            await target.close()
            await env.close()


if __name__ == "__main__":
    asyncio.run(main())
