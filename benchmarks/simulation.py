"""Measure the simulation's speed relative to real time, and the cost of redis-py in it.

    python benchmarks/simulation.py [--rounds 5] [--seconds 30]
    python benchmarks/simulation.py --sentinel [--binary PATH] [--rounds 5] [--seconds 30]
    python benchmarks/simulation.py --against OTHER/bin/python [--rounds 5]

Runs the `register` workload without faults on three redis-model nodes with 20 clients; checking is
not timed. Rounds alternate between redis-py's connection, as the harness uses it, and a minimal
client on asyncio streams, and the medians are compared.

`--sentinel` instead times whole `harness run` commands on real Sentinels by the clock, from the
start of the interpreter to the written report. Rounds alternate between `--env local` and
`--env simulated`, with the same seed and `SENTINEL_RUN`, at the default rate and at 100 operations
a second.

`--against` instead compares the CPU time per client operation with that of another installation,
for executing and checking the `memorydb` runs in `CASES`. Each installation has one worker process,
as in a hunt, so imports are not timed. The workers alternate after every run, and each round uses
new seeds. The option can be repeated.
"""

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import redis.exceptions as rx

from harness.pipeline import execute
from harness.results import Run
from harness.spec import Spec
from harness.verdicts import CODES
from targets.replicated.redis_model.target import RedisModel

CLIENTS = 20
# The settings that most runs of `harness hunt --target memorydb` have.
HUNT_SETTINGS = {
    "concurrency": 30,
    "rate": 150.0,
    "time_limit_s": 2.7,
    "interval_s": 0.65,
    "options": {"lease-ms": "200", "backoff-ms": "350", "snapshots": "60"},
}
CASES: dict[str, list[dict[str, Any]]] = {
    "single run": [{"workload": "register", "nemesis": "partition", "time_limit_s": 5.0}],
    "hunt mix": [
        {**HUNT_SETTINGS, "workload": "register", "nemesis": "cut-and-kill", "keys": 50},
        {**HUNT_SETTINGS, "workload": "list-append", "nemesis": "cut-and-kill"},
        {**HUNT_SETTINGS, "workload": "queue", "nemesis": "partition-one-way,kill"},
        {**HUNT_SETTINGS, "workload": "sessions", "nemesis": "power-all"},
        {**HUNT_SETTINGS, "workload": "counter", "nemesis": "slow-disk,failover"},
    ],
}
SENTINEL_RUN = ("--target", "sentinel", "--workload", "set", "--nemesis", "partition-primary")
# Reads one spec per line, and prints its CPU seconds and client operations. It imports only names
# that earlier releases also have.
WORKER = """
import json, pathlib, sys, tempfile, time
from harness import Run, Spec, execute, judge_run

for line in sys.stdin:
    spec = Spec(target="memorydb", environment="simulated", **json.loads(line))
    with tempfile.TemporaryDirectory() as folder:
        run = Run(pathlib.Path(folder) / "run")
        began = time.process_time()
        execute(spec, run)
        judge_run(run)
        took = time.process_time() - began
        ops = [json.loads(line) for line in run.history.read_bytes().splitlines()]
    invoked = sum(op["type"] == "invoke" and op["process"] != "nemesis" for op in ops)
    print(took, invoked, flush=True)
"""


class MinimalRespConnection:
    """A minimal RESP client on asyncio streams, which parses only the model's replies."""

    asking = fenced = False  # Workloads expect these attributes of `RedisConnection`.

    def __init__(self, address: tuple[str, int]) -> None:
        self._address = address
        self._writer: asyncio.StreamWriter | None = None

    @property
    def is_open(self) -> bool:
        return self._writer is not None

    async def open(self) -> None:
        self._reader, self._writer = await asyncio.open_connection(*self._address)

    async def call(self, *command: Any) -> Any:
        reply = (await self.calls(command))[0]
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def calls(self, *commands: Any) -> list[Any]:
        assert self._writer is not None
        parts = []
        for command in commands:
            arguments = [w if isinstance(w, bytes) else str(w).encode() for w in command]
            parts.append(b"*%d\r\n" % len(arguments))
            parts += [b"$%d\r\n%s\r\n" % (len(w), w) for w in arguments]
        self._writer.write(b"".join(parts))
        return [await self._read_reply() for _ in commands]

    async def _read_reply(self) -> Any:
        line = await self._reader.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest.decode()
        if kind == b"-":
            return rx.ResponseError(rest.decode())
        if kind == b":":
            return int(rest)
        if kind == b"$":
            size = int(rest)
            if size < 0:
                return None
            return (await self._reader.readexactly(size + 2))[:-2].decode("latin-1")
        return None if rest == b"-1" else [await self._read_reply() for _ in range(int(rest))]

    async def close(self) -> None:
        if self._writer is not None:
            self._writer.close()
            self._writer = None


class BareModel(RedisModel):
    """The redis-model target, with minimal RESP clients instead of redis-py."""

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> Any:
        return MinimalRespConnection(self.env.address(node, seen_from=client_host))


def measure_simulation_speed(target: str, rate: float, time_limit_s: float) -> tuple[float, float]:
    """Return simulated seconds and successful operations, each per second of wall time."""
    spec = Spec(
        target=target,
        environment="simulated",
        workload="register",
        concurrency=CLIENTS,
        rate=rate,
        time_limit_s=time_limit_s,
        seed=1,
    )
    with tempfile.TemporaryDirectory() as folder:
        run = Run(Path(folder) / "run")
        began = time.perf_counter()
        execute(spec, run)
        took = time.perf_counter() - began
        lines = run.history.read_bytes().splitlines()
    assert not any(b"the client crashed" in line for line in lines), lines[-1]
    done = sum(b'"type":"ok"' in line for line in lines)
    return time_limit_s / took, done / took


def time_command(environment: str, options: Sequence[str]) -> float:
    """Return the seconds until a run's report is written."""
    with tempfile.TemporaryDirectory() as folder:
        argv = [sys.executable, "-m", "harness", "run", "--env", environment, *options]
        began = time.time()  # noqa: TID251 - the clock of the report's modification time
        ended = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)
        if ended.returncode not in CODES.values():
            sys.exit(f"{' '.join(argv)} has no verdict: {ended.stderr}")
        report = Run(Path(folder) / "results" / "latest").report
        return report.stat().st_mtime - began


def compare_sentinel_runs(binary: str | None, seconds: float, rounds: int) -> None:
    """Print how long a Sentinel run takes in real time and in the simulator, and the ratio."""
    common = [
        *SENTINEL_RUN,
        "--time-limit",
        str(seconds),
        *(["--binary", binary] if binary else []),
    ]
    for label, rate in (("the default rate", []), ("100 ops/s", ["--rate", "100"])):
        local, simulated = [], []
        for seed in range(1, rounds + 1):
            options = [*common, *rate, "--seed", str(seed)]
            local.append(time_command("local", options))
            simulated.append(time_command("simulated", options))
        local_s = statistics.median(local)
        simulated_s = statistics.median(simulated)
        print(
            f"Sentinel at {label}: {local_s:.1f} s in real time, {simulated_s:.1f} s simulated; "
            f"ratio {local_s / simulated_s:.1f}"
        )


def measure_run(worker: subprocess.Popen[str], fields: dict[str, Any]) -> tuple[float, int]:
    """Return the CPU seconds and the number of client operations of one run on a worker."""
    assert worker.stdin is not None
    assert worker.stdout is not None
    print(json.dumps(fields), file=worker.stdin, flush=True)
    reply = worker.stdout.readline().split()
    if not reply:
        sys.exit(f"an installation could not run {fields}")
    return float(reply[0]), int(reply[1])


def compare_installations(others: Sequence[str], rounds: int) -> None:
    """Print this installation's CPU time per operation, and its ratio to that of the others."""
    with ExitStack() as stack:
        workers = [
            # -P keeps the working directory, which may be a checkout, off the import path.
            stack.enter_context(
                subprocess.Popen(
                    [python, "-P", "-c", WORKER],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            )
            for python in (sys.executable, *others)
        ]
        for worker in workers:  # imports most modules
            for fields in CASES["hunt mix"]:
                measure_run(worker, {"workload": fields["workload"], "time_limit_s": 0.05})
        for name, cases in CASES.items():
            runs = [
                [measure_run(worker, {**fields, "seed": seed}) for worker in workers]
                for seed, fields in enumerate(cases * rounds, 1)
            ]
            costs = []
            for python, own_runs in zip(("this", *others), zip(*runs, strict=True), strict=True):
                seconds, operations = map(sum, zip(*own_runs, strict=True))
                costs.append(seconds / operations)
                print(
                    f"{name}, {python}: {operations} operations, {costs[-1] * 1e6:.0f} µs each; "
                    f"ratio {costs[0] / costs[-1]:.2f}"
                )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=30.0, help="simulated, of the first part")
    parser.add_argument(
        "--against", action="append", metavar="PYTHON", help="another installation's interpreter"
    )
    parser.add_argument("--sentinel", action="store_true", help="time runs on real Sentinels")
    parser.add_argument("--binary", type=os.path.abspath, help="the server for --sentinel")
    args = parser.parse_args()
    if args.sentinel:
        compare_sentinel_runs(args.binary, args.seconds, args.rounds)
        return
    if args.against:
        compare_installations(args.against, args.rounds)
        return
    factors = [
        measure_simulation_speed("redis-model", 100, args.seconds)[0] for _ in range(args.rounds)
    ]
    redis_py, bare = [], []
    for _ in range(args.rounds):
        redis_py.append(measure_simulation_speed("redis-model", 0, 0.5)[1])
        bare.append(measure_simulation_speed("__main__:BareModel", 0, 0.5)[1])
    redis_py_rate, bare_rate = statistics.median(redis_py), statistics.median(bare)
    print(f"at 100 ops/s: {statistics.median(factors):.1f} x real time")
    print(f"flat out, redis-py's connection: {redis_py_rate:.0f} ops per second of wall time")
    print(f"flat out, a bare client:         {bare_rate:.0f} ops per second of wall time")
    print(f"redis-py / bare: {redis_py_rate / bare_rate:.2f}")


if __name__ == "__main__":
    main()
