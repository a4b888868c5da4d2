"""Each fault that `harness list faults` lists for an environment has a measured effect there.

By default, a sample of disk, clock and packet faults runs in sequence from a plan. The soak test
does this for all faults of a target; a fault that had no effect then gets a run of its own, with
random arguments. Environments that attach to running servers get a Redis primary with two replicas.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from harness.cli.list_ import find_deployments
from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.preload.control import library_path
from harness.nemesis import catalogue
from harness.nemesis.availability import needs_application
from harness.redis.binaries import find_server
from tests.conftest import MACHINE
from tests.environments.conftest import harness
from tests.environments.plans import sequential_fault_options
from tests.support.dockerd import Engine
from tests.support.environments.compose import DURABLE, start_preloaded_project
from tests.support.environments.replicated_redis import servers  # noqa: F401
from tests.support.environments.ssh_services import services  # noqa: F401

pytestmark = pytest.mark.real
EXCLUSIVE_MACHINE = pytest.mark.xdist_group(MACHINE)
NIGHTLY = EXCLUSIVE_MACHINE, pytest.mark.soak
TARGET_OPTIONS = {
    "redis": ("--target", "redis", *DURABLE),
    "cluster": ("--target", "cluster", *DURABLE),
    "memorydb": ("--target", "memorydb", "--option", "snapshots=200"),
}
# Options for faults that need more than three nodes, several shards or a second fault.
SHARDS = ("--nodes", "4", "--option", "shards=2")
EXTRA_OPTIONS = {"partition-ring": ("--nodes", "5"), "move-slots": SHARDS, "move-and-kill": SHARDS}
# None marks a fault that is skipped, because it needs more than the three available hosts.
EXTRA_OPTIONS_ON_THREE_HOSTS = {
    "partition-ring": None,
    **dict.fromkeys(("move-slots", "move-and-kill"), SHARDS[2:]),
}
COMBINED_FAULTS = {"ambush": "ambush,failover"}
MACHINE_FAULTS = ("slow-disk", "clock-jump", "slow", "garble", "half-open", "full-disk", "power")
SECONDS_PER_FAULT = 2.0
SEEDED = ("--rate", "100", "--seed", "1")


@dataclass
class Deployment:
    """An environment, and how to run the harness in it.

    Attributes:
        options: The command-line options that select the environment.
        targets: The command-line options of each target that is tested there.
        prefix: A command that wraps the harness, e.g. to enter a network namespace.
        env: Additional environment variables.
    """

    name: str
    options: Sequence[str]
    targets: dict[str, Sequence[str]] = field(default_factory=lambda: TARGET_OPTIONS)
    prefix: Sequence[str] = ()
    env: dict[str, str] | None = None

    def run_for_effective_faults(self, folder: Path, *options: str) -> set[str]:
        """Run the harness, and return the faults that had an effect."""
        result = harness(folder, *self.options, *options, prefix=self.prefix,
                      env=self.env, timeout=600)  # fmt: skip
        assert result.results, result.out + result.err
        assert (
            "could not discard unsynced writes" not in result.results["claims"]["coverage"]["why"]
        )
        return {
            kind
            for kind, counts in result.results["tested"]["faults"].items()
            if counts.get("effective")
        }


def deployment_for(name: str, request: pytest.FixtureRequest) -> Deployment:
    fixture, running = request.getfixturevalue, {"redis": ("--target", "redis")}
    if name == "simulated":
        return Deployment(name, ("--env", name), {"memorydb": TARGET_OPTIONS["memorydb"]})
    if name == "external":
        return Deployment(name, ("--nodes", fixture("servers").nodes), running)
    if name == "ssh":
        return Deployment(name, ("--env", name, *fixture("ssh").options))
    if name == "ssh-service":
        fixture("services")
        return Deployment(
            name, ("--env", "ssh", *fixture("ssh").options, "--service", "redis"), running
        )
    if name == "netns":
        fixture("namespaces")
    if not name.startswith("docker"):
        return Deployment(name, ("--env", name))
    engine = fixture("engine")
    if name == "docker":
        return Deployment(name, ("--env", name), TARGET_OPTIONS, engine.prefix, engine.env)
    start_preloaded_project(engine, "effects")
    options = ("--env", "docker", "--compose-project", "effects")
    return Deployment(name, options, running, engine.prefix, engine.env)


def available_faults(deployment: Deployment) -> dict[str, str]:
    """Map each fault that a workload can use in the environment to a target that supports it."""
    found, _ = find_deployments()
    target_by_fault = {}
    for name in reversed(deployment.targets):
        for target, env in found[name]:
            faults = catalogue.all_faults() if env.name == deployment.name else ()
            target_by_fault |= {
                fault.name: name
                for fault in faults
                if fault.available(target, env) is None and not needs_application(fault)
            }
    return target_by_fault


def faults_without_effect(
    deployment: Deployment, faults: dict[str, str], folder: Path
) -> list[str]:
    """Return the faults that had no effect, neither in a run with others nor in a run alone."""
    extra_options = (
        EXTRA_OPTIONS
        if deployment.name in ("simulated", "local", "netns", "docker")
        else EXTRA_OPTIONS_ON_THREE_HOSTS
    )
    remaining = {
        name: fault_target
        for name, fault_target in faults.items()
        if extra_options.get(name, ()) is not None
    }
    for target, options in deployment.targets.items():
        names = [
            n
            for n, fault_target in remaining.items()
            if fault_target == target and n not in {*extra_options, *COMBINED_FAULTS}
        ]
        plan = [
            {
                "at_s": 1 + SECONDS_PER_FAULT * i,
                "fault": name,
                "until_s": SECONDS_PER_FAULT * (i + 1),
            }
            for i, name in enumerate(names)
        ]
        if plan:
            (folder / "plan.json").write_text(json.dumps(plan))
            limit = ("--time-limit", str(SECONDS_PER_FAULT * len(plan) + 2), *SEEDED)
            for name in deployment.run_for_effective_faults(
                folder, *options, "--plan", "plan.json", *limit
            ):
                del remaining[name]
    for name, target in list(remaining.items()):
        needs = extra_options.get(name, ()) if target != "cluster" else ()
        options = (
            *deployment.targets[target],
            *needs,
            "--nemesis",
            COMBINED_FAULTS.get(name, name),
        )
        if name in deployment.run_for_effective_faults(
            folder, *options, "--time-limit", "20", *SEEDED
        ):
            del remaining[name]
    return list(remaining)


# Faults that restart a node come last, as they delay the faults after them.
@pytest.mark.parametrize(
    ("name", "sample"),
    [
        ("local", "slow-disk,clock-jump,slow,half-open,full-disk,power"),
        pytest.param("netns", "half-open,garble", marks=EXCLUSIVE_MACHINE),
        pytest.param("docker", "slow-disk,power", marks=EXCLUSIVE_MACHINE),
        pytest.param("docker-attached", "clock-jump,slow,full-disk", marks=NIGHTLY),
        pytest.param("ssh", "slow-disk,slow,power", marks=NIGHTLY),
    ],
)
def test_disks_clocks_and_packets_have_an_effect(
    name: str, sample: str, request, tmp_path: Path
) -> None:
    deployment, faults = deployment_for(name, request), sample.split(",")
    assert available_faults(deployment).keys() >= {*MACHINE_FAULTS} - (
        {"garble"} if name == "local" else set()
    )
    options = (*deployment.targets["redis"], *sequential_fault_options(tmp_path, *faults))
    assert deployment.run_for_effective_faults(tmp_path, *options) == {*faults}


@EXCLUSIVE_MACHINE
@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "name",
    ["simulated", "local", "netns", "docker", "ssh", "docker-attached", "ssh-service", "external"],
)
def test_each_fault_that_is_listed_has_an_effect(name: str, request, tmp_path: Path) -> None:
    deployment = deployment_for(name, request)
    faults = available_faults(deployment)
    print(f"{name}: {', '.join(faults)}")
    assert faults_without_effect(deployment, faults, tmp_path) == []


def test_the_error_for_a_missing_preload_library_explains_how_to_add_it(
    engine: Engine, tmp_path: Path
) -> None:
    binary = find_server("redis")
    server = [str(binary), "--protected-mode", "no", "--dir", "/tmp"]
    engine.compose(
        image.build_if_missing(engine.client(), server_files(binary)), "plain", {"cache": server}
    )
    engine.until_replicated("plain-cache-1", replicas=0)
    result = harness(
        tmp_path,
        "--env",
        "docker",
        "--compose-project",
        "plain",
        "--nemesis",
        "power",
        prefix=engine.prefix,
        env=engine.env,
    )
    assert result.code == 254
    (line,) = result.error_lines()
    assert f'service cache and restart it: `volumes: ["{library_path()}:/libharness' in line
    assert "`environment: {LD_PRELOAD: /libharness-preload.so, HARNESS_DATA: /data}`" in line
