"""On a real cluster: a killed harness, lost access and refusals do no harm and give no pass."""

import contextlib
import json
import signal
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from harness.environments.kubernetes.network import LEASE_S, TABLE
from harness.environments.kubernetes.permissions import PERMISSIONS
from harness.history.schema.reasons import Reason
from tests.environments.conftest import SHORT_WAITS, harness
from tests.environments.plans import OVERTIME, plan_options, sequential_fault_options
from tests.support.exploration import soak
from tests.support.kubernetes.cluster import HERE, IMAGE

pytestmark = pytest.mark.real
PASSWORD = "from-a-secret"
LOAD = "--workload", "set", "--rate", "30", "--concurrency", "3"
SECRET = "--password-secret", "login:password"
DEPLOYMENT = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: NAME}}
spec:
  selector: {{matchLabels: {{app: NAME}}}}
  template:
    metadata: {{labels: {{app: NAME}}}}
    spec:
      containers:
        - name: redis
          image: {IMAGE}
          command: [sh, -xc, 'exec redis-server --save "" --requirepass {PASSWORD}']
"""


def deploy_server(namespace, name):
    namespace.apply(DEPLOYMENT.replace("NAME", name))
    namespace.kubectl("rollout", "status", f"deployment/{name}", "--timeout=120s")


@pytest.fixture
def single(kubernetes):
    """One server of a Deployment, without declared ports, whose password is in a Secret."""
    kubernetes.kubectl(
        "create", "secret", "generic", "login", f"--from-literal=password={PASSWORD}"
    )
    deploy_server(kubernetes, "redis")
    return kubernetes


@pytest.fixture(scope="module")
def replicated(running_kubernetes):
    with running_kubernetes.namespace() as namespace:
        deploy_server(namespace, "bystander")
        namespace.deploy("sentinel")
        yield namespace


def until(condition, timeout_s=120):
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.5)


def items(namespace, *query):
    return json.loads(namespace.kubectl("get", *query, "--output=json"))["items"]


def history(folder):
    return "".join(path.read_text() for path in folder.glob("*/2*/history.jsonl"))


def results_in(folder):
    return json.loads(next(folder.glob("*/2*/results.json")).read_text())


@contextlib.contextmanager
def started(*argv, **arguments):
    with subprocess.Popen(argv, **arguments) as process:
        try:
            yield process
        finally:
            process.kill()


def running(folder, prefix, *options, program=("-m", "harness")):
    command = sys.executable, *program, "run", "--results", folder
    return started(*prefix, *command, *LOAD, *options, stdin=subprocess.DEVNULL)


def kubeconfig_of(namespace):
    return json.loads(namespace.kubectl("config", "view", "--flatten", "--output=json"))


def laptop_with(namespace, folder, config):
    (folder / "kubeconfig").write_text(json.dumps(config))
    return [*namespace.cluster.laptop_prefix, "env", f"KUBECONFIG={folder / 'kubeconfig'}"]


def grant(namespace, *actions):
    permissions = ["get secrets", *(each for action in actions for each in PERMISSIONS[action])]
    rules = [
        {"apiGroups": [""], "verbs": [v], "resources": [r]} for v, r in map(str.split, permissions)
    ]
    header = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role"}
    namespace.apply(json.dumps({**header, "metadata": {"name": "tester"}, "rules": rules}))


def restricted(namespace, folder, *actions):
    """Return the command prefix of a user who has only the permissions for some actions."""
    grant(namespace, *actions)
    account = f"--serviceaccount={namespace.name}:default"
    namespace.kubectl("create", "rolebinding", "tester", "--role=tester", account)
    config = kubeconfig_of(namespace)
    config["users"][0]["user"] = {"token": namespace.kubectl("create", "token", "default").strip()}
    return laptop_with(namespace, folder, config)


def error_of(namespace, folder, prefix, *options):
    result = harness(folder, *namespace.options(), *SECRET, *options, prefix=prefix)
    assert result.code in (253, 254)  # unreachable, or wrong usage
    (line,) = result.error_lines()
    return line


def replication_of(namespace):
    """Return the number of primaries, and of the replicas that are connected."""
    hosts = " ".join(f"redis-{i}.peers.{namespace.name}.svc.cluster.local" for i in range(3))
    script = f"for host in {hosts}; do timeout 2 redis-cli -h $host -p 6379 role; done; true"
    words = subprocess.check_output([*namespace.cluster.prefix, "sh", "-c", script]).split()
    return words.count(b"master"), words.count(b"connected")


def nft_in_each_pod(namespace, *command):
    """Yield the output of nft from the only ephemeral container of each database pod."""
    for pod in items(namespace, "pods", "--selector=app=redis"):
        (container,) = pod["spec"]["ephemeralContainers"]
        where = pod["metadata"]["name"], "--container", container["name"]
        yield namespace.kubectl("exec", *where, "--", "nft", *command)


def untouchable(namespace):
    controllers = items(namespace, "statefulsets,deployments")
    return items(namespace, "pods", "--selector=app!=redis"), [each["spec"] for each in controllers]


@pytest.mark.parametrize(
    "fault",
    [
        "partition-primary",
        soak("delete-pod:victim=primary"),
        soak("evict"),
        soak("rolling-restart"),
        soak("delete-pod:victim=all:grace_s=2"),
    ],
)
def test_the_cluster_recovers_from_a_harness_that_is_killed_in_a_fault(replicated, tmp_path, fault):
    before, uids = untouchable(replicated), set(replicated.pod_uids().values())

    def pods():
        return [each["metadata"] for each in items(replicated, "pods", "--selector=app=redis")]

    prefix = restricted(replicated, tmp_path, *PERMISSIONS)
    timing = "--rest", "1", "--interval", "200", "--time-limit", "300"
    try:
        with running(
            tmp_path, prefix, *replicated.options(), "--image", IMAGE, "--nemesis", fault, *timing
        ) as run:
            if fault.startswith("partition"):
                until(lambda: run.poll() or history(tmp_path).count('"start-partition') >= 2)
                time.sleep(LEASE_S + 1)
                for lease in nft_in_each_pod(replicated, "list", "set", "inet", TABLE, "lease"):
                    assert "expires" in lease, "the lease is renewed"
                until(lambda: run.poll() or replication_of(replicated)[0] == 2)
            else:
                until(
                    lambda: (
                        run.poll()
                        or any("deletionTimestamp" in p or p["uid"] not in uids for p in pods())
                    )
                )
            assert run.poll() is None
            children = Path(f"/proc/{run.pid}/task/{run.pid}/children").read_text().split()
    finally:
        replicated.kubectl("delete", "rolebinding", "tester")
    until(lambda: not any("deletionTimestamp" in each for each in pods()))
    until(lambda: replication_of(replicated) == (1, 2))
    replicated.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app", "--timeout=120s")
    assert untouchable(replicated) == before
    assert not [pid for pid in children if Path(f"/proc/{pid}/exe").exists()]


@pytest.mark.soak
def test_runs_share_one_ephemeral_container_and_remove_their_rules(replicated, tmp_path):
    plan = sequential_fault_options(tmp_path, "partition-primary")
    options = *replicated.options(), "--image", IMAGE, *plan, *OVERTIME
    for _ in range(2):
        result = harness(tmp_path, *options, prefix=replicated.cluster.prefix)
        assert result.effects("partition-primary"), result.out + result.err
    assert list(nft_in_each_pod(replicated, "list", "ruleset")) == [""] * 3


def test_a_replacement_with_another_name_is_checked_and_logged(single, tmp_path):
    (old,) = single.pod_uids()
    plan = plan_options(tmp_path, [{"at_s": 2, "until_s": 3, "fault": "rolling-restart"}], 4)
    result = harness(
        tmp_path, *single.options(), *SECRET, *plan, *LOAD, prefix=single.cluster.laptop_prefix
    )
    assert result.results["claims"]["set"]["valid"] is False, result.out  # it has no volume
    assert result.results["claims"]["recovers"]["valid"] is True
    assert f"{old} was evicted" in result.out
    assert "Services was not tested" in result.out
    assert "lost access" not in result.out
    assert f"{old} Killing" in (result.folder / "logs/pod-events.log").read_text()
    log = (result.folder / "logs/n1.log").read_text()
    assert "--requirepass (redacted)" in log.partition("Received SIGTERM")[2]
    files = [path for path in result.folder.rglob("*") if path.is_file()]
    assert not [path for path in files if PASSWORD.encode() in path.read_bytes()]


def test_a_missing_permission_is_named(single, tmp_path):
    prefix = restricted(single, tmp_path)
    assert "permission to list pods" in error_of(single, tmp_path, prefix)
    grant(single, "attach")
    assert "pods/portforward" in error_of(single, tmp_path, prefix)
    grant(single, "attach", "port-forward", "evict")
    assert "permission to delete pods" in error_of(
        single, tmp_path, prefix, "--nemesis", "delete-pod"
    )
    doctor = harness(tmp_path, *single.options(), *SECRET, prefix=prefix, command="doctor")
    missing = [line.split()[1] for line in doctor.out.splitlines() if line.startswith("no")]
    assert missing == ["delete-pod", "partition"], doctor


def test_policies_are_respected_and_quoted(single, tmp_path):
    prefix, before = single.cluster.prefix, items(single, "pods")
    single.kubectl("label", "namespace", single.name, "pod-security.kubernetes.io/enforce=baseline")
    single.kubectl("create", "pdb", "keep-one", "--selector=app=redis", "--min-available=1")
    error = error_of(single, tmp_path, prefix, "--nemesis", "partition", "--image", IMAGE)
    assert 'violates PodSecurity "baseline' in error
    assert "PID 1" in error_of(single, tmp_path, prefix, "--nemesis", "kill")
    evict = {"at_s": 1, "until_s": 2, "fault": "evict", "arguments": {"victim": "primary"}}
    plan = plan_options(tmp_path, [evict], 3)
    result = harness(tmp_path, *single.options(), *SECRET, *plan, *LOAD, prefix=prefix)
    assert result.results["valid"] == "unknown"
    assert Reason.INEFFECTIVE_FAULTS in result.reasons()
    assert "disruption budget keep-one" in result.results["why"]
    assert items(single, "pods") == before


@pytest.mark.soak
def test_a_broken_port_forward_reopens_and_is_not_an_outage_of_the_database(single, tmp_path):
    prefix = restricted(single, tmp_path, "attach", "port-forward")
    options = *single.options(), *SECRET, "--time-limit", "12", "--max-unavailable", "1s"
    with running(tmp_path, prefix, *options) as run:
        until(lambda: '"ok"' in history(tmp_path))
        grant(single, "attach")
        client = "redis-cli", "-h", "127.0.0.1", "-p", "6379", "-a", PASSWORD
        single.kubectl(
            "exec", "deployment/redis", "--", *client, "client", "kill", "type", "normal"
        )
        time.sleep(2)
        grant(single, "attach", "port-forward")
        run.wait()
    checks = results_in(tmp_path)["claims"]
    assert checks["set"]["valid"] is True
    assert checks["availability"]["valid"] == "unknown"
    assert Reason.BLIND_SPOT in checks["availability"]["reasons"]
    assert "the port-forward to redis-" in checks["availability"]["why"]


@pytest.mark.soak
@pytest.mark.parametrize("returns", [True, soak(False)])
def test_losing_the_api_server_is_unknown_or_an_error(single, tmp_path, returns):
    config = kubeconfig_of(single)
    cluster = config["clusters"][0]["cluster"]
    server = urlsplit(cluster["server"])
    command = sys.executable, HERE / "api_relay.py", server.hostname, str(server.port)
    with started(*single.cluster.laptop_prefix, *command, stdout=subprocess.PIPE) as relay:
        cluster["server"] = f"https://127.0.0.1:{int(relay.stdout.readline())}"
        cluster["tls-server-name"] = server.hostname
        prefix = laptop_with(single, tmp_path, config)
        limit_s = 2  # a longer interruption is an outage
        program = (
            *SHORT_WAITS,
            f"harness.environments.kubernetes.tracker.MAX_INTERRUPTION_S={limit_s}",
        )
        options = *SECRET, "--time-limit", "9" if returns else "6", "--max-recovery", "5s"
        with running(tmp_path, prefix, *single.options(), *options, program=program) as run:
            until(lambda: '"ok"' in history(tmp_path))
            relay.send_signal(signal.SIGUSR1)
            if returns:
                time.sleep(limit_s + 1)
                relay.send_signal(signal.SIGUSR1)
            else:
                assert "cannot reach the Kubernetes API" in error_of(single, tmp_path, prefix)
            run.wait()
    results = results_in(tmp_path)
    assert results["valid"] == "unknown"
    assert "cannot reach the Kubernetes API" in results["why"]
    assert "the port-forward to redis-" in history(tmp_path)
    assert results["claims"]["set"]["valid"] == (returns or "unknown")
