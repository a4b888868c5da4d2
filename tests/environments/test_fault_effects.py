"""Each fault that `harness list faults` lists for an environment has a measured effect there.

A sample of the faults runs in sequence from a plan. Another test does this for all faults of a
target; a fault that had no effect then gets a run of its own, with random arguments.
"""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.cli.list_ import find_deployments
from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.preload.control import library_path
from harness.nemesis import catalogue
from harness.plugins.applications.faults.requirement import needs_application
from harness.redis.binaries import find_server
from tests.environments.conftest import harness, run_in
from tests.environments.plans import (
    OVERTIME,
    lossy_failover,
    sequential_fault_options,
)
from tests.support.dockerd import Engine
from tests.support.environments.compose import DURABLE
from tests.support.environments.deployments import Deployment, case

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
ATTACHED = ("docker-attached", "ssh-service", "external")
SECONDS_PER_FAULT = 2.0


def targets_of(deployment: Deployment) -> dict[str, Sequence[str]]:
    """Return the command-line options of each target that is tested in an environment."""
    if deployment.name == "simulated":
        return {"memorydb": TARGET_OPTIONS["memorydb"]}
    if deployment.name in ATTACHED:
        return {"redis": ("--target", "redis")}
    return TARGET_OPTIONS


def effective_faults(deployment: Deployment, folder: Path, *options: str) -> set[str]:
    """Run the harness, and return the faults that had an effect."""
    result = run_in(deployment, folder, *options, timeout=600)
    print(result.out, result.err)  # shown if the test fails
    assert "could not discard unsynced writes" not in result.results["claims"]["coverage"]["why"]
    faults = result.results["tested"]["faults"]
    return {kind for kind, counts in faults.items() if counts.get("effective")}


def available_faults(deployment: Deployment) -> dict[str, str]:
    """Map each fault that a workload can use in the environment to a target that supports it."""
    found, _ = find_deployments()
    target_by_fault = {}
    for name in reversed(targets_of(deployment)):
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
    # Simulated faults last exactly as planned, so they need less time and traffic to be noticed.
    is_simulated = deployment.name == "simulated"
    load = "--rate", "30" if is_simulated else "100", "--seed", "1"
    alone = ("--time-limit", "10", "--interval", "1") if is_simulated else ("--time-limit", "20")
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
    for target, options in targets_of(deployment).items():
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
            limit = ("--time-limit", str(SECONDS_PER_FAULT * len(plan) + 2), *load)
            for name in effective_faults(
                deployment, folder, *options, "--plan", "plan.json", *limit
            ):
                del remaining[name]
    for name, target in list(remaining.items()):
        needs = extra_options.get(name, ()) if target != "cluster" else ()
        options = (
            *targets_of(deployment)[target],
            *needs,
            "--nemesis",
            COMBINED_FAULTS.get(name, name),
        )
        if name in effective_faults(deployment, folder, *options, *alone, *load):
            del remaining[name]
    return list(remaining)


# Faults that restart a node come last, as they delay the faults after them.
@pytest.mark.parametrize(
    ("environment", "sample"),
    [
        case("local", "slow-disk,clock-jump,slow,half-open,full-disk,power"),
        case("local", "rewrite,resync,throttle,clock-freeze,stalled-disk,unreadable-disk"),
        case("netns", "pause,lossy,half-open,garble"),
        case("docker", "slow-disk,power", soak=True),
        case("docker-attached", "slow-disk,garble,full-disk", soak=True),
        case("ssh", "clock-jump,half-open,full-disk", soak=True),
    ],
)
def test_disks_clocks_and_packets_have_an_effect(
    deployment: Deployment, sample: str, tmp_path: Path
) -> None:
    faults, absent = sample.split(","), {"garble"} if deployment.name == "local" else set()
    assert available_faults(deployment).keys() >= {*MACHINE_FAULTS} - absent
    options = (*targets_of(deployment)["redis"], *sequential_fault_options(tmp_path, *faults))
    assert effective_faults(deployment, tmp_path, *options, *OVERTIME) == {*faults}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "environment",
    [
        case(name, soak=name != "simulated")
        for name in ("simulated", "local", "netns", "docker", "ssh", *ATTACHED)
    ],
)
def test_each_fault_that_is_listed_has_an_effect(deployment: Deployment, tmp_path: Path) -> None:
    faults = available_faults(deployment)
    assert faults
    assert faults_without_effect(deployment, faults, tmp_path) == []


@pytest.mark.parametrize(
    "environment", [case("netns"), case("docker", soak=True), case("ssh", soak=True)]
)
def test_redis_loses_writes_when_a_partitioned_replica_is_promoted_despite_wait(
    deployment: Deployment, tmp_path: Path
) -> None:
    """Clients read unconfirmed elements that the final read lacks.

    With registers, clients could overwrite the lost values before any read.
    """
    options = "--workload", "set", "--write-concern", "wait=1", "--consistency", "linearizable"
    result = run_in(deployment, tmp_path, *options, *lossy_failover(tmp_path))
    assert result.code == 1, result.out + result.err
    assert result.results["claims"]["linearizable"]["valid"] is False
    assert result.effects("failover") >= 1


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
