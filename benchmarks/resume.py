"""Measure how long writes stall after a failure in the simulated MemoryDB reference.

    python benchmarks/resume.py [--rounds 200]

Uses the default lease and backoff. After losing a log replica (the leader in every other round),
writes should resume within 300 ms. After losing the primary, the bound is the sum of backoff,
jitter and one election.
"""

import argparse
import asyncio
import tempfile
from pathlib import Path
from typing import Any

import redis.exceptions as rx

from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.redis.client import ConnectFailed
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import ROLE_CHECK_INTERVAL_S
from targets.memorydb_py.target import AZS, MemoryDB
from targets.memorydb_py.thresholds import DEFAULTS

RETRY_INTERVAL_S = 0.005
LOG_BOUND_MS = 300
ELECTION_MS = DEFAULTS.backoff_jitter_ms + ROLE_CHECK_INTERVAL_S * 1000 + LOG_BOUND_MS
RETRYABLE_ERRORS = (ConnectFailed, rx.RedisError, OSError, TimeoutError)


async def write_until_accepted(target: Any, nodes: list[str]) -> None:
    """Send a write to each of the nodes in turn, until one accepts it."""
    while True:
        for node in nodes:
            connection = target.open_to(node, "c1")
            try:
                await connection.open()
                await connection.call("SET", "a", 1)
                return
            except RETRYABLE_ERRORS:
                pass
            finally:
                await connection.close()
        await asyncio.sleep(RETRY_INTERVAL_S)


async def current_log_leader(env: Any) -> str:
    """Return the log replica (AZ) that most recently logged that it is the leader."""
    lines = []
    for az in AZS:
        log = env._run_dir / "logs" / env.processes[az] / f"{az}.log"
        for line in log.read_text().splitlines():
            if "leads the log" in line:
                lines.append((float(line.split()[0]), az))
    return max(lines)[1]


async def measure_az_failure(env: Any, target: Any, how: str, rounds: int) -> list[float]:
    """Kill or partition one log replica per round; return each write stall in ms."""
    took = []
    for i in range(rounds):
        primary = target.topology().shards[0].primary
        az = await current_log_leader(env) if i % 2 == 0 else AZS[i // 2 % 3]
        connection = target.open_to(primary, "c1")
        await connection.open()
        if how == "kill":
            await env.kill(az)
        else:
            others = frozenset(p for p in env.processes if p != az)
            await env.network.apply({az: others} | {p: frozenset({az}) for p in others})
        began = env.now()
        await connection.call("SET", "a", i)
        took.append((env.now() - began) / 1e6)
        await connection.close()
        if how == "kill":
            await target.restart(az)
        await env.network.heal()
        await target.settle(20)
        await asyncio.sleep(0.5)
    return took


async def measure_primary_failure(env: Any, target: Any, how: str, rounds: int) -> list[float]:
    """Kill or partition the primary in each round; return each write stall in ms."""
    took = []
    for _ in range(rounds):
        await target.settle(20)
        primary = target.topology().shards[0].primary
        if how == "kill":
            await env.kill(primary)
        else:
            await env.network.apply(
                {primary: frozenset(AZS)} | {az: frozenset({primary}) for az in AZS}
            )
        began = env.now()
        await write_until_accepted(target, [n for n in env.nodes if n != primary])
        took.append((env.now() - began) / 1e6)
        if how == "kill":
            await target.restart(primary)
        await env.network.heal()
        await target.settle(20)
        await asyncio.sleep(0.5)
    return took


def print_percentiles(what: str, took: list[float], bound_ms: float) -> None:
    took = sorted(took)
    at = [took[int(len(took) * share)] for share in (0, 0.5, 0.9, 0.99)]
    figures = "".join(f"{ms:>9.1f}" for ms in (*at, took[-1]))
    print(f"{what:34}{figures}{bound_ms:>9.0f}  {'kept' if took[-1] <= bound_ms else 'MISSED'}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=200)
    rounds = parser.parse_args().rounds
    heads = "".join(f"{head:>9}" for head in ("min", "p50", "p90", "p99", "max", "bound"))
    print(f"{f'ms, of {rounds} rounds':34}{heads}")
    primary_bound = Settings().backoff_ms + ELECTION_MS
    for what, play, how, bound in (
        ("an AZ killed", measure_az_failure, "kill", LOG_BOUND_MS),
        ("an AZ cut off", measure_az_failure, "cut", LOG_BOUND_MS),
        ("the primary killed", measure_primary_failure, "kill", primary_bound),
        ("the primary cut off from the log", measure_primary_failure, "cut", primary_bound),
    ):
        with tempfile.TemporaryDirectory() as folder:
            env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=Path(folder), seed=1))
            target = MemoryDB(env, TargetOptions(timeout_s=5.0))

            async def run_scenario(
                env: Any = env,
                target: Any = target,
                play: Any = play,
                how: str = how,
                what: str = what,
                bound: float = bound,
            ) -> None:
                await env.open()
                await target.start()
                print_percentiles(what, await play(env, target, how, rounds), bound)
                await target.close()
                await env.close()

            env.run(run_scenario())


if __name__ == "__main__":
    main()
