"""The CPU time that the harness adds to an application, as a multiple of redis-server's.

    python benchmarks/applications.py [--commands 1000000] [--connections 1 8 64]

A shop sends pipelines of ten commands on sessions, carts, counters and queues: first directly to a
redis-server, then as the application of `harness run`. The added time is that of the whole run,
with all its processes, minus the shop's and minus the server's in the direct run. It includes the
start, the recorder, the MONITOR observer, the final read, the checks and the report. Needs
redis-server on PATH.
"""

from __future__ import annotations

import argparse
import os
import random
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

USERS = 20_000
PIPELINE_DEPTH = 10


def random_request(rng: random.Random, number: int) -> bytes:
    user = rng.randrange(USERS)
    arguments = rng.choice((
        f"SET session:{user} token{number}", f"GET session:{user}", f"GET session:{user}",
        f"HSET cart:{user} item{number % 5} {number}", f"HGET cart:{user} item{number % 5}",
        f"INCR views:{user % 500}", f"RPUSH jobs:{user % 50} {number}", f"LPOP jobs:{user % 50}",
    )).split()  # fmt: skip
    return (f"*{len(arguments)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in arguments)).encode()


def run_shop_workload(address: tuple[str, int], commands: int, connections: int) -> None:
    rng = random.Random(1)
    sockets = [socket.create_connection(address) for _ in range(connections)]
    readers = [each.makefile("rb") for each in sockets]
    for first in range(0, commands, connections * PIPELINE_DEPTH):
        for i, each in enumerate(sockets):
            each.sendall(
                b"".join(
                    random_request(rng, first + i * PIPELINE_DEPTH + j)
                    for j in range(PIPELINE_DEPTH)
                )
            )
        for reader in readers:
            for _ in range(PIPELINE_DEPTH):
                line = reader.readline()
                if line[:1] == b"$" and line[1:2] != b"-":
                    reader.readline()


def wait_for_resource_usage(process: subprocess.Popen[bytes]) -> tuple[float, float]:
    """Wait for a process; return its CPU seconds and peak memory in MB, including descendants."""
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return used.ru_utime + used.ru_stime, used.ru_maxrss / 1024


def measure_direct_server_cpu_s(commands: int, connections: int, folder: Path) -> float:
    """Run the shop workload directly against redis-server; return the server's CPU seconds."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    options = ["--bind", address[0], "--port", str(address[1]), "--save", "", "--dir", str(folder)]
    server = subprocess.Popen(["redis-server", *options], stdout=subprocess.PIPE)
    try:
        assert server.stdout is not None
        next(line for line in server.stdout if b"Ready to accept" in line)
        run_shop_workload(address, commands, connections)
    finally:
        server.terminate()
    return wait_for_resource_usage(server)[0]


def measure_harness_overhead(commands: int, connections: int, folder: Path) -> None:
    """Print one table row: the CPU time that the harness adds, and its peak memory."""
    server_s = measure_direct_server_cpu_s(commands, connections, folder)
    shop_cpu_file = folder / "shop-cpu"
    program = [sys.executable, __file__, "--commands", str(commands)]
    program += ["--connections", str(connections), "--shop", str(shop_cpu_file)]
    run = subprocess.Popen(
        [sys.executable, "-m", "harness", "run", "--target", "redis", "--nodes", "1", "--quiet",
         "--results", str(folder), "--application", shlex.join(program)],
        stdout=subprocess.DEVNULL,
    )  # fmt: skip
    total_s, peak_mb = wait_for_resource_usage(run)
    if run.returncode:
        sys.exit(f"the run with {connections} connections ended with exit code {run.returncode}")
    added_s = total_s - float(shop_cpu_file.read_text()) - server_s
    print(f"{commands:>10,}{connections:>13}{server_s:>10.2f}{added_s:>9.1f}"
          f"{added_s / server_s:>7.1f}{peak_mb:>6.0f}", flush=True)  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--commands", type=int, nargs="+", default=[1_000_000])
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 8, 64])
    parser.add_argument("--shop", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.shop:
        address = os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])
        run_shop_workload(address, args.commands[0], args.connections[0])
        args.shop.write_text(str(time.process_time()))
        return
    print(f"{'commands':>10}{'connections':>13}{'server s':>10}{'added s':>9}{'ratio':>7}{'MB':>6}")
    for commands in args.commands:
        for connections in args.connections:
            with tempfile.TemporaryDirectory() as folder:
                measure_harness_overhead(commands, connections, Path(folder))


if __name__ == "__main__":
    main()
