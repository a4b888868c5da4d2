"""Measure the simulation's speed relative to real time, and the cost of redis-py in it.

    python benchmarks/simulation.py [--rounds 5] [--seconds 30]

Runs the `register` workload without faults on three redis-model nodes with 20 clients; checking is
not timed. Rounds alternate between redis-py's connection, as the harness uses it, and a minimal
client on asyncio streams, and the medians are compared.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

import redis.exceptions as rx

from harness.pipeline import execute
from harness.results import Run
from harness.spec import Spec
from targets.replicated.redis_model.target import RedisModel

CLIENTS = 20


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
            arguments = [str(w).encode() for w in command]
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
            return None if size < 0 else (await self._reader.readexactly(size + 2))[:-2].decode()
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


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=30.0, help="simulated, of the first part")
    args = parser.parse_args()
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
