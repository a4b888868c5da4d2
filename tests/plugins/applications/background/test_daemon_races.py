"""Commands that meet a background database while it starts or stops.

The tests play the daemon's part. They change its state at the moment when a command sends a request
or begins to wait, so no outcome depends on timing.
"""

import fcntl
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.errors import Unreachable, UsageError
from harness.plugins.applications.background import launcher
from harness.plugins.applications.background.launcher import (
    send_control_request,
    stop_background_database,
)
from harness.plugins.applications.background.state_file import (
    DatabaseState,
    StateFile,
    find_database,
)

SERVING = DatabaseState(run="results", url="http://127.0.0.1:1")
STOPPING = replace(SERVING, ending=True)
STOPPED = replace(STOPPING, ended=True)


class FakeDaemon:
    """Holds the lock on a state file, as a running daemon does."""

    def __init__(self, name="shop", state=SERVING):
        self.file = StateFile(name)
        assert self.file.claim()
        self.file.write(state)

    def exit(self, state=STOPPED):
        if self.file._locked_fd is not None:
            self.file.write(state)
            os.close(self.file._locked_fd)  # releases the lock, as the OS does when a process dies
            self.file._locked_fd = None


@pytest.fixture(autouse=True)
def state_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


@pytest.fixture
def daemon():
    daemon = FakeDaemon()
    yield daemon
    daemon.exit()


@pytest.fixture
def when_waiting(monkeypatch):
    """Return a function that sets what happens when a command next waits for the lock."""
    flock, actions = fcntl.flock, []

    def without_blocking(fd, operation):
        if operation == fcntl.LOCK_EX and actions:
            actions.pop()()
        flock(fd, operation | fcntl.LOCK_NB)  # a wait that would never end fails instead

    monkeypatch.setattr(fcntl, "flock", without_blocking)
    return actions.append


def refuse_requests(monkeypatch, meanwhile=lambda: None):
    def request(*_):
        meanwhile()
        raise ConnectionError("refused")

    monkeypatch.setattr(launcher, "request", request)


@pytest.mark.parametrize("moment", ["before the command", "during the request"])
@pytest.mark.parametrize("has_exited", [False, True])
@pytest.mark.parametrize("command", ["down", "heal"])
def test_a_database_can_begin_to_stop_at_any_moment(
    daemon, when_waiting, monkeypatch, command, has_exited, moment
):
    stop = daemon.exit if has_exited else lambda: daemon.file.write(STOPPING)
    refuse_requests(monkeypatch, stop)
    when_waiting(daemon.exit)
    if moment == "before the command":
        stop()
    if command == "down":
        assert stop_background_database(StateFile("shop")) == STOPPED
        assert not daemon.file.path.exists()
    else:
        with pytest.raises(Unreachable, match="has stopped" if has_exited else "is being stopped"):
            send_control_request(StateFile("shop"), "DELETE", "/faults")


def test_down_does_not_wait_for_a_running_daemon_that_refuses_it(daemon, when_waiting, monkeypatch):
    refuse_requests(monkeypatch)
    with pytest.raises(Unreachable, match="is not responding: refused"):
        stop_background_database(StateFile("shop"))
    assert daemon.file.read() == SERVING


def test_concurrent_downs_both_get_the_final_state(daemon, when_waiting):
    def another_down_wins():
        daemon.exit()
        assert stop_background_database(StateFile("shop")) == STOPPED

    daemon.file.write(STOPPING)
    when_waiting(another_down_wins)
    assert stop_background_database(StateFile("shop")) == STOPPED


def test_down_neither_awaits_nor_removes_the_next_database(daemon, when_waiting):
    successor = StateFile("shop")

    def successor_wins():
        daemon.exit()
        assert successor.claim()
        assert successor.renew()
        successor.write(SERVING)

    daemon.file.write(STOPPING)
    when_waiting(successor_wins)
    assert stop_background_database(StateFile("shop")) == STOPPED
    assert successor.read() == SERVING
    successor.remove()


def test_a_request_waits_for_the_startup(daemon, monkeypatch):
    daemon.file.write(replace(SERVING, url=""))
    monkeypatch.setattr(launcher.time, "sleep", lambda _: daemon.file.write(SERVING))
    monkeypatch.setattr(launcher, "request", lambda url, *_: url)
    assert send_control_request(StateFile("shop"), "GET", "/") == SERVING.url


def test_a_waiting_request_reports_a_failed_startup(daemon, monkeypatch):
    daemon.file.write(replace(SERVING, url=""))
    monkeypatch.setattr(launcher.time, "sleep", lambda _: daemon.file.remove())
    with pytest.raises(Unreachable, match="failed to start"):
        send_control_request(StateFile("shop"), "GET", "/")


def test_a_stopped_database_of_another_project_is_no_candidate(daemon, tmp_path, monkeypatch):
    daemon.exit(replace(STOPPED, run=str(tmp_path / "a" / "shop" / "results" / "redis" / "today")))
    folder = tmp_path / "b" / "shop"
    folder.mkdir(parents=True)
    monkeypatch.chdir(folder)
    mine = FakeDaemon("mine", replace(SERVING, run=str(folder / "results" / "redis" / "today")))
    assert find_database(None).name == "mine"
    mine.exit()


@pytest.mark.parametrize(
    ("shop", "other_folder", "other", "expected"),
    [
        ("running", "shop/api", "running", "shop"),
        ("stopped", "shop/api", "running", "ambiguous"),
        ("stopped", "shop/api", "stopped", "shop"),
        ("stopped", "elsewhere", "running", "shop"),
        ("absent", "shop/api", "running", "other"),
        ("absent", "shop/api", "stopped", "other"),
    ],
)
def test_a_stopped_database_is_not_mistaken_for_another(
    tmp_path: Path, monkeypatch, shop, other_folder, other, expected
):
    """Bug: after an interrupted `harness down`, the next one stopped a database in a subfolder."""
    daemons = []
    for name, folder, status in (("shop", "shop", shop), ("other", other_folder, other)):
        (tmp_path / folder).mkdir()
        state = replace(SERVING, run=str(tmp_path / folder / "results" / "redis" / "today"))
        if status != "absent":
            daemons.append(FakeDaemon(name, state))
        if status == "stopped":
            daemons[-1].exit(state)
    monkeypatch.chdir(tmp_path / "shop")
    if expected == "ambiguous":
        with pytest.raises(UsageError, match="pass --name with one of: shop other"):
            find_database(None)
    else:
        assert find_database(None).name == expected
    for each in daemons:
        each.exit()
