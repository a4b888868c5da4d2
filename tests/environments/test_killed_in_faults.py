"""Disk, clock and packet faults are undone if the harness receives SIGKILL while they are
active.
"""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.environments.docker.preloaded import controller_for_container
from tests.conftest import MACHINE
from tests.environments import short_watchdog
from tests.support.dockerd import Engine
from tests.support.environments.compose import DURABLE, start_preloaded_project
from tests.support.environments.deployments import Deployment
from tests.support.environments.killed_runs import KillScenario, wait_until_restored
from tests.support.environments.ssh_services import hosts_snapshot, settled_snapshot
from tests.support.exploration import random_for, soak
from tests.support.hosts import SshHosts
from tests.support.leftovers import snapshot

pytestmark = [pytest.mark.real, pytest.mark.xdist_group(MACHINE)]
NETNS_FAULTS = ("slow", "throttle", "garble", "half-open")
LOCAL_FAULTS = (
    "power",
    "power-all",
    "slow-disk",
    "stalled-disk",
    "failing-sync",
    "full-disk",
    "unreadable-disk",
    "clock-jump",
    "clock-drift",
    "clock-freeze",
    "rewrite",
    "resync",
    "move-replica",
)


def kill_during(
    case: KillScenario | Deployment,
    faults: Sequence[str],
    folder: Path,
    later_s: float | None = None,
) -> None:
    """Kill a run once its last fault is injected, and wait until everything is restored.

    Args:
        later_s: If set, kill the run this long after the injection began instead.
    """
    # The fault's events to wait for in the history: its invocation, and also its completion unless
    # `later_s` is set.
    events = 2 if later_s is None else 1
    before, seen = case.observe(), set(folder.glob("*/2*/history.jsonl"))
    plan = [{"at_s": 0.3 + i / 10, "fault": f, "until_s": 100} for i, f in enumerate(faults)]
    (folder / "plan.json").write_text(json.dumps(plan))
    argv = [
        *case.prefix,
        sys.executable,
        "-m",
        short_watchdog.__name__,
        "run",
        *case.options,
        "--plan",
        str(folder / "plan.json"),
        "--time-limit",
        "100",
        "--rate",
        "100",
        "--results",
        str(folder),
    ]
    with subprocess.Popen(argv, start_new_session=True, env={**os.environ, **case.env}) as process:
        try:
            while not any(
                history.read_bytes().count(f'"start-{faults[-1]}"'.encode()) >= events
                for history in set(folder.glob("*/2*/history.jsonl")) - seen
            ):
                assert process.poll() is None
                time.sleep(0.05)
            time.sleep(later_s or 0)
        finally:
            process.kill()
    wait_until_restored(case, before)


def scenario_for_fault(fault: str, folder: Path) -> KillScenario:
    options = ["--target", "cluster" if fault == "move-replica" else "redis", *DURABLE]
    options += ["--env", "netns" if fault in NETNS_FAULTS else "local"]
    return KillScenario(options, lambda: snapshot(folders=[folder]))


@pytest.mark.usefixtures("namespaces")
@pytest.mark.parametrize(
    ("fault", "moment"),
    [
        soak("garble", "injected"),
        ("clock-freeze", "injected"),
        *(soak(fault, "random") for fault in (*LOCAL_FAULTS, *NETNS_FAULTS)),
    ],
)
def test_kill_during_a_fault_leaves_no_resources(fault: str, moment: str, tmp_path: Path) -> None:
    later_s = random_for(fault).random() if moment == "random" else None
    kill_during(scenario_for_fault(fault, tmp_path), [fault], tmp_path, later_s)


@pytest.mark.parametrize("environment", ["docker-attached"])
def test_a_killed_container_is_started_again(deployment: Deployment, tmp_path: Path) -> None:
    kill_during(deployment, ["partition-primary", "kill"], tmp_path)


def test_disks_clocks_and_links_of_containers_are_restored(engine: Engine, tmp_path: Path) -> None:
    start_preloaded_project(engine, "killed-in-faults")
    client = engine.client()

    def observe() -> dict[str, object]:
        found = snapshot(client=client, folders=[tmp_path])
        for container in client.containers.list():
            machine = controller_for_container(container)
            settings = Path(machine.data, ".harness", "disk").read_bytes()[:32]
            found[container.name] = settings, asyncio.run(machine.send_command()).wall_ns
        return found

    options = ["--env", "docker", "--compose-project", "killed-in-faults"]
    faults = ["clock-jump", "clock-drift", "slow-disk", "garble", "half-open"]
    kill_during(KillScenario(options, observe, engine.prefix, engine.env), faults, tmp_path)


def test_the_delay_line_and_preload_library_are_removed_from_hosts(
    ssh: SshHosts, tmp_path: Path
) -> None:
    settled_snapshot(ssh)
    case = KillScenario(["--env", "ssh", *ssh.options, *DURABLE], lambda: hosts_snapshot(ssh))
    kill_during(case, ["clock-jump", "stalled-disk", "slow", "half-open"], tmp_path)
