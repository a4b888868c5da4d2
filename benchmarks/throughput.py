"""Compare the harness's throughput with a bare loop of redis-py's asyncio client.

Rounds of four variants alternate against one redis-server, with concurrency 20 and no faults:

- bare: 20 tasks, each with its own `redis.asyncio.Redis`, alternate GET and SET without a proxy.
- mix: like `bare`, but with the commands of the `register` workload.
- harness: the `register` workload through generator, interpreter, history file and fault proxy.
- direct: harness clients without the proxy, to show the cost of the proxy.

Prints the median operations per second of each variant, and their ratios.
"""

import argparse
import asyncio
import random
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from redis.asyncio import Redis

from harness.db import Database, TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.generators import TimeLimit, seconds
from harness.history.recorder import Recorder
from harness.nemesis.nemesis import Nemesis
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.redis.bindings.register import _CAS
from harness.redis.client import RedisConnection
from harness.redis.client.worker import RedisWorker
from harness.registry import load
from harness.running.execution.interpreter import Interpreter
from harness.running.execution.worker import WorkerOptions
from harness.running.resolution.resolving import make_workload
from harness.spec import Spec
from harness.topology import Topology

CONCURRENCY = 20


async def measure_bare_client(address: tuple[str, int], duration: float, mixed: bool) -> float:
    counts = [0] * CONCURRENCY

    async def run_client(i: int) -> None:
        client = Redis(host=address[0], port=address[1])
        rng = random.Random(i)
        end = time.monotonic() + duration
        key = f"bare{i % 4}"
        while time.monotonic() < end:
            choice = rng.randrange(8) if mixed else (0 if counts[i] % 2 else 3)
            if choice < 3:
                await client.get(key)
            elif choice < 5:
                await client.set(key, counts[i])
            elif choice < 7:
                await client.eval(_CAS, 1, key, counts[i], counts[i] + 1)
            else:
                pipeline: Any = client.pipeline(transaction=True)
                async with pipeline as p:
                    await p.watch(key)
                    await p.get(key)
                    await p.unwatch()
            counts[i] += 1
        await client.aclose()

    started = time.monotonic()
    await asyncio.gather(*(run_client(i) for i in range(CONCURRENCY)))
    return sum(counts) / (time.monotonic() - started)


class DirectRouter:
    """Connects clients to the server's own port, bypassing the fault proxy."""

    def __init__(self, target: Any) -> None:
        self._target = target

    def topology(self) -> Topology:
        return self._target.topology()  # type: ignore[no-any-return]

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        return RedisConnection(
            self._target.env.control_address(node), self._target.options.credentials, 1.0
        )


async def measure_harness_client(
    target: Any, folder: Path, duration: float, direct: bool, round: int
) -> float:
    """Run the `register` workload; return the successful operations per second."""
    env = target.env
    workload = make_workload(
        Spec(concurrency=CONCURRENCY),
        env.nodes,
        target.describe(),
        prefix=f"x{round}{direct}:",
        promises=target.features.promises,
    )
    router = DirectRouter(target) if direct else target

    def make_client(worker: int) -> RedisWorker:
        host = env.client_hosts[worker % 3]
        options = WorkerOptions(host=host, timeout_s=1.0, keys_of=workload.keys_of)
        return RedisWorker(router, workload, options)

    outcomes: Counter[str] = Counter()
    recorder = Recorder(
        folder / f"history-{round}-{direct}.jsonl", emit=lambda op: outcomes.update([op.type])
    )
    generator = TimeLimit(workload.generator(), seconds(duration))
    base = env.now()
    nemesis = Nemesis([], System(env, target))
    await Interpreter(
        generator,
        CONCURRENCY,
        make_client,
        nemesis,
        record=recorder,
        now=lambda: env.now() - base,
        stream=lambda name: stream(round, name),
    ).run()
    recorder.close()
    return outcomes["ok"] / duration


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--binary", default=None)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=Path(folder)))
        target: Database = load("harness.targets", "redis")(env, TargetOptions(binary=args.binary))
        try:
            await env.open()
            await target.start()
            address = env.control_address("n1")
            measure: dict[str, Callable[[int], Awaitable[float]]] = {
                "bare": lambda _: measure_bare_client(address, args.seconds, False),
                "mix": lambda _: measure_bare_client(address, args.seconds, True),
                "harness": lambda r: measure_harness_client(
                    target, Path(folder), args.seconds, False, r
                ),
                "direct": lambda r: measure_harness_client(
                    target, Path(folder), args.seconds, True, r
                ),
            }
            rates: dict[str, list[float]] = {name: [] for name in measure}
            for r in range(args.rounds):
                for name, run in measure.items():
                    rates[name].append(await run(r))
        finally:
            await env.close()
    print(
        f"{target.describe().version}, concurrency {CONCURRENCY}, "
        f"{args.rounds} rounds of {args.seconds:g} s"
    )
    for name, values in rates.items():
        print(
            f"{name:8} {statistics.median(values):8.0f} ops/s  "
            f"({min(values):.0f} to {max(values):.0f})"
        )
    for a, b in (("harness", "bare"), ("harness", "mix"), ("harness", "direct")):
        ratios = [x / y for x, y in zip(rates[a], rates[b], strict=True)]
        print(f"{a} / {b}: {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    asyncio.run(main())
