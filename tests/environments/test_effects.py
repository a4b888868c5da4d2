"""Each fault that docs/faults.md lists for an environment has a measured effect there.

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
from harness.environments.preload.control import library
from harness.nemesis import catalogue
from harness.redis.binaries import find_server
from tests.conftest import MACHINE
from tests.environments.conftest import harness
from tests.environments.plans import sequential_fault_options
from tests.environments.test_external import servers  # noqa: F401
from tests.environments.test_ssh import services  # noqa: F401
from tests.support.dockerd import Engine

pytestmark = pytest.mark.real
ALONE = pytest.mark.xdist_group(MACHINE)
DURABLE = ("--option", "appendonly=yes", "--option", "appendfsync=always")
STARTED = {
    "redis": ("--target", "redis", *DURABLE),
    "cluster": ("--target", "cluster", *DURABLE),
    "memorydb": ("--target", "memorydb", "--option", "snapshots=200"),
}
# Options for faults that need more than three nodes, several shards or a second fault.
SHARDS = ("--nodes", "4", "--option", "shards=2")
MORE = {"partition-ring": ("--nodes", "5"), "move-slots": SHARDS, "move-and-kill": SHARDS}
# None marks a fault that is skipped, because it needs more than three hosts.
THREE_HOSTS = {"partition-ring": None, **dict.fromkeys(("move-slots", "move-and-kill"), SHARDS[2:])}
BESIDE = {"ambush": "ambush,failover"}
OF_MACHINES = ("slow-disk", "clock-jump", "slow", "garble", "half-open", "full-disk", "power")
EACH_S = 2.0
SEEDED = ("--rate", "100", "--seed", "1")


@dataclass
class Place:
    """An environment, and how to run the harness in it.

    Attributes:
        options: The command-line options that select the environment.
        targets: The command-line options of each target that is tested there.
        prefix: A command that wraps the harness, e.g. to enter a network namespace.
        env: Additional environment variables.
    """

    name: str
    options: Sequence[str]
    targets: dict[str, Sequence[str]] = field(default_factory=lambda: STARTED)
    prefix: Sequence[str] = ()
    env: dict[str, str] | None = None

    def effective(self, folder: Path, *options: str) -> set[str]:
        """Run the harness, and return the faults that had an effect."""
        ran = harness(folder, *self.options, *options, prefix=self.prefix,
                      env=self.env, timeout=600)  # fmt: skip
        assert ran.results, ran.out + ran.err
        assert "could not discard unsynced writes" not in ran.results["claims"]["coverage"]["why"]
        return {
            kind for kind, its in ran.results["tested"]["faults"].items() if its.get("effective")
        }


def preloaded(engine: Engine, project: str) -> None:
    """Start a Compose project with the volume and variables that load the preload library."""
    binary = find_server("redis")
    server = [str(binary), "--protected-mode", "no", "--dir", "/data", "--appendonly", "yes",
              "--appendfsync", "always", "--repl-diskless-sync-delay", "0",
              "--enable-debug-command", "yes"]  # fmt: skip
    follows = [*server, "--replicaof", "a", "6379"]
    engine.compose(
        image.ensure(engine.client(), server_files(binary)), project,
        {"a": server, "b": follows, "c": follows},
        volumes=[f"{library()}:/libharness-preload.so:ro", "/data"],
        environment={"LD_PRELOAD": "/libharness-preload.so", "HARNESS_DATA": "/data"},
    )  # fmt: skip
    engine.until_replicated(f"{project}-a-1", replicas=2)


def place_of(name: str, request: pytest.FixtureRequest) -> Place:
    fixture, running = request.getfixturevalue, {"redis": ("--target", "redis")}
    if name == "simulated":
        return Place(name, ("--env", name), {"memorydb": STARTED["memorydb"]})
    if name == "external":
        return Place(name, ("--nodes", fixture("servers").nodes), running)
    if name == "ssh":
        return Place(name, ("--env", name, *fixture("ssh").options))
    if name == "ssh-service":
        fixture("services")
        return Place(name, ("--env", "ssh", *fixture("ssh").options, "--service", "redis"), running)
    if name == "netns":
        fixture("namespaces")
    if not name.startswith("docker"):
        return Place(name, ("--env", name))
    engine = fixture("engine")
    if name == "docker":
        return Place(name, ("--env", name), STARTED, engine.prefix, engine.env)
    preloaded(engine, "effects")
    options = ("--env", "docker", "--compose-project", "effects")
    return Place(name, options, running, engine.prefix, engine.env)


def listed(place: Place) -> dict[str, str]:
    """Map each fault that is available in the environment to a target that supports it."""
    found, _ = find_deployments()
    able = {}
    for name in reversed(place.targets):
        for target, env in found[name]:
            faults = catalogue.all_faults() if env.name == place.name else ()
            able |= {fault.name: name for fault in faults if fault.available(target, env) is None}
    return able


def without_effect(place: Place, faults: dict[str, str], folder: Path) -> list[str]:
    """Return the faults that had no effect, neither in a shared run nor in a run of their own."""
    more = MORE if place.name in ("simulated", "local", "netns", "docker") else THREE_HOSTS
    left = {name: its for name, its in faults.items() if more.get(name, ()) is not None}
    for target, options in place.targets.items():
        names = [n for n, its in left.items() if its == target and n not in {*more, *BESIDE}]
        plan = [{"at_s": 1 + EACH_S * i, "fault": name, "until_s": EACH_S * (i + 1)}
                for i, name in enumerate(names)]  # fmt: skip
        if plan:
            (folder / "plan.json").write_text(json.dumps(plan))
            limit = ("--time-limit", str(EACH_S * len(plan) + 2), *SEEDED)
            for name in place.effective(folder, *options, "--plan", "plan.json", *limit):
                del left[name]
    for name, target in list(left.items()):
        needs = more.get(name, ()) if target != "cluster" else ()
        options = (*place.targets[target], *needs, "--nemesis", BESIDE.get(name, name))
        if name in place.effective(folder, *options, "--time-limit", "20", *SEEDED):
            del left[name]
    return list(left)


# Faults that restart a node come last, as they delay the faults after them.
@pytest.mark.parametrize(
    ("name", "sample"),
    [
        ("local", "slow-disk,clock-jump,slow,half-open,full-disk,power"),
        pytest.param("netns", "half-open,garble", marks=ALONE),
        pytest.param("docker", "slow-disk,power", marks=ALONE),
        pytest.param("docker-attached", "clock-jump,slow,full-disk", marks=ALONE),
        pytest.param("ssh", "slow-disk,slow,power", marks=ALONE),
    ],
)
def test_disks_clocks_and_packets_have_an_effect(
    name: str, sample: str, request, tmp_path: Path
) -> None:
    place, faults = place_of(name, request), sample.split(",")
    assert listed(place).keys() >= {*OF_MACHINES} - ({"garble"} if name == "local" else set())
    options = (*place.targets["redis"], *sequential_fault_options(tmp_path, *faults))
    assert place.effective(tmp_path, *options) == {*faults}


@ALONE
@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "name",
    ["simulated", "local", "netns", "docker", "ssh", "docker-attached", "ssh-service", "external"],
)
def test_each_fault_that_is_listed_has_an_effect(name: str, request, tmp_path: Path) -> None:
    place = place_of(name, request)
    faults = listed(place)
    print(f"{name}: {', '.join(faults)}")
    assert without_effect(place, faults, tmp_path) == []


def test_containers_without_the_library_are_told_how_to_get_it(
    engine: Engine, tmp_path: Path
) -> None:
    binary = find_server("redis")
    server = [str(binary), "--protected-mode", "no", "--dir", "/tmp"]
    engine.compose(image.ensure(engine.client(), server_files(binary)), "plain", {"cache": server})
    engine.until_replicated("plain-cache-1", replicas=0)
    ran = harness(tmp_path, "--env", "docker", "--compose-project", "plain", "--nemesis", "power",
                  prefix=engine.prefix, env=engine.env)  # fmt: skip
    assert ran.code == 254
    (line,) = ran.complaints()
    assert f'service cache and restart it: `volumes: ["{library()}:/libharness' in line
    assert "`environment: {LD_PRELOAD: /libharness-preload.so, HARNESS_DATA: /data}`" in line
