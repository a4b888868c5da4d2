"""A client leaves an isolated primary once WAIT reports too few replicas."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.history.operations import Op
from harness.redis.client import worker
from harness.redis.client.write_concern import WriteConcern
from harness.running.execution.worker import WorkerOptions


@pytest.mark.parametrize(("replicas", "outcome"), [(0, "info"), (1, "ok")])
def test_an_unconfirmed_write_is_reported_to_the_discovery(monkeypatch, replicas, outcome):
    op = Op(0, 0, "invoke", 0, "add", [0, 1])
    discovery = Mock(spec=["primary_for", "failed"], primary_for=AsyncMock(return_value="n1"))
    connection = AsyncMock(call=AsyncMock(return_value=replicas))
    monkeypatch.setattr(worker, "configured_for", lambda *_: connection)
    client = worker.RedisWorker(
        Mock(guide=lambda host: discovery),
        Mock(reads=frozenset(), apply=AsyncMock(return_value=op.completed("ok"))),
        WorkerOptions(
            host="c1", timeout_s=60, keys_of=lambda op: ["k"], concern=WriteConcern(replicas=1)
        ),
    )
    assert asyncio.run(client.invoke(op)).type == outcome
    assert discovery.failed.called == (outcome == "info")
