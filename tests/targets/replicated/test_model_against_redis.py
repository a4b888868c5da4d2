"""Compares the Python model of Redis with a real server, and runs it as real processes."""

import asyncio
import random
import socket
from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.pipeline import execute
from harness.results import plan_run
from harness.spec import Spec
from targets.engine.commands import COMMANDS
from targets.replicated.redis_model.target import RedisModel
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.support.exploration import seeds, soak
from tests.support.scripted_runs import NODES, fault, partition

pytestmark = pytest.mark.real

KEYS = ["a", "b", "c"]
VALUE_ARGUMENTS = [
    "0",
    "1",
    "-1",
    "5",
    "-100",
    "x",
    "",
    "01",
    " 1",
    str(2**63 - 1),
    str(-(2**63)),
    str(2**63),
]
# Expiry times, chosen so that no key expires between the replies of the two servers.
EXPIRY_ARGUMENTS = ["0", "-1", "100000", "x", str(2**63 - 1), str(-(2**63))]
SCRIPTS = [
    "return redis.call('GET', KEYS[1])",
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])",
    "return {1, 2.7, 'x', true, false, {3}}",
    "return redis.status_reply('FINE')",
    "return redis.error_reply('MINE it failed')",
    "return {ok = 'x'}",
    "local r = redis.pcall('INCR', KEYS[1]) if type(r) == 'table' then return r.err end return r",
    "return redis.call('TYPE', KEYS[1])",
    "return #KEYS + #ARGV",
    "return redis.call('EXISTS', KEYS[1], KEYS[1])",
    "return redis.call('SADD', KEYS[1], unpack(ARGV))",
    "return tonumber('x')",
]
UNORDERED_REPLY_COMMANDS = {"SMEMBERS"}
# DBSIZE varies because a real server also removes expired keys in the background.
NONDETERMINISTIC_COMMANDS = {"SPOP", "DBSIZE"}
# The tests of the command engine compare every command with a real server. This file needs only a
# few commands, to compare what a server adds to the engine: sessions, transactions and scripts.
DATA_COMMANDS = [
    "APPEND",
    "DBSIZE",
    "DECR",
    "DEL",
    "ECHO",
    "EXISTS",
    "EXPIRE",
    "FLUSHALL",
    "GET",
    "INCR",
    "INCRBY",
    "LLEN",
    "LPOP",
    "LPUSH",
    "LRANGE",
    "PERSIST",
    "PEXPIRE",
    "PEXPIREAT",
    "PING",
    "PTTL",
    "RPUSH",
    "SADD",
    "SCARD",
    "SET",
    "SISMEMBER",
    "SMEMBERS",
    "SPOP",
    "SREM",
    "TTL",
    "TYPE",
    "UNLINK",
]


def random_command(rng: random.Random) -> list[str]:
    """Return a random command whose arguments are often, but not always, valid."""
    kind = rng.random()
    if kind < 0.1:
        script, count = rng.choice(SCRIPTS), rng.randint(0, 2)
        keys = [rng.choice(KEYS) for _ in range(max(count, 1))]
        return [
            "EVAL",
            script,
            str(rng.choice([count, 1, 1, 1])),
            *keys,
            rng.choice(VALUE_ARGUMENTS),
        ]
    if kind < 0.2:
        option = rng.choice(
            [
                [],
                ["NX"],
                ["XX"],
                ["GET"],
                ["KEEPTTL"],
                ["EX", rng.choice(EXPIRY_ARGUMENTS)],
                ["PX", "100000"],
                ["PXAT", "1"],
                ["NX", "XX"],
                ["EX", "90", "PX", "90000"],
                ["XX", "GET", "EX", "50"],
                ["NX", "GET"],
                ["EX"],
                ["foo"],
            ]
        )
        return ["SET", rng.choice(KEYS), rng.choice(VALUE_ARGUMENTS), *option]
    name = rng.choice([p for p in DATA_COMMANDS if p not in NONDETERMINISTIC_COMMANDS])
    if name == "FLUSHALL" and rng.random() < 0.8:
        name = "GET"
    arity = abs(COMMANDS[name.encode()].arity)
    count = max(0, arity - 1 + rng.choice([0, 0, 0, 0, 0, 0, 1, -1]))
    candidates = EXPIRY_ARGUMENTS if "EXPIRE" in name else VALUE_ARGUMENTS
    args = [rng.choice(KEYS)] + [rng.choice(candidates) for _ in range(4)]
    if name in ("DEL", "UNLINK", "EXISTS"):
        args = [rng.choice(KEYS) for _ in range(5)]
    return [name, *args[:count]]


def replies_match(command: list[str], one: Any, other: Any) -> bool:
    if command[0] in UNORDERED_REPLY_COMMANDS and isinstance(one, list) and isinstance(other, list):
        return sorted(one) == sorted(other)
    if command[0] == "TTL" and isinstance(one, int) and one > 0:
        return isinstance(other, int) and abs(one - other) <= 1
    if command[0] == "PTTL" and isinstance(one, int) and one > 0:
        return isinstance(other, int) and abs(one - other) <= 500
    if isinstance(one, Exception) and isinstance(other, Exception) and command[0] == "EVAL":
        # A real server appends the script's name and line number to the error.
        return str(one).split()[:5] == str(other).split()[:5]
    return str(one) == str(other) and type(one) is type(other)


@pytest.mark.parametrize("seed", seeds(1))
def test_the_same_commands_get_the_same_replies(nothing_left: Path, seed: int) -> None:
    async def main() -> None:
        rng = random.Random(seed)
        real_env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=nothing_left / "real"))
        model_env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=nothing_left / "model"))
        real = Redis(real_env, TargetOptions(binary=str(require_server_binary("redis-7.0"))))
        model = RedisModel(model_env, TargetOptions())
        try:
            for env, target in ((real_env, real), (model_env, model)):
                await env.open()
                await target.start()
            real_client, model_client = real.open_to("n1", "c1"), model.open_to("n1", "c1")
            await real_client.open()
            await model_client.open()
            queued: list[list[str]] | None = None
            for _ in range(2500):
                command = random_command(rng)
                if rng.random() < 0.05:
                    command = [rng.choice(["MULTI", "EXEC", "DISCARD"])]
                if rng.random() < 0.02:
                    command = rng.choice([["WATCH", "a"], ["UNWATCH"], ["ECHO"], ["NOSUCH", "x"]])
                expected, actual = (
                    (await real_client.calls(command))[0],
                    (await model_client.calls(command))[0],
                )
                if command[0] == "EXEC" and isinstance(expected, list) and queued is not None:
                    assert len(expected) == len(actual)
                    for each, a, b in zip(queued, expected, actual, strict=True):
                        assert replies_match(each, a, b), (each, a, b)
                else:
                    assert replies_match(command, expected, actual), (command, expected, actual)
                if command[0] in ("EXEC", "DISCARD"):
                    queued = None
                elif command[0] == "MULTI" and queued is None:
                    queued = []
                elif queued is not None and expected == "QUEUED":
                    queued.append(command)
            await real_client.close()
            await model_client.close()
        finally:
            await real_env.close()
            await model_env.close()

    asyncio.run(main())


def run_model(folder: Path, *faults: PlannedFault, **spec_fields: Any) -> Results:
    spec = Spec(target="redis-model", rate=200, **spec_fields)
    planned = plan_run(folder / "results", spec.directory_name)
    execute(spec, planned, plan=Plan(faults=faults) if faults else None)
    return pipeline.judge(planned).results


@pytest.mark.parametrize(("workload", "nemesis"), [("register", "none"), soak("set", "slow")])
def test_model_runs_as_real_processes(nothing_left: Path, workload: str, nemesis: str) -> None:
    seconds = 2 if nemesis == "none" else 5
    results = run_model(nothing_left, workload=workload, nemesis=nemesis, time_limit_s=seconds)
    assert results.valid is True, results.why


def test_real_processes_lose_the_writes_of_a_partitioned_primary(nothing_left: Path) -> None:
    """The primary is partitioned from its replicas for one second before the failover."""
    faults = partition("primary", 0.5, 2.5, "n1", NODES[1:]), fault("failover", 1.5, 2.5, to="n2")
    results = run_model(nothing_left, *faults, workload="set", time_limit_s=3)
    assert results.valid is False, results.why
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why
    assert results.claims["set"].evidence["lost"] > 0


def test_killed_processes_lose_no_write_in_the_append_only_file(nothing_left: Path) -> None:
    kill = fault("kill", 1, 1.5, victim="primary")
    results = run_model(
        nothing_left, kill, workload="set", time_limit_s=3, options={"appendonly": "yes"}
    )
    assert results.valid is True, results.why


def exchange_raw_bytes(address: tuple[str, int], data: bytes) -> bytes:
    """Send bytes to a server and close the sending side; return everything that it replies."""
    with socket.create_connection(address, timeout=30) as s, s.makefile("rb") as replies:
        s.sendall(data)
        s.shutdown(socket.SHUT_WR)
        return replies.read()


RAW_REQUESTS = [
    b"PING\r\n",
    b"ping\n",
    b"\r\n\r\nPING\r\n",
    b"*0\r\nPING\r\n",
    b"*-1\r\nPING\r\n",
    b"*1\r\n:1\r\n",
    b"*x\r\n",
    b"*1\r\n$x\r\n",
    b"*1\r\n$-1\r\n",
    b"*1\r\n$4\r\nPING\r\n" * 3,
    b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n",
    b"SET a 1\r\nGET a\r\nGET",
    b"SET b 1\r\n*1\r\n:1\r\nGET b\r\n",
]


def test_the_same_request_bytes_get_the_same_reply_bytes(nothing_left: Path) -> None:
    async def main() -> None:
        real_env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=nothing_left / "real"))
        model_env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=nothing_left / "model"))
        real = Redis(real_env, TargetOptions(binary=str(require_server_binary("redis-7.0"))))
        model = RedisModel(model_env, TargetOptions())
        try:
            for env, target in ((real_env, real), (model_env, model)):
                await env.open()
                await target.start()
            for data in RAW_REQUESTS:
                from_redis = await asyncio.to_thread(
                    exchange_raw_bytes, real_env.control_address("n1"), data
                )
                from_model = await asyncio.to_thread(
                    exchange_raw_bytes, model_env.control_address("n1"), data
                )
                assert from_redis, data
                assert from_redis == from_model, data
        finally:
            await real_env.close()
            await model_env.close()

    asyncio.run(main())
