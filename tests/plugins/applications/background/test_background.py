"""Test databases that run as background daemons, used through the command line."""

import asyncio
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import redis
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.environments.ports import LOOPBACK, accepts_connections
from harness.errors import Unreachable, UsageError
from harness.plugins.applications.background.launcher import request, stop_background_database
from harness.plugins.applications.background.state_file import (
    DatabaseState,
    StateFile,
    boot_id,
    find_database,
)
from tests.conftest import processes_using_folder
from tests.support.conditions import wait_until
from tests.support.exploration import amount, soak
from tests.support.manual_examples import documented_file
from tests.support.runs.background import Harness, start_database
from tests.support.runs.background import harness as harness

DAEMON = "harness.plugins.applications.background.daemon"


@pytest.mark.real
def test_killed_primary_restarts_empty_and_the_lost_write_is_reported(harness: Harness) -> None:
    details = start_database(harness, "--nodes", "2")
    assert details["name"] == "shop"
    client = redis.Redis.from_url(details["variables"]["REDIS_URL"], socket_timeout=5)
    assert client.set("stock", 7)
    again = harness("up")
    assert again.returncode == 254
    assert "database 'shop' is already running" in again.stderr
    assert harness("up", "--export").stdout == "false\n", "the output must make `eval` fail"
    exported = harness("up", "--reuse", "--export").stdout
    assert f"export REDIS_URL={details['variables']['REDIS_URL']}\n" in exported
    assert harness("fault", "kill", "primary").stdout == "1  kill: n1, the primary, was killed\n"
    with pytest.raises(redis.ConnectionError):
        client.get("stock")
    refused = harness("fault", "kill", "primary")
    assert refused.returncode == 254
    assert "no node is known to be the primary" in refused.stderr, "must not kill the replica"
    assert harness("heal").stdout.startswith("1  kill healed: the process died")
    assert client.get("stock") is None, "the node runs without persistence"
    down = harness("down")
    assert down.returncode == 1
    assert re.search(r"invalid +kept-writes: .*SET stock 7", down.stdout)
    assert "faults kill" in down.stdout
    assert "no database is running" in harness("down").stderr


@pytest.mark.real
def test_documented_example_that_kills_a_primary_passes(
    harness: Harness, nothing_left: Path
) -> None:
    example = documented_file("docs/guides/my-application.md", "orders_test.py")
    (nothing_left / "shop" / "test_shop.py").write_text(example)
    # If the Sentinels are slow, the primary restarts before a failover, and must have its data.
    options = "--target", "sentinel", "--option", "appendonly=yes"
    variables = start_database(harness, *options)["variables"]
    state = str(nothing_left / "state")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider"],
        cwd=nothing_left / "shop",
        env={**os.environ, **variables, "PATH": path, "XDG_STATE_HOME": state},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "1 passed" in result.stdout, result.stdout + result.stderr
    down = harness("down", "-v")
    assert "1 of 1 kill fault had an effect" in down.stdout
    assert down.returncode == 0, down.stdout


def active_faults(variables: dict[str, str]) -> list[Any]:
    headers = {"Authorization": f"Bearer {variables['HARNESS_TOKEN']}"}
    with contextlib.closing(HTTPConnection(urlsplit(variables["HARNESS_URL"]).netloc)) as http:
        http.request("GET", "/", headers=headers)
        return json.load(http.getresponse())["faults"]


def find_process(folder: Path, module: str) -> int:
    """Return the pid of the one process that runs `module` for the test's folder."""
    (process,) = [p for p in processes_using_folder(folder) if f" {module} " in f"{p} "]
    return int(process.split()[0])


def has_socket(pid: int) -> bool:
    """Return whether a process has opened a socket, besides its standard streams."""
    with contextlib.suppress(FileNotFoundError):  # a file was closed meanwhile
        opened = [fd for fd in Path(f"/proc/{pid}/fd").iterdir() if int(fd.name) > 2]
        return any(os.readlink(fd).startswith("socket:") for fd in opened)
    return False


@pytest.mark.real
def test_a_timed_fault_heals_and_an_interrupted_down_can_be_repeated(
    harness: Harness, nothing_left: Path
) -> None:
    variables = start_database(harness, "--nodes", "2")["variables"]
    begun = json.loads(harness("fault", "pause", "n2", "--for", "1s", "--json").stdout)
    assert begun == {
        "number": 1,
        "fault": "pause",
        "did": {"node": "n2", "was_primary": False},
        "for_s": 1.0,
    }
    wait_until(lambda: not active_faults(variables), 0.1)
    assert harness("heal").stdout == "no fault is active\n"
    state = {"XDG_STATE_HOME": str(nothing_left / "state")}
    daemon_pid = find_process(nothing_left, DAEMON)
    os.kill(daemon_pid, signal.SIGSTOP)  # so that `down` still waits when it is interrupted
    try:
        first = subprocess.Popen(
            [sys.executable, "-m", "harness", "down"],
            cwd=nothing_left / "shop",
            env={**os.environ, **state},
        )
        wait_until(lambda: has_socket(first.pid))
        first.send_signal(signal.SIGINT)
        assert first.wait() == 130
    finally:
        os.kill(daemon_pid, signal.SIGCONT)
    assert "unknown  redis application, faults pause" in harness("down").stdout, "no commands ran"


@pytest.mark.real
@pytest.mark.parametrize("stopped_by", ["request", "signal"])
def test_daemon_records_that_it_is_stopping_before_it_refuses_connections(
    harness: Harness, nothing_left: Path, stopped_by: str
) -> None:
    variables = start_database(harness, "--nodes", "1")["variables"]
    url, token = variables["HARNESS_URL"], variables["HARNESS_TOKEN"]
    port = urlsplit(url).port
    (state_file,) = nothing_left.glob("state/**/shop.json")
    with socket.create_connection((LOOPBACK, port)) as unfinished:
        # The daemon waits for the body of this request, which holds it in mid-shutdown.
        unfinished.sendall(
            f"POST /faults HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {token}\r\n"
            "Content-Length: 2\r\nExpect: 100-continue\r\n\r\n".encode()
        )
        assert unfinished.recv(100).startswith(b"HTTP/1.1 100")
        if stopped_by == "request":
            request(url, token, "DELETE", "/")
        else:
            os.kill(find_process(nothing_left, DAEMON), signal.SIGTERM)
        wait_until(lambda: not asyncio.run(accepts_connections(port)))
        assert json.loads(state_file.read_text())["ending"]
    assert "unknown  redis application" in harness("down").stdout


@pytest.mark.real
def test_concurrent_commands_share_the_startup(harness: Harness) -> None:
    with ThreadPoolExecutor() as pool:
        ups = [*pool.map(lambda _: harness("up", "--reuse", "--export", "--nodes", "1"), range(3))]
    assert [up.returncode for up in ups] == [0, 0, 0], [up.stderr for up in ups]
    assert len({up.stdout for up in ups}) == 1


@pytest.mark.real
def test_up_names_the_results_of_a_database_that_stopped_without_down(
    harness: Harness, nothing_left: Path
) -> None:
    start_database(harness, "--nodes", "1")
    os.kill(find_process(nothing_left, DAEMON), signal.SIGTERM)
    wait_until(lambda: not processes_using_folder(nothing_left), 0.1)
    (results,) = nothing_left.glob("shop/results/redis*/2*/results.json")
    assert f"its results are in {results.parent}" in harness("up", "--nodes", "1").stderr


@pytest.mark.real
@pytest.mark.parametrize(
    ("part", "why"),
    [
        (DAEMON, "its process was killed"),
        ("harness.plugins.applications.proxy.server", "the fault proxy exited unexpectedly"),
        soak("harness.environments.guard", "the guard exited unexpectedly"),
    ],
)
def test_everything_stops_when_a_component_is_killed(
    harness: Harness, nothing_left: Path, part: str, why: str
) -> None:
    start_database(harness, "--nodes", "2")
    os.kill(find_process(nothing_left, part), signal.SIGKILL)
    wait_until(lambda: not processes_using_folder(nothing_left), 0.1)
    assert "has stopped" in harness("fault", "kill").stderr
    down = harness("down")
    assert down.returncode in (253, 255)
    assert why in down.stderr
    assert [*nothing_left.glob("shop/results/*/*/data/*")] == []


@pytest.mark.real
def test_up_reports_why_the_previous_database_failed(harness: Harness, nothing_left: Path) -> None:
    start_database(harness, "--nodes", "1")
    os.kill(find_process(nothing_left, "harness.environments.guard"), signal.SIGKILL)
    wait_until(lambda: not processes_using_folder(nothing_left), 0.1)
    assert "failed: the guard exited unexpectedly" in harness("up", "--nodes", "1").stderr


@pytest.mark.real
def test_writes_during_shutdown_are_not_reported_as_lost(harness: Harness) -> None:
    details = start_database(harness, "--nodes", "1")
    disconnected, is_working = [], threading.Event()

    def work() -> None:
        client = redis.Redis.from_url(details["variables"]["REDIS_URL"], socket_timeout=5)
        try:
            while True:
                client.rpush("jobs", 1)
                client.lpop("jobs")
                if client.incr("done") == 100:
                    is_working.set()
        except redis.ConnectionError:
            disconnected.append(True)

    worker = threading.Thread(target=work)
    worker.start()
    assert is_working.wait(60)
    down = harness("down")
    worker.join(10)
    assert disconnected
    assert down.returncode == 0, down.stdout


@pytest.mark.real
def test_failed_up_reports_the_reason_and_leaves_no_state_file(
    harness: Harness, nothing_left: Path
) -> None:
    failed = harness("up", "--option", "maxmemory=nonsense")
    assert failed.returncode == 254
    assert re.fullmatch(r"(starting .*\n)*harness: .*maxmemory.*\n", failed.stderr)
    assert [*nothing_left.glob("state/**/*.json")] == []


@settings(max_examples=amount(30, 500))
@given(st.binary(min_size=1, max_size=60).map(lambda name: os.fsdecode(name.replace(b"\0", b"/"))))
def test_every_name_has_a_file_of_its_own(
    tmp_path_factory: pytest.TempPathFactory, name: str
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        entry = StateFile(name)
        assert entry.claim()
        assert StateFile(name).is_running
        assert find_database(name).path == entry.path
        assert find_database(name).name == name
        entry.remove()
        assert not StateFile(name).is_running


def test_database_is_found_only_from_its_own_parent_or_child_folders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even a sole running database is not the default elsewhere: someone else may be using it."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    entry = StateFile("shop")
    assert entry.claim()
    entry.write(DatabaseState(run=str(tmp_path / "shop" / "results" / "redis" / "today")))
    for folder in ("shop/tests", "other", "."):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        monkeypatch.chdir(tmp_path / folder)
        if folder == "other":
            with pytest.raises(UsageError, match="in this folder; pass --name with one of: shop"):
                find_database(None)
        else:
            assert find_database(None).path == entry.path
    entry.remove()


def test_a_reboot_is_distinguished_from_a_killed_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    (tmp_path / "run" / "data").mkdir(parents=True)
    for started, why in (
        (boot_id(), "its process was killed"),
        ("before", "the machine was restart"),
    ):
        entry = StateFile("shop")
        assert entry.claim()
        entry.write(
            DatabaseState(run=str(tmp_path / "run"), url="http://127.0.0.1:1", boot=started)
        )
        os.close(entry._locked_fd)  # releases the lock, as the OS does when a process dies
        with pytest.raises(Unreachable, match=why):
            stop_background_database(StateFile("shop"))
    assert not (tmp_path / "run" / "data").exists()
