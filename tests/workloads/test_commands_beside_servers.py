"""The commands that the workload draws, one after the other on real servers: the model of each
version explains every reply."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from harness.clients import RedisConnection
from harness.inputs.credentials import Credentials
from tests.support.drawn import operations, unexplained
from tests.support.exploration import amount, seeds
from tests.support.live import redis_server

pytestmark = pytest.mark.real

OPERATIONS = amount(1500)
VERSIONS = {"redis-6.2": "redis 6.2", "redis-7.0": "redis 7.0", "valkey-9.1": "valkey 9.1"}


@pytest.mark.parametrize("seed", seeds(1, nightly=1))
@pytest.mark.parametrize("name", VERSIONS)
def test_the_model_explains_every_reply_of_a_server(tmp_path: Path, name: str, seed: int) -> None:
    async def drawn(port: int) -> list[object]:
        connection = RedisConnection(("127.0.0.1", port), Credentials(), 5.0)
        await connection.open()
        ops = await operations(connection, VERSIONS[name], seed, OPERATIONS)
        await connection.close()
        return unexplained(ops, VERSIONS[name])

    with redis_server(tmp_path, version=name) as port:
        assert not asyncio.run(drawn(port))
