"""Sends generated commands sequentially to real servers, and compares replies with the model.

The model of each server version must predict every reply.
"""

import asyncio
from pathlib import Path

import pytest

from harness.inputs.credentials import Credentials
from harness.redis.client import RedisConnection, error_code
from targets.engine.models.sequential import CommandModel
from tests.support.exploration import amount, seeds, soak
from tests.support.generated_commands import model_mismatches, run_generated_operations
from tests.support.live_redis import redis_server

pytestmark = pytest.mark.real

OPERATIONS = amount(1500)
VERSIONS = {"redis-6.2": "redis 6.2", "redis-7.0": "redis 7.0", "valkey-9.1": "valkey 9.1"}
# Redis 6.2.6 can crash when it changes the encoding of a sorted set, which no model should predict.
OPTIONS = {"redis-6.2": ("--zset-max-ziplist-value", "1mb")}


@pytest.mark.parametrize("seed", seeds(1, nightly=1))
@pytest.mark.parametrize("name", [soak("redis-6.2"), "redis-7.0", "valkey-9.1"])
def test_model_matches_every_reply_of_a_real_server(tmp_path: Path, name: str, seed: int) -> None:
    async def find_mismatches(port: int) -> list[object]:
        connection = RedisConnection(("127.0.0.1", port), Credentials(), 5.0)
        await connection.open()
        ops = await run_generated_operations(connection, VERSIONS[name], seed, OPERATIONS)
        await connection.close()
        return model_mismatches(ops, VERSIONS[name])

    with redis_server(tmp_path, *OPTIONS.get(name, ()), version=name) as port:
        assert not asyncio.run(find_mismatches(port))


def test_redis_6_looks_up_a_group_before_it_rejects_extra_arguments(tmp_path: Path) -> None:
    commands = ["XGROUP CREATE stream g 0 MKSTREAM", "SET string 1"] + [
        f"XGROUP {subcommand} {key_and_group} 0 {extra}"
        for subcommand in ("SETID", "CREATE")
        for key_and_group in ("absent g", "string g", "stream absent", "stream g")
        for extra in ("x", "MKSTREAM x", "ENTRIESREAD 1")
    ]
    model = CommandModel.of(VERSIONS["redis-6.2"])

    async def compare(port: int) -> None:
        connection = RedisConnection(("127.0.0.1", port), Credentials(), 5.0)
        await connection.open()
        replies = await connection.calls(*(command.split() for command in commands))
        await connection.close()
        state = model.init()
        for command, reply in zip(commands, replies, strict=True):
            arguments = tuple(command.split())
            if isinstance(reply, Exception):
                assert model.expected_reply(state, arguments, ()) == (
                    ("error", error_code(reply)),
                ), command
            state = model.step(state, "write", (arguments, None), False)

    with redis_server(tmp_path, version="redis-6.2") as port:
        asyncio.run(compare(port))
