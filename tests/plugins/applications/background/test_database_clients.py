"""Cluster and Sentinel clients can discover and reach the nodes of a `Database`."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis.exceptions as rx
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

from harness.plugins.applications.background.database import Database
from harness.spec import Spec

pytestmark = pytest.mark.real


def retry_until_success(call: Callable[[], Any]) -> Any:
    """Retry `call` on Redis and socket errors for up to 60 s, and return its result."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return call()
        except rx.RedisError, OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def cluster_client(database: Database) -> Any:
    return RedisCluster(*database.address("n1"), socket_timeout=1)


def sentinel_client(database: Database) -> Any:
    sentinel = Sentinel([database.address(f"sentinel{i}") for i in (1, 2, 3)], socket_timeout=1)
    (name,) = sentinel.sentinels[0].sentinel_masters()
    return sentinel.master_for(name, socket_timeout=1)


@pytest.mark.parametrize(
    ("spec", "client_of"),
    [
        (Spec(target="cluster", nodes=6, options={"shards": "3"}), cluster_client),
        (Spec(target="sentinel", nodes=3), sentinel_client),
    ],
    ids=["cluster", "sentinel"],
)
def test_client_with_node_discovery_survives_a_killed_primary(
    tmp_path: Path, spec: Spec, client_of: Callable[[Database], Any]
) -> None:
    """These clients connect to the addresses that the servers announce.

    Connections to those addresses must be served, not reset.
    """
    with Database(spec, tmp_path) as database:
        client = client_of(database)
        assert client.set("a", 1)
        old = database.primary()
        with database.fault("kill", victim=old) as done:
            assert done["node"] == old
            assert retry_until_success(lambda: client.set("a", 2))
        assert client.get("a") == b"2"
