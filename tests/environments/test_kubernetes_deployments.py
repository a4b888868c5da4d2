"""Defective deployments on a real Kubernetes are invalid, and their corrected twins are valid.

The defects imitate public reports about charts and operators; see docs/findings/track-record.md.
Every run has only the permissions of the guide's Role.
"""

import json
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from harness.history.schema.reasons import Reason
from harness.report.advice import advice
from harness.results import Run
from tests.conftest import ROOT
from tests.environments.conftest import RunResult, harness
from tests.environments.plans import OVERTIME, sequential_fault_options
from tests.repository import pages
from tests.support import outside_writer
from tests.support.exploration import soak
from tests.support.kubernetes.cluster import Namespace
from tests.support.skip_summary import OVERLOADED

pytestmark = pytest.mark.timeout(900)
ETCD_FILE = ROOT / "examples/etcd.toml"


@dataclass(frozen=True)
class Scenario:
    """A defect of a deployment, and the fault that exposes it.

    Attributes:
        defect: The manifest's settings that the corrected twin omits.
        settings: The settings of both twins.
        is_latent: The defect would break the installation, so only replacement pods get it.
        victims: The fault is injected once for each victim. None is for a fault without a victim.
        check: The check that the defect fails.
        explanation: A regular expression for the summary of that check.
        is_forwarded: The harness reaches the pods only through port-forwards.
    """

    defect: dict[str, str]
    settings: dict[str, str] = field(default_factory=dict)
    is_latent: bool = False
    manifest: str = "sentinel"
    fault: str = "delete-pod"
    victims: tuple[str | None, ...] = ("primary",)
    check: str = "set"
    explanation: str = r"\d\d acknowledged elements are lost"
    is_forwarded: bool = False


ADDRESSES = {"ANNOUNCE": "addresses"}
EMPTY_DIR = {"DIR": "/scratch"}
SCENARIOS = {
    "prestop-failover": Scenario({"ON_STOP": "failover"}),
    "rolling-failover": Scenario(
        {"ON_STOP": "failover"}, ADDRESSES, fault="rolling-restart", victims=(None,)
    ),
    "second-primary": Scenario(
        {"ON_START": "ordinal"},
        ADDRESSES,
        check="recovers",
        explanation=r"n1 and n[23] each claim to be the primary",
    ),
    "simultaneous-start": Scenario(
        {"FALLBACK": "self"},
        {"ON_STOP": "nothing"},
        is_latent=True,
        victims=("all",),
        check="recovers",
        explanation="n1, n2 and n3 each claim to be the primary",
    ),
    # The Sentinels wait so long that the pod returns before a failover, even on a slow machine.
    "empty-primary": Scenario(
        EMPTY_DIR,
        {"ON_START": "resume", "ON_STOP": "nothing", "DOWN_AFTER": "120000"},
        explanation="acknowledged elements? (is|are) lost",
    ),
    "stale-primary": Scenario({"ON_START": "reclaim"}, is_latent=True, is_forwarded=True),
    # A short run uses few keys, which may be in any shard.
    "empty-shard": Scenario(EMPTY_DIR, manifest="redis-cluster", victims=("n1", "n2", "n3")),
    "empty-etcd": Scenario(EMPTY_DIR, manifest="etcd", victims=("all",)),
}
IN_CI = "empty-primary"
SHARES_A_TWIN = "stale-primary"  # with prestop-failover


def run(scenario: Scenario, kubernetes: Namespace, folder: Path) -> RunResult:
    """Inject the scenario's faults, as a user with the guide's Role."""
    (role,) = (b for b in pages.blocks("docs/guides/kubernetes.md") if b.language == "yaml")
    kubernetes.apply(role.text)
    kubeconfig = folder / "kubeconfig"
    kubeconfig.write_text(kubernetes.kubeconfig_with_role("harness"))
    cluster = kubernetes.cluster
    network = cluster.laptop_prefix if scenario.is_forwarded else cluster.prefix
    target = kubernetes.options()
    if scenario.manifest == "redis-cluster":
        target += ["--target", "cluster"]
    elif scenario.manifest == "etcd":
        target = [str(ETCD_FILE), "--port", "2379", *kubernetes.options("app=etcd")]
    plan = [
        {
            "at_s": 4 * i,
            "until_s": 4 * i + 1,
            "fault": scenario.fault,
            "arguments": {"victim": victim} if victim else {},
        }
        for i, victim in enumerate(scenario.victims, 1)
    ]
    (folder / "plan.json").write_text(json.dumps(plan))
    result = harness(
        folder,
        *target,
        "--workload",
        "set",
        "--plan",
        "plan.json",
        "--rate",
        "50",
        "--time-limit",
        str(4 * len(plan) + 6),
        "-v",
        "--seed",
        "1",
        "--max-recovery",
        "40s",
        *OVERTIME,
        prefix=[*network, "env", f"KUBECONFIG={kubeconfig}"],
        timeout=400,
    )
    print(result.out, result.err)  # shown if the test fails
    assert result.results
    assert result.effects(scenario.fault) == len(plan)
    if Reason.OVERLOAD in result.results["claims"][scenario.check].get("reasons", ()):
        pytest.skip(OVERLOADED)
    return result


@pytest.mark.parametrize(
    "name",
    [name if name == IN_CI else soak(name) for name in SCENARIOS],
)
def test_a_defective_deployment_is_invalid(
    name: str, kubernetes: Namespace, tmp_path: Path
) -> None:
    scenario = SCENARIOS[name]
    defective = scenario.settings | scenario.defect
    kubernetes.deploy(scenario.manifest, **(scenario.settings if scenario.is_latent else defective))
    kubernetes.configure(**defective)
    result = run(scenario, kubernetes, tmp_path)
    assert result.code == 1
    assert re.search(rf"invalid +{scenario.check}: .*{scenario.explanation}", result.out)


@pytest.mark.parametrize(
    "name", [name if name == IN_CI else soak(name) for name in SCENARIOS if name != SHARES_A_TWIN]
)
def test_the_corrected_deployment_is_valid(
    name: str, kubernetes: Namespace, tmp_path: Path
) -> None:
    scenario = SCENARIOS[name]
    kubernetes.deploy(scenario.manifest, **scenario.settings)
    result = run(scenario, kubernetes, tmp_path)
    assert re.search(rf" valid +{scenario.check}: ", result.out)
    assert result.code == 0


def redis_cli(kubernetes: Namespace, host: str, *command: str) -> str:
    client = "redis-cli", "-h", host, "-p", "6379"
    return kubernetes.kubectl("exec", "redis-2", "--", *client, *command).strip()


def run_beside_a_writer(kubernetes: Namespace, folder: Path, *options: str) -> RunResult:
    """Run through port-forwards, and verify that the deployment works as before."""
    hosts = "primary", "redis-1.peers", "redis-2.peers"
    addresses = [f"{host}.{kubernetes.name}.svc.cluster.local:6379" for host in hosts]
    argv = [*kubernetes.cluster.prefix, sys.executable, "-P", outside_writer.__file__, *addresses]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        result = harness(folder, *options, prefix=kubernetes.cluster.laptop_prefix)
        writes = json.loads(writer.communicate()[0])
    print(options, result.out, result.err, writes)  # shown if the test fails
    assert result.results
    assert writes["lost"] == 0
    assert any(writes["acknowledged"][1:]) == bool(result.effects("server-failover"))
    assert redis_cli(kubernetes, "primary", "SET", "afterwards", "1") == "OK"
    assert redis_cli(kubernetes, "primary", "GET", "existing") == "intact"
    for replica in hosts[1:]:
        role = redis_cli(kubernetes, replica, "ROLE").split()
        assert role[:4] == ["slave", "redis-0.peers", "6379", "connected"]
    return result


@pytest.mark.soak
def test_the_primary_service_works_after_a_failover(kubernetes: Namespace, tmp_path: Path) -> None:
    kubernetes.deploy("replication")
    redis_cli(kubernetes, "primary", "SET", "existing", "intact")
    failover = sequential_fault_options(tmp_path, "server-failover", length_s=3)
    result = run_beside_a_writer(kubernetes, tmp_path, *kubernetes.options(), *failover)
    assert result.code == 0
    assert len(result.results["tested"]["failovers"]) == 1

    partial = kubernetes.options("app=redis,statefulset.kubernetes.io/pod-name!=redis-2")
    result = harness(tmp_path, *partial, *failover, prefix=kubernetes.cluster.prefix)
    assert result.code == 254
    assert "discovery missed a member: redis-2.peers:6379, a replica of n1" in result.err


@pytest.mark.soak
def test_the_repair_commands_need_only_kubectl(kubernetes: Namespace, tmp_path: Path) -> None:
    kubernetes.deploy("replication")
    replicas, laptop = ("redis-1.peers", "redis-2.peers"), kubernetes.cluster.laptop_prefix
    for host in replicas:
        redis_cli(kubernetes, host, "ACL", "SETUSER", "default", "-failover")
    failover = sequential_fault_options(tmp_path, "server-failover", length_s=3)
    result = harness(tmp_path, *kubernetes.options(), *failover, prefix=laptop)
    print(result.out, result.err)  # shown if the test fails
    assert "READONLY" in redis_cli(kubernetes, "primary", "SET", "afterwards", "1")
    for host in replicas:
        redis_cli(kubernetes, host, "ACL", "SETUSER", "default", "+failover")
    script = "\n".join(result.results["deployment"]["repair"]["commands"])
    subprocess.run([*laptop, "sh", "-ec", script], check=True, timeout=60)
    assert redis_cli(kubernetes, "primary", "SET", "afterwards", "1") == "OK"


@pytest.mark.soak
def test_the_primary_service_works_after_each_suggested_command(
    kubernetes: Namespace, tmp_path: Path
) -> None:
    kubernetes.deploy("replication")
    redis_cli(kubernetes, "primary", "SET", "existing", "intact")
    pending = [[*kubernetes.options(), "--workload", "set", "--rate", "50", "--time-limit", "8"]]
    seen = set()
    while pending:
        run = Run(run_beside_a_writer(kubernetes, tmp_path, *pending.pop()).folder)
        for step in advice(run.read_record(), run.read_results()):
            choices = tuple(re.findall(r"--(?:workload|nemesis) (\S+)", step.command))
            if step.command.startswith("harness run") and choices not in seen:
                seen.add(choices)
                pending.append(shlex.split(step.command)[2:])
    assert ("set", "server-failover") in seen
