"""Tests the `keyspace` workload, whose reads cover all keys of a node."""

import asyncio

import pytest
import redis.exceptions as rx

from harness.history.operations import Op
from harness.redis.client import Credentials, RedisConnection, outcome_of
from harness.redis.workloads.keyspace import Keyspace
from harness.workloads.base import WorkloadOptions


@pytest.mark.parametrize("f", ["read", "size", "any"])
def test_keyspace_reads_are_not_sent_to_a_node_that_imports_the_slot(f: str) -> None:
    connection = RedisConnection(("127.0.0.1", 1), Credentials(), 0.1)
    connection.asking = True  # as after an ASK redirect
    workload = Keyspace(WorkloadOptions(nodes=("n1", "n2"), concurrency=1))
    with pytest.raises(rx.ResponseError) as raised:
        asyncio.run(workload.apply(connection, Op(0, 0, "invoke", 0, f, [0, None])))
    assert outcome_of(raised.value, read=True) == (
        "fail",
        "TRYAGAIN the keys are split between two nodes while their slot is migrating",
    )
