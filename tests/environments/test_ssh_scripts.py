"""The shell scripts for SSH hosts, executed on the local machine."""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from harness.environments.ports import PortReservations
from harness.environments.ssh import hosts, packages, scripts, supervisors
from harness.environments.ssh.connection import RemoteShell
from harness.errors import EnvironmentFailed
from tests.conftest import processes_using_folder, require_server_binary
from tests.support.conditions import wait_until
from tests.support.daemon import redis_process

pytestmark = pytest.mark.real


def sh(script: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True, check=False)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder of a run whose harness never sends a heartbeat, with a timeout of 2 s."""
    monkeypatch.setattr(scripts, "HEARTBEAT_TIMEOUT_S", 2)
    run_folder = tmp_path / "harness-run-test"
    assert sh(scripts.create_run_folder(str(run_folder))).returncode == 0
    (run_folder / "watched").touch()
    yield run_folder
    for process in processes_using_folder(run_folder):
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(process.split()[0]), signal.SIGTERM)


def test_watchdog_retries_until_cleanup_succeeds(folder: Path) -> None:
    """For example, a server may at first fail to restart because the disk is full."""
    fixed, tried = folder.parent / "mended", folder.parent / "tried"
    more = f"echo >> {tried}; [ -e {fixed} ]"
    installed = sh(
        scripts.install_watchdog(
            str(folder), scripts.clean_up_run(str(folder), "harness_test", more)
        )
    )
    assert installed.returncode == 0, installed.stderr
    wait_until(tried.exists)
    assert folder.exists()
    fixed.touch()
    wait_until(lambda: not folder.exists())


def test_a_run_that_was_killed_before_it_had_a_watchdog_leaves_nothing(folder: Path) -> None:
    (folder / "watched").unlink()
    wait_until(lambda: not folder.exists())


def test_the_next_run_removes_the_stale_folder_of_a_run_that_never_started(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart of the host can leave such a folder behind."""
    monkeypatch.setattr(scripts, "RUN_FOLDER_PREFIX", str(folder.parent / "harness-run-"))
    clean = scripts.clean_up_earlier_runs(str(os.getuid()))
    sh(clean)
    assert folder.exists()
    os.utime(folder, (0, 0))
    sh(clean)
    assert not folder.exists()


@pytest.mark.parametrize("shell", ["sh", "/bin/sh"])  # systemd-run uses the full path of the shell.
def test_a_run_with_a_live_watchdog_is_not_cleaned_up(
    folder: Path, monkeypatch: pytest.MonkeyPatch, shell: str
) -> None:
    monkeypatch.setattr(scripts, "RUN_FOLDER_PREFIX", str(folder.parent / "harness-run-"))
    (folder / "undo.sh").write_text(f"rm -r {folder}\n")
    (folder / "watchdog.sh").write_text("sleep 60\n")
    watchdog = subprocess.Popen([shell, folder / "watchdog.sh"])
    clean = scripts.clean_up_earlier_runs(str(os.getuid()))
    try:
        assert sh(clean).returncode == 0
        assert folder.exists()
    finally:
        watchdog.kill()
        watchdog.wait()
    sh(clean)
    assert not folder.exists()


def test_no_process_starts_after_watchdog_cleanup(folder: Path) -> None:
    """If heartbeats stop, e.g. on a sleeping laptop, the host's watchdog process ends the run.

    A process that started after that would have no watchdog to stop it.
    """
    start = scripts.start(str(folder), "n1", ["touch", "started"], {}, {}, 1)
    assert sh(start).returncode == 0
    wait_until((folder / "data" / "n1" / "started").exists)
    assert sh(scripts.clean_up_run(str(folder), "harness_test")).returncode == 0
    done = sh(start)
    assert (done.returncode, done.stderr) == (1, "the watchdog has already ended this run\n")
    assert not folder.exists()


def test_service_that_exits_at_once_is_reported() -> None:
    """The supervisor starts the service, which exits immediately, as it would on corrupt data."""
    functions = (
        "service_start() { sleep 0.2 & pid=$!; }\nservice_alive() { [ -e /proc/$pid ]; }\npid=x\n"
    )
    done = sh(functions + supervisors.RESTORE)
    assert (done.returncode, done.stderr) == (
        1,
        "the service keeps exiting after it is started: \n",
    )


def test_the_ports_of_a_server_are_found_from_its_sockets(tmp_path: Path) -> None:
    """Redis Cluster nodes listen on a second port, the cluster bus."""
    reserved = PortReservations()
    ports = [reserved.take(), reserved.take()]
    daemon = redis_process(
        require_server_binary("redis-7.0", "valkey-9.1"),
        tmp_path,
        ports[0],
        "--cluster-enabled",
        "yes",
        "--cluster-port",
        str(ports[1]),
    )

    def found() -> set[int]:
        rows = map(str.split, sh(supervisors.SOCKETS).stdout.splitlines())
        return {int(port, 16) for pid, port, *_ in rows if int(pid) == daemon.process.pid}

    try:
        daemon.until(
            lambda: found() == {*ports},
            "the script does not report the server's ports",
        )
    finally:
        daemon.stop()
        reserved.close()


def test_host_addresses_exclude_loopback_broadcast_and_link_local() -> None:
    listed = """Main:
  +-- 127.0.0.0/8 2 0 2
           |-- 127.0.0.1
              /32 host LOCAL
     +-- 10.1.0.0/24 2 0 2
           |-- 10.1.0.0
              /24 link UNICAST
           |-- 10.1.0.2
              /32 host LOCAL
        |-- 10.1.0.255
           /32 link BROADCAST
00000000000000000000000000000001 01 80 10 80       lo
fd090000000000000000000000000002 04 40 00 82     eth0
fe8000000000000000fc00fffe000001 04 40 20 80     eth0
"""
    assert hosts.parse_host_addresses(listed) == ["10.1.0.2", "fd09::2"]
    assert hosts.parse_host_addresses(sh(scripts.print_addresses()).stdout)


def test_unpacking_has_a_long_timeout_and_leaves_the_heartbeats_shell_free(tmp_path: Path) -> None:
    timeouts = []

    async def run_slowly(script, timeout_s):
        timeouts.append(timeout_s)
        return sh(script).stdout

    host = Mock(
        upload=AsyncMock(side_effect=lambda content, to: Path(to).write_bytes(content)),
        user=Mock(run=AsyncMock(side_effect=lambda script: sh(script).stdout)),
        spare_shell=lambda: contextlib.nullcontext(Mock(run=run_slowly)),
    )
    archive, launcher = packages.server_archive(Path("/bin/echo")), tmp_path / "server"
    asyncio.run(packages.install_server(host, archive, str(launcher), "echo"))
    assert sh(f"{launcher} unpacked").stdout == "unpacked\n"
    assert timeouts == [packages.UNPACK_TIMEOUT_S]


def test_only_a_failed_heartbeat_script_means_that_the_watchdog_has_cleaned_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(scripts, "HEARTBEAT_INTERVAL_S", 0)
    unreachable = EnvironmentFailed("the proxy command ended with exit code 255")
    host = Mock(in_thread=AsyncMock(side_effect=[unreachable, ("", 0, ""), ("", 1, "")]))
    host.login.name, host.user = "h1", RemoteShell(host, "exec sh")
    owner = Mock(folder="/run", _lost_watchdogs={})
    asyncio.run(hosts.Hosts._send_heartbeats(owner, host))
    assert host.in_thread.await_count == 3
    assert [*owner._lost_watchdogs] == ["the watchdog of h1"]
