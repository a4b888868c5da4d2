"""Nodes on SSH hosts, which are three sshd processes in local network namespaces."""

import os
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.environments import short_watchdog
from tests.environments.conftest import Refused, harness
from tests.environments.plans import (
    application_failover,
)
from tests.support.application.shop import SHOP_TEST_COMMAND
from tests.support.conditions import closed_port, read_history_bytes, wait_until
from tests.support.environments.ssh_services import (
    hosts_snapshot,
    settled_snapshot,
)
from tests.support.hosts import DEVICE, SshHosts
from tests.support.leftovers import differences

SSH = ("--env", "ssh")


def wait_until_restored(ssh: SshHosts, before: dict[str, object], seconds: float) -> float:
    """Wait until the hosts are as they were before; return how long that took."""
    began = time.monotonic()
    while found := differences(before, hosts_snapshot(ssh)):
        assert time.monotonic() - began < seconds, found
        time.sleep(0.3)
    return time.monotonic() - began


@pytest.mark.soak
@pytest.mark.usefixtures("services")
def test_a_failover_of_services_loses_orders_of_an_application(
    ssh: SshHosts, tmp_path: Path
) -> None:
    result = harness(
        tmp_path,
        *ssh.options,
        "--service",
        "redis",
        *application_failover(tmp_path),
        "--application",
        SHOP_TEST_COMMAND,
        env={"SHOP_DAY_S": "6"},
    )
    assert result.code == 1, result.out + result.err
    assert result.results["claims"]["kept-writes"]["valid"] is False
    assert (
        result.results["claims"]["others"]["why"] == "no other program bypassed the recording proxy"
    )


@pytest.mark.usefixtures("services")
def test_an_unexpected_server_exit_is_detected(ssh: SshHosts, tmp_path: Path) -> None:
    """The crash must be detected although the supervisor restarts the server immediately."""
    pid = ssh.folder / ssh.names[1] / "service" / "redis" / "supervise" / "pid"
    options = (*SSH, *ssh.options, "--service", "redis", "--time-limit", "4", "--rate", "200")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(harness, tmp_path, *options)
        wait_until(lambda: b'"ok"' in read_history_bytes(tmp_path))
        os.kill(int(pid.read_text()), signal.SIGKILL)
    result = running.result()
    assert result.code == 2, result.out + result.err
    assert "n2 exited unexpectedly" in result.out


@pytest.mark.usefixtures("services")
def test_a_run_that_is_refused_starts_no_service(ssh: SshHosts, refused: Refused) -> None:
    options = (*SSH, *ssh.options, "--service")
    stopped = str(ssh.folder / ssh.names[0] / "service" / "redis")
    subprocess.run(["sv", "-w", "5", "force-stop", stopped], check=True, capture_output=True)
    before = settled_snapshot(ssh)
    for name, code, message in (
        ("redis", 254, "the service is not running on"),
        ("nothing-like-it", 253, "have no service named nothing-like-it"),
    ):
        found, line = refused(*options, name)
        assert found == code, line
        assert message in line
        wait_until_restored(ssh, before, 30)


def test_control_path_survives_all_partitions(ssh: SshHosts, tmp_path: Path) -> None:
    names = ("hosts", "identity", "known_hosts")
    options = [f"{name}={value}" for name, value in zip(names, ssh.options[1::2], strict=True)]
    argv = [
        sys.executable,
        "-m",
        "tests.environments.admin_connections",
        "ssh",
        str(tmp_path),
        *options,
    ]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=100)
    assert done.stdout == "the control path is free\n", done.stderr


def test_doctor_reports_on_each_host(ssh: SshHosts) -> None:
    argv = [sys.executable, "-m", "harness", "doctor", *ssh.options]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert len(lines) == len(ssh.addresses)
    assert all(f"host root@{a} " in line for a, line in zip(ssh.addresses, lines, strict=True))


def test_wrong_host_keys_and_identities_are_rejected(
    ssh: SshHosts, tmp_path: Path, refused: Refused
) -> None:
    unknown, another = tmp_path / "unknown", tmp_path / "another"
    unknown.write_text("")
    subprocess.run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "key")], check=True
    )
    key = (tmp_path / "key.pub").read_text().split()[1]
    another.write_text("".join(f"{address} ssh-ed25519 {key}\n" for address in ssh.addresses))
    for file, message in (
        (unknown, "host key is unknown"),
        (another, "host key does not match the key in"),
    ):
        code, line = refused(*SSH, *ssh.options[:-1], str(file))
        assert code == 254, line
        assert message in line
    code, line = refused(
        *SSH, *ssh.options[:2], "--identity", str(tmp_path / "key"), *ssh.options[4:]
    )
    assert code == 254, line
    assert "SSH authentication failed" in line


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "code", "expected_error"),
    [
        ((), 254, "requires --hosts"),
        (("--hosts", "a,a"), 254, "listed more than once"),
        (("--hosts", "a:b:c"), 254, "is not a valid host; expected [user@]host[:port]"),
        (("--hosts", "127.0.0.1:{closed}"), 253, "cannot reach host"),
        (("--hosts", "a,b", "--nodes", "3"), 254, "--hosts already sets the number of nodes"),
    ],
)
def test_invalid_options_are_a_one_line_error(
    options: tuple[str, ...], code: int, expected_error: str, refused: Refused
) -> None:
    with closed_port() as port:
        found, line = refused(*SSH, *(option.format(closed=port) for option in options))
    assert found == code, line
    assert expected_error in line


def test_the_watchdog_heals_a_host_when_harness_and_network_are_gone(
    ssh: SshHosts, tmp_path: Path
) -> None:
    before = settled_snapshot(ssh)
    plan = tmp_path / "plan.json"
    plan.write_text('[{"at_s": 1, "until_s": 50, "fault": "partition-primary"}]')
    argv = [
        sys.executable,
        "-m",
        short_watchdog.__name__,
        "run",
        *SSH,
        *ssh.options,
        "--time-limit",
        "60",
        "--rate",
        "50",
        "--plan",
        str(plan),
        "--results",
        str(tmp_path),
    ]
    process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, start_new_session=True)
    try:
        wait_until(lambda: b'"start-partition-primary"' in read_history_bytes(tmp_path))
        wait_until(lambda: "drop" in str(hosts_snapshot(ssh)))
        subprocess.run(["ip", "link", "set", DEVICE, "down"], check=True)
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        took = wait_until_restored(ssh, before | {"devices": hosts_snapshot(ssh)["devices"]}, 40)
        # The delay shows that the watchdog's timeout, not the harness, caused the cleanup.
        assert took > short_watchdog.GONE_S / 2
    finally:
        subprocess.run(["ip", "link", "set", DEVICE, "up"], check=True)
        process.kill()
        process.wait()


def test_next_run_cleans_up_after_a_dead_watchdog(ssh: SshHosts, tmp_path: Path) -> None:
    """A restart of the host kills the process that cleans up after a run, but leaves its folder."""
    folder = ssh.folder / ssh.names[0] / "tmp" / "harness-run-0000000000"
    folder.mkdir(mode=0o700)
    (folder / "undo.sh").write_text("rm -rf /var/tmp/harness-run-0000000000\n")
    # A folder that other users can write to could contain commands planted for root to run.
    foreign = folder.with_name("harness-run-1111111111")
    foreign.mkdir()
    foreign.chmod(0o777)
    (foreign / "undo.sh").write_text("rm -rf /var/tmp/harness-run-1111111111\n")
    result = harness(tmp_path, *SSH, *ssh.options, "--time-limit", "1")
    assert result.folder is not None, result.err
    assert not folder.exists()
    assert foreign.exists()
    shutil.rmtree(foreign)
