"""The faults `damage` and `wipe` on nodes: their plans, and each target's way to rejoin."""

import json
import shutil
from itertools import pairwise
from pathlib import Path

import pytest

from harness.campaigns.hunt.space import SearchSpace
from harness.errors import UsageError
from harness.history.files import read_history
from harness.history.recorded import Recorded
from harness.running.building.assembly import assemble
from harness.spec import Spec
from targets.postgres.servers import find_programs
from tests.conftest import skip_unless_available
from tests.environments.conftest import harness
from tests.environments.plans import (
    OVERTIME,
)
from tests.support.environments.compose import DURABLE
from tests.support.environments.deployments import Deployment, case
from tests.support.exploration import soak


def planned(nemesis: str, target: str = "etcd", **fields):
    spec = Spec(target=target, nemesis=nemesis, seed=1, time_limit_s=200, **fields)
    return assemble(spec, Path("/nonexistent")).plan.faults


@pytest.mark.parametrize(("nodes", "victims"), [(3, {"n3"}), (4, {"n4"}), (5, {"n4", "n5"})])
def test_the_victims_are_a_fixed_minority(nodes: int, victims: set[str]) -> None:
    assert {each.arguments["victim"] for each in planned("damage,wipe", nodes=nodes)} == victims


@pytest.mark.parametrize("fault", ["damage", "wipe"])
def test_below_three_nodes_the_user_names_the_victim(fault: str) -> None:
    with pytest.raises(UsageError, match=f"{fault}:victim=n2"):
        planned(fault, nodes=2)
    assert {each.arguments["victim"] for each in planned(f"{fault}:victim=n1", nodes=2)} == {"n1"}


def test_file_faults_and_membership_changes_take_turns() -> None:
    faults = planned("damage,wipe,membership")
    assert all(one.until_s <= later.at_s for one, later in pairwise(faults))


def test_a_transaction_log_refuses_the_parameters_for_nodes() -> None:
    with pytest.raises(UsageError, match="how does not apply"):
        planned("damage:how=zero", "memorydb", environment="simulated")


@pytest.mark.slow
def test_neither_all_nor_a_hunt_chooses_them() -> None:
    hunted = SearchSpace("etcd", {"environment": "local"}, ()).available_faults
    assert {"damage", "wipe"}.isdisjoint({*hunted, *(each.fault for each in planned("all"))})


def repairs(
    folder: Path, wiped: str, files: str, *options: str, damaged: str = "", **where
) -> list[str]:
    """Corrupt a node so that it stops, and wipe a node. Return the repairs of the valid run."""
    plan = [
        {
            "fault": "damage",
            "at_s": 1,
            "until_s": 1.2,
            "arguments": {"how": "zero", "files": files} | ({"victim": damaged} if damaged else {}),
        },
        {"fault": "wipe", "at_s": 2, "until_s": 2.2, "arguments": {"victim": wiped}},
    ]
    (folder / "plan.json").write_text(json.dumps(plan))
    run = harness(
        folder,
        "--plan",
        "plan.json",
        "--time-limit=3",
        "--seed=1",
        *OVERTIME,
        "--rate=100",
        *options,
        **where,
    )
    assert run.code == 0, run.out + run.err
    events = Recorded(read_history(folder / "latest" / "history.jsonl")[0]).events
    return [ended.what.effect.get("repair") for _, ended in events.faults() if ended][:2]


@pytest.mark.parametrize(
    "environment", [case(name, soak=name != "ssh") for name in ("local", "netns", "docker", "ssh")]
)
def test_redis_in_each_environment(deployment: Deployment, tmp_path: Path) -> None:
    options = "--target=redis", "--workload=set", *deployment.options, *DURABLE
    where = {"prefix": deployment.prefix, "env": deployment.env}
    assert repairs(tmp_path, "n3", "*.manifest", *options, **where) == ["undone", "replaced"]


@pytest.mark.real
@pytest.mark.parametrize(
    ("target", "replicas"), [("redis", 2), soak("sentinel", 2), soak("cluster", 1)]
)
def test_a_wiped_redis_primary_rejoins(tmp_path: Path, target: str, replicas: int) -> None:
    options = f"--target={target}", "--workload=set", f"--write-concern=wait={replicas}", *DURABLE
    damaged = "n6" if target == "cluster" else ""  # in the shard of the first key
    found = repairs(tmp_path, "n1", "*.manifest", *options, "--beyond-tolerance", damaged=damaged)
    assert found == ["undone", "replaced"]


@pytest.mark.soak
@pytest.mark.real
def test_a_wiped_postgres_primary_rejoins(tmp_path: Path) -> None:
    skip_unless_available(find_programs() is not None, "PostgreSQL is not installed")
    options = "--target=postgres", "--nodes=3", "--workload=list-append", "--beyond-tolerance"
    assert repairs(tmp_path, "n1", "pg_control", *options) == ["undone", "replaced"]


@pytest.mark.real
def test_etcd_members_are_replaced(tmp_path: Path) -> None:
    skip_unless_available(shutil.which("etcd") is not None, "etcd is not on PATH")
    assert repairs(tmp_path, "primary", "*.wal", "--target=etcd") == ["replaced", "replaced"]
