"""After SIGKILL of the harness at any moment, every environment is restored to its earlier
state.
"""

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.redis.binaries import find_server
from tests.conftest import MACHINE
from tests.environments import short_watchdog
from tests.support.conditions import read_history_bytes, wait_until
from tests.support.dockerd import Engine
from tests.support.environments.killed_runs import (
    KillScenario,
    wait_until_restored,
)
from tests.support.environments.replicated_redis import Servers
from tests.support.environments.ssh_services import hosts_snapshot, settled_snapshot
from tests.support.exploration import seeds, soak
from tests.support.hosts import SshHosts
from tests.support.leftovers import snapshot

pytestmark = [pytest.mark.real, pytest.mark.xdist_group(MACHINE)]
KILLS = 3  # per environment in a soak run, at random moments
LATEST_KILL_S = 8.0  # the length of a run, from start to report


def kill_when(
    case: KillScenario, folder: Path, is_due: Callable[[], object], limit: str = "60"
) -> None:
    """Start a run, kill it as soon as a condition holds, and wait until nothing of it is left."""
    before = case.observe()
    argv = [
        *case.prefix,
        sys.executable,
        "-m",
        short_watchdog.__name__,
        "run",
        *case.options,
        "--time-limit",
        limit,
        "--interval",
        "0.7",
        "--rate",
        "100",
        "--results",
        str(folder),
    ]
    with subprocess.Popen(argv, start_new_session=True, env={**os.environ, **case.env}) as process:
        try:
            wait_until(is_due)
        finally:
            process.kill()
    wait_until_restored(case, before)


def kill_during_startup(case: KillScenario, folder: Path) -> None:
    """Kill a run as soon as its log folder exists, which the environment creates first."""
    results = folder / "starting"
    kill_when(case, results, lambda: list(results.glob("*/2*/logs")))


def kill_during_first_fault(case: KillScenario, folder: Path) -> None:
    """Kill a run once the history has the invocation and the result of its first fault."""
    results = folder / "faulty"
    kill_when(case, results, lambda: read_history_bytes(results).count(b'"start-') >= 2)


def kill_at_random(case: KillScenario, folder: Path) -> None:
    for seed in seeds(KILLS, KILLS):
        due = time.monotonic() + random.Random(seed).uniform(0.1, LATEST_KILL_S)
        kill_when(case, folder, lambda due=due: time.monotonic() > due, limit="5")


@pytest.fixture
def quick(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[KillScenario]:
    """A run to kill, for each environment that needs no SSH hosts."""
    name, own = request.param, [tmp_path]
    if name == "local":
        options = ["--target", "memorydb", "--nemesis", "partition,kill"]
        yield KillScenario(options, lambda: snapshot(folders=own))
    elif name == "netns":
        request.getfixturevalue("namespaces")
        options = ["--target", "redis", "--env", "netns", "--nemesis", "partition,kill"]
        yield KillScenario(options, lambda: snapshot(folders=own))
    elif name == "external":
        external: Servers = request.getfixturevalue("servers")
        mark = tmp_path / "begun"
        command = f"begin=touch {mark};heal=rm -f {mark};probe=test -e {mark}"
        options = [
            "--nodes",
            external.nodes,
            "--nemesis",
            "config-set,mine",
            "--fault-command",
            "mine",
            command,
        ]
        yield KillScenario(
            options, lambda: snapshot() | {"mark": mark.exists(), **_server_settings(external)}
        )
    else:
        engine: Engine = request.getfixturevalue("engine")
        client = engine.client()
        options = ["--env", "docker", "--nemesis", "partition,pause"]
        if name == "docker-attached":
            _ensure_compose_project(engine)
            options = [
                "--env",
                "docker",
                "--compose-project",
                "killed",
                "--nemesis",
                "partition-primary,disconnect,kill",
            ]
        yield KillScenario(
            options, lambda: snapshot(client=client, folders=own), engine.prefix, engine.env
        )


def _server_settings(external: Servers) -> dict[str, object]:
    return {f"settings {i}": c.config_get("*") for i, c in enumerate(external.clients)}


def _ensure_compose_project(engine: Engine) -> None:
    client = engine.client()
    if client.containers.list(filters={"label": "com.docker.compose.project=killed"}):
        return
    binary = find_server("redis")
    server = [
        str(binary),
        "--protected-mode",
        "no",
        "--dir",
        "/tmp",
        "--repl-diskless-sync-delay",
        "0",
    ]
    replica_command = [*server, "--replicaof", "a", "6379"]
    engine.compose(
        image.build_if_missing(client, server_files(binary)),
        "killed",
        {"a": server, "b": replica_command, "c": replica_command},
    )
    engine.until_replicated("killed-a-1", replicas=2)


IN_CI = {
    kill_during_startup: ("local",),
    kill_during_first_fault: ("local", "netns", "docker", "external"),
    kill_at_random: (),
}


@pytest.mark.parametrize(
    ("quick", "kill"),
    [
        (name, kill) if name in in_ci else soak(name, kill)
        for name in ("local", "netns", "docker", "docker-attached", "external")
        for kill, in_ci in IN_CI.items()
    ],
    indirect=["quick"],
)
def test_killed_harness_leaves_no_resources(quick: KillScenario, kill, tmp_path: Path) -> None:
    kill(quick, tmp_path)


@pytest.fixture(params=["ssh-service", soak("ssh")])
def hosts(request: pytest.FixtureRequest, ssh: SshHosts) -> KillScenario:
    """A run to kill, for each environment on SSH hosts."""
    options = ["--env", "ssh", *ssh.options, "--nemesis", "partition-primary,kill,pause"]
    if request.param == "ssh-service":
        request.getfixturevalue("services")
        options += ["--service", "redis"]
    settled_snapshot(ssh)
    return KillScenario(options, lambda: hosts_snapshot(ssh))


@pytest.mark.parametrize("kill", [kill_during_first_fault, soak(kill_at_random)])
def test_nothing_is_left_on_hosts(hosts: KillScenario, kill, tmp_path: Path) -> None:
    kill(hosts, tmp_path)


def test_next_run_cleans_up_after_a_killed_guard(tmp_path: Path) -> None:
    case = KillScenario(["--target", "redis", "--nemesis", "partition"], snapshot)
    before = case.observe()
    argv = [sys.executable, "-m", "harness", "run", *case.options, "--results", str(tmp_path)]
    # A private TMPDIR, because a run of another test would otherwise clean up the leftovers.
    own = tmp_path / "tmp"
    own.mkdir()
    env = {**os.environ, "TMPDIR": str(own), "DOCKER_HOST": f"unix://{own}/none.sock"}
    process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, start_new_session=True, env=env)
    wait_until(lambda: b'"ok"' in read_history_bytes(tmp_path))
    guards = subprocess.run(
        ["pgrep", "-P", str(process.pid), "-f", "environments.guard"],
        capture_output=True,
        text=True,
        check=False,
    ).stdout.split()
    for pid in (*map(int, guards), process.pid):
        os.kill(pid, signal.SIGKILL)
    process.wait()
    assert len(guards) == 1
    assert list(tmp_path.glob("*/*/data/*")), "the killed run left nothing to clean up"
    done = subprocess.run(
        [sys.executable, "-m", "harness", "doctor", "--clean"],
        capture_output=True,
        text=True,
        check=True,
        env=env,
    )
    assert "failed" not in done.stdout
    assert not list(tmp_path.glob("*/*/data/*"))
    wait_until_restored(case, before)
