"""Redis services on SSH hosts, and snapshots of the state of those hosts."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from functools import partial

import pytest

from tests.conftest import skip_unless_available
from tests.support.daemon import Daemon
from tests.support.hosts import SshHosts
from tests.support.leftovers import snapshot


def hosts_snapshot(ssh: SshHosts) -> dict[str, object]:
    files = [str(p) for name in ssh.names for p in (ssh.folder / name / "tmp").iterdir()]
    return snapshot(namespaces=ssh.names) | {"on hosts": sorted(files)}


def settled_snapshot(ssh: SshHosts) -> dict[str, object]:
    """Return a snapshot of the hosts once the watchdogs of earlier runs have exited.

    A watchdog is the process that cleans up a host if the harness dies. It polls once a second, so
    it briefly outlives its run.
    """
    for _ in range(50):
        found = hosts_snapshot(ssh)
        if not any(("watchdog.sh") in command for command in found["processes"]):  # type: ignore[attr-defined]
            return found
        time.sleep(0.2)
    raise AssertionError(found["processes"])


@pytest.fixture
def services(ssh: SshHosts) -> Iterator[None]:
    """A redis-server under runit on each host."""
    for tool, package in (("runsvdir", "runit"), ("redis-cli", "redis-server")):
        skip_unless_available(shutil.which(tool), f"no {tool}: apt install {package}")
    supervisors = []
    first = ssh.addresses[0]
    for i, (name, address) in enumerate(zip(ssh.names, ssh.addresses, strict=True)):
        folder = ssh.folder / name / "service" / "redis"
        folder.mkdir(parents=True)
        follow = f"--replicaof {first} 6379" if i else ""
        (folder / "run").write_text(
            f"#!/bin/sh\nexec redis-server --bind {address} --protected-mode no --appendonly yes "
            f"--appendfsync always --dir {folder} --repl-diskless-sync-delay 0 "
            f"--shutdown-timeout 0 --enable-debug-command yes {follow} >out\n"
        )
        (folder / "run").chmod(0o755)
        argv = ["ip", "netns", "exec", name, "runsvdir", "-P", str(folder.parent)]
        supervisors.append(Daemon(argv, start_new_session=True))
    for supervisor, address in zip(supervisors, ssh.addresses, strict=True):
        supervisor.until(
            partial(_replication_is_up, address), f"the server of {address} is not ready"
        )
    yield
    # Stop the supervisors first, or they would restart the services.
    for supervisor in supervisors:
        supervisor.process.terminate()
        supervisor.process.wait()
        supervisor.stop()
    for name in ssh.names:
        service = str(ssh.folder / name / "service" / "redis")
        subprocess.run(
            ["sv", "-w", "60", "force-shutdown", service], check=True, capture_output=True
        )
    for name in ssh.names:
        shutil.rmtree(ssh.folder / name / "service")


def _replication_is_up(address: str) -> bool:
    argv = ["redis-cli", "-h", address, "ROLE"]
    role = subprocess.run(argv, capture_output=True, text=True, check=False).stdout
    return "connected" in role or (role.startswith("master") and role.count("6379") == 2)
