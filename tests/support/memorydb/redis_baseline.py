"""The live Redis with which tests compare a node's commands."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.environments.ports import PortReservations
from tests.support.live_redis import Redis, redis_server

# CLIENT SETINFO was added in Redis 7.2; Redis' table has no subcommands of DEBUG.
NOT_IN_REDIS_7_0 = {
    b"CLIENT|SETINFO",
    b"DEBUG",
    b"DEBUG|DIGEST",
    b"DEBUG|HELP",
    b"CLUSTER|MIGRATESLOTS",
    b"CLUSTER|GETSLOTMIGRATIONS",
    b"CLUSTER|CANCELSLOTMIGRATIONS",
    b"MONITOR-SCRIPTS",
}


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    folder: Path = tmp_path_factory.mktemp("cluster")
    ports = PortReservations()  # the default bus port, port + 10,000, is not reserved
    cluster = "--cluster-enabled", "yes", "--cluster-port", str(ports.take())
    with (
        contextlib.closing(ports),
        redis_server(folder, *cluster, "--enable-debug-command", "local") as number,
    ):
        redis = Redis(number)
        redis.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
        while b"cluster_state:ok" not in redis.call("CLUSTER", "INFO"):
            pass
        redis.close()
        yield number
