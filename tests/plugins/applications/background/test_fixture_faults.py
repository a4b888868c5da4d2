"""How the pytest fixtures heal faults, isolate tests, and report faults that cannot work."""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import redis

from consistency_harness import pytest_plugin
from harness.errors import UsageError
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.background.fixture_controller import FixtureController
from harness.plugins.applications.background.launcher import request
from harness.plugins.applications.cli import background
from harness.spec import Spec

pytestmark = pytest.mark.xdist_group("fixture-faults")


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    with Database(Spec(target="redis", nodes=1), tmp_path_factory.mktemp("database")) as running:
        yield running


def connect(database: Database) -> socket.socket:
    return socket.create_connection(database.address("n1"), timeout=30)


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.real
def test_a_dead_connection_does_not_reach_the_next_test(database: Database) -> None:
    def blocked_clients() -> Any:
        with redis.Redis.from_url(database.url) as client:
            return client.info()["blocked_clients"]

    with connect(database) as worker:
        worker.sendall(b"BLPOP q 0\r\n")
        wait_until(lambda: blocked_clients() == 1)
        with database.fault("half-open", victim="primary"):
            pass
    database.heal()
    assert blocked_clients() == 1
    next_test = Mock(fixturenames=())
    next_test.iter_markers_with_node.return_value = iter(())
    next_test.config.stash = {pytest_plugin.SHARED_DATABASES: {"shared": database}}
    pytest_plugin.pytest_runtest_setup(next_test)
    wait_until(lambda: blocked_clients() == 0)


@pytest.mark.real
def test_a_transaction_that_began_before_the_fault_is_executed(database: Database) -> None:
    with connect(database) as client:
        client.sendall(b"MULTI\r\n")
        assert client.recv(99) == b"+OK\r\n"
        with database.fault("command", action="drop-reply", command="@write", count=2) as fault:
            client.sendall(b"INCR m\r\nINCR m\r\nEXEC\r\n")
            with pytest.raises(ConnectionResetError):
                client.recv(99)
    assert fault["effect"] == {"matched": 2, "affected": 1}
    with redis.Redis.from_url(database.url) as reader:
        assert reader.get("m") == b"2"


@pytest.mark.real
def test_a_fault_healed_over_http_still_reports_that_nothing_matched(database: Database) -> None:
    variables = database.variables
    with (
        pytest.warns(UserWarning, match="matched no command") as warned,
        database.fault("command", error="OOM", command="INCR") as fault,
    ):
        request(variables["HARNESS_URL"], variables["HARNESS_TOKEN"], "DELETE", "/faults", None)
    assert fault["effect"] == {"matched": 0, "affected": 0}
    assert Path(warned[0].filename) == Path(__file__)


def test_harness_heal_prints_the_warning(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    healed = {"number": 1, "fault": "command", "effective": False, "effect": {}, "warning": "why"}
    monkeypatch.setattr(background, "find_database", Mock())
    monkeypatch.setattr(background, "send_control_request", Mock(return_value=[healed]))
    background.heal.callback(None, None, False)
    assert "warning: 1  command: why" in capsys.readouterr().err


def test_the_fixture_refuses_the_command_fault_on_tls_servers() -> None:
    attached: Any = SimpleNamespace(spec=SimpleNamespace(tls=True), env=object())
    with pytest.raises(UsageError, match="does not decrypt TLS"):
        asyncio.run(FixtureController(attached).inject("command n1", {}, None))
