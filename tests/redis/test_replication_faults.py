"""`cut-replication`, `shutdown` and `config-set` on real servers that require an ACL user."""

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from harness.plugins.applications.background.database import Database
from harness.spec import Spec
from tests.support.conditions import wait_until
from tests.support.exploration import soak

pytestmark = pytest.mark.real

USER, PASSWORD = "app", 'two "words"'


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    folder: Path = tmp_path_factory.mktemp("servers")
    options = {"user": "default off", "repl-diskless-sync": "no"}
    spec = Spec(target="redis", nodes=2, username=USER, options=options)
    with Database(spec, folder, password=PASSWORD) as started:
        yield started


def send(database: Database, node: str, *command: Any) -> Any:
    with redis.Redis(*database.address(node), username=USER, password=PASSWORD) as client:
        return client.execute_command(*command)


def replicate(database: Database, key: str) -> tuple[int, int]:
    """Write a large value and wait for it on the replica; return the full and partial syncs."""
    value = b"x" * 5000
    send(database, "n1", "SET", key, value)
    wait_until(lambda: send(database, "n2", "GET", key) == value)
    stats = send(database, "n1", "INFO", "stats")
    return stats["sync_full"], stats["sync_partial_ok"]


def test_the_default_user_is_off(database: Database) -> None:
    client = redis.Redis(*database.address("n1"), password=PASSWORD, retry=None)
    with client, pytest.raises(redis.AuthenticationError):
        client.ping()


def test_a_cut_inside_a_value_leads_to_a_partial_resynchronization(database: Database) -> None:
    full, partial = replicate(database, "before the cut")
    with database.fault("cut-replication", after_bytes=2500) as fault:
        assert replicate(database, "cut") == (full, partial + 1)
    assert fault["effect"] == {"connections": 1}


def test_a_replica_resumes_from_the_snapshot_of_its_shutdown(database: Database) -> None:
    full, partial = replicate(database, "before the shutdown")
    with database.fault("shutdown", victim="n2", mode="save") as fault:
        assert fault["command"] == "SHUTDOWN SAVE"
    assert fault["effect"] == {"node": "n2", "exit_code": 0, "graceful": True}
    assert replicate(database, "after the shutdown") == (full, partial + 1)


def test_a_setting_that_has_the_faults_value_gets_another(database: Database) -> None:
    with database.fault("config-set", victim="n1", setting="appendonly"):
        assert send(database, "n1", "INFO", "persistence")["aof_enabled"] == 1
    assert send(database, "n1", "INFO", "persistence")["aof_enabled"] == 0


def test_the_memory_limit_is_reached_at_once(database: Database) -> None:
    limited = database.fault("config-set", victim="n1", setting="maxmemory")
    with limited, pytest.raises(redis.OutOfMemoryError):
        send(database, "n1", "SET", "large", "x" * 200_000)


@pytest.mark.parametrize("death", [soak("kill"), "shutdown"])
def test_a_dead_server_refuses_connections_and_loses_its_faults(
    database: Database, death: str
) -> None:
    setting = "min-replicas-to-write"
    endpoint = database.variables["REDIS_HOST"], int(database.variables["REDIS_PORT"])
    changed = database.fault("config-set", victim="n1", setting=setting)
    with changed as fault, database.fault(death, victim="n1"):
        for address in endpoint, database.address("n1"):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address).close()
    assert "died_after_ms" in fault["effect"]
    socket.create_connection(endpoint).close()
    assert send(database, "n1", "SET", "after the restart", 1)
