"""Every registered environment and target has a run that is valid under faults."""

import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.registry import names
from harness.results import Run
from targets.postgres.servers import find_programs
from tests.conftest import ROOT, skip_unless_available
from tests.environments.conftest import run_in
from tests.environments.plans import OVERTIME, sequential_plan
from tests.support.environments.compose import DURABLE
from tests.support.environments.deployments import Deployment, case
from tests.support.environments.killed_runs import wait_until_restored

DESCRIPTIONS = {"custom": "examples/etcd.toml", "custom-redis": "examples/fakeredis.toml"}
PROGRAMS = {"etcd": ["etcd"], "custom": ["etcd", "etcdctl", "node"]}
CHECK_BY_WORKLOAD = {"set": "set", "register": "linearizable", "list-append": "isolation"}


@dataclass(frozen=True)
class Row:
    """A run whose `faults` are injected one after another."""

    environment: str
    target: str
    faults: str
    workload: str = "set"
    options: tuple[str, ...] = ()


UPLOAD = ("--upload", "--port", "7000")
LOG_FAULTS = "partition-az,partition-log,kill"
IN_CI = [
    Row("simulated", "redis-model", "pause"),
    Row("local", "sentinel", "reset"),
    Row("local", "cluster", "move-replica"),
    Row("local", "postgres", "pause", "list-append", ("--nodes", "1")),
    Row("local", "custom-redis", "pause"),
    Row("external", "redis", "partition-client"),
    # Each client is a Node.js process, which is costly to start.
    Row("local", "custom", "membership", options=("--concurrency", "3")),
    Row("netns", "redis", "partition-one-way,kill", options=DURABLE),
    # On an SSH host, these partitions must distinguish a node from a replica of the log.
    Row("ssh", "memorydb", LOG_FAULTS, "register"),
    # etcd is a Go program, so its disk faults need the seccomp supervisor.
    Row("docker", "etcd", "slow-disk,pause,power"),
    Row("ssh", "valkey", "debug-sleep,pause,slow-disk,slow,power", options=(*UPLOAD, *DURABLE)),
    Row("docker-attached", "redis", "clock-jump,slow,power"),
    Row("ssh-service", "redis", "partition-one-way,pause,kill"),
    Row("kubernetes", "redis", "partition-one-way,evict"),
]
NIGHTLY = [
    *(Row(environment, "memorydb", LOG_FAULTS, "register") for environment in ("netns", "docker")),
    Row("ssh", "custom", "membership,power", options=UPLOAD),
    *(
        Row(environment, target, "partition,kill,pause,membership,slow-disk,power", "register")
        for environment in ("local", "netns", "docker", "ssh")
        for target in ("etcd", "custom")
    ),
]


@pytest.mark.parametrize("part", ["environment", "target"])
def test_ci_has_a_row_for_every_registered_name(part: str) -> None:
    assert {getattr(row, part) for row in IN_CI} == {*names(f"harness.{part}s")}


def target_options(target: str) -> list[str]:
    for program in PROGRAMS.get(target, ()):
        skip_unless_available(shutil.which(program), f"{program} is not on PATH")
    if target == "postgres":
        skip_unless_available(find_programs(), "PostgreSQL is not installed")
    return [str(ROOT / DESCRIPTIONS[target])] if target in DESCRIPTIONS else ["--target", target]


@pytest.mark.parametrize(
    ("environment", "row"),
    [
        case(r.environment, r, soak=r not in IN_CI, id=f"{r.environment}-{r.target}-{r.workload}")
        for r in IN_CI + NIGHTLY
    ],
)
def test_the_run_is_valid_and_restores_its_environment(
    deployment: Deployment, row: Row, tmp_path: Path
) -> None:
    before = deployment.observe and deployment.observe()
    faults = row.faults.split(",")
    result = run_in(
        deployment,
        tmp_path,
        *target_options(row.target),
        *row.options,
        *OVERTIME,
        "--workload",
        row.workload,
        *sequential_plan(tmp_path, *faults),
    )
    assert result.code == 0, result.out + result.err
    spec, checks = Run(result.folder).read_record().spec, result.results["claims"]
    assert (spec.environment, spec.target) == (row.environment, row.target)
    assert [fault for fault in faults if not result.effects(fault)] == []
    assert checks[CHECK_BY_WORKLOAD[row.workload]]["valid"] is True
    if row.target == "memorydb":
        assert checks["log-audit"]["valid"] is True
        assert list(result.folder.glob("logs/**/az1.log"))
    if "--port" in row.options:
        assert ":7000" in (result.folder / "test.json").read_text()
    if before:
        wait_until_restored(deployment, before)
