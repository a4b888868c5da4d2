"""Measure the overhead of the LD_PRELOAD library on redis-server.

    python benchmarks/preload.py [--rounds 15] [--requests 100000]

redis-benchmark, which must be on PATH, alternates between two running servers, one with the library
and one without.
"""

import argparse
import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

import redis

from harness.environments.ports import PortReservations
from harness.environments.preload.control import DATA, library_path
from harness.redis.binaries import find_server

# Each case has a command, a pipeline depth and an appendfsync policy.
CASES = [
    ("GET", 1, "everysec"),
    ("SET", 1, "everysec"),
    ("SET", 16, "everysec"),
    ("SET", 1, "always"),
]


@contextlib.contextmanager
def run_redis_server(*, preloaded: bool) -> Iterator[redis.Redis]:
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(PortReservations()) as ports:
        port = ports.take()
        env = {DATA: folder, "LD_PRELOAD": str(library_path())} if preloaded else {}
        argv = [
            str(find_server("redis")),
            "--port",
            str(port),
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--appendonly",
            "yes",
            "--auto-aof-rewrite-percentage",
            "0",
        ]
        with subprocess.Popen(
            argv, cwd=folder, env=os.environ | env, stdout=subprocess.DEVNULL
        ) as process:
            try:
                client = redis.Redis("127.0.0.1", port)
                while process.poll() is None:
                    with contextlib.suppress(redis.ConnectionError):
                        client.ping()
                        break
                    time.sleep(0.05)
                yield client
            finally:
                process.kill()


def measure_case(
    client: redis.Redis, case: tuple[str, int, str], requests: int
) -> tuple[float, float]:
    """Return requests per second and the server's total CPU time."""

    def server_cpu_s() -> float:
        info = client.info("cpu")
        return float(info["used_cpu_sys"] + info["used_cpu_user"])

    command, pipeline_depth, appendfsync = case
    client.config_set("appendfsync", appendfsync)
    port, before = client.connection_pool.connection_kwargs["port"], server_cpu_s()
    argv = [
        "redis-benchmark",
        "-h",
        "127.0.0.1",
        "-p",
        str(port),
        "-t",
        command,
        "--csv",
        "-n",
        str(requests * min(pipeline_depth, 4)),
        "-P",
        str(pipeline_depth),
    ]
    output = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    return float(output.splitlines()[-1].split(",")[1].strip('"')), server_cpu_s() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--requests", type=int, default=100_000)
    args = parser.parse_args()
    print("medians of with : without the library")
    with run_redis_server(preloaded=False) as plain, run_redis_server(preloaded=True) as loaded:
        for case in CASES:
            rates, times = [], []
            for turn in range(args.rounds):
                order = (plain, loaded) if turn % 2 else (loaded, plain)
                found = {id(each): measure_case(each, case, args.requests) for each in order}
                rates.append(found[id(loaded)][0] / found[id(plain)][0])
                times.append(found[id(loaded)][1] / found[id(plain)][1])
            print(
                "{} by {}, appendfsync {}:".format(*case),
                f"requests a second {statistics.median(rates):.3f},",
                f"processor time {statistics.median(times):.3f}",
            )


if __name__ == "__main__":
    main()
