"""Starts a single-node Kubernetes in private namespaces, and deploys manifests on it.

The cluster has no route out and pulls nothing: its only image is built from this machine's
programs. `tests/README.md` shows how to keep one cluster running for many test runs.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.conftest import skip_unless_available
from tests.support.daemon import Daemon, missing_tool_message

HERE = Path(__file__).resolve().parent
MANIFESTS = HERE / "manifests"
CONTEXT = "test"
IMAGE = "localhost/tools:1"
TIMEOUT_S = 240
CANNOT_ISOLATE = 77  # exit code of isolate.sh
DEBIAN_PACKAGES = {
    "containerd": "containerd",
    "runc": "runc",
    "nft": "nftables",
    "ip": "iproute2",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "dnsmasq": "dnsmasq-base",
    "busybox": "busybox-static",
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "redis-server": "redis-server",
    "openssl": "openssl",
}
KUBERNETES_PROGRAMS = (
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kube-proxy",
    "kubelet",
    "kubectl",
)


@dataclass(frozen=True)
class Cluster:
    """A running cluster. Its command prefixes also set KUBECONFIG, and keep the process id."""

    folder: Path

    @property
    def prefix(self) -> list[str]:
        """The command prefix that runs a program where pod addresses and names work."""
        return ["bash", str(HERE / "enter.sh"), str(self.folder), "node"]

    @property
    def laptop_prefix(self) -> list[str]:
        """The command prefix that runs a program where only port-forwards reach the pods."""
        return [*self.prefix[:-1], "laptop"]

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """Run kubectl as the administrator, and return its output."""
        argv = [*self.prefix, "kubectl", "--context", CONTEXT, *arguments]
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"kubectl {' '.join(arguments)}: {done.stderr}"
        return done.stdout

    @contextlib.contextmanager
    def namespace(self) -> Iterator[Namespace]:
        """Create a namespace, and delete it afterwards."""
        manifest = "apiVersion: v1\nkind: Namespace\nmetadata: {generateName: test-}"
        output = "--output=jsonpath={.metadata.name}"
        name = self.kubectl("create", "--validate=false", "--filename=-", output, stdin=manifest)
        try:
            yield Namespace(self, name)
        finally:
            self.kubectl("delete", "namespace", name, "--wait=false")


@dataclass(frozen=True)
class Namespace:
    """The Kubernetes namespace of one test."""

    cluster: Cluster
    name: str

    def options(self, selector: str = "app=redis") -> list[str]:
        """Return the options that attach the harness to the selected pods."""
        return [
            "--env",
            "kubernetes",
            "--context",
            CONTEXT,
            "--namespace",
            self.name,
            "--label",
            selector,
        ]

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.cluster.kubectl("--namespace", self.name, *arguments, stdin=stdin)

    def apply(self, manifest: str) -> None:
        self.kubectl("apply", "--validate=false", "--filename=-", stdin=manifest)

    def configure(self, **settings: str) -> None:
        """Set the variables that a manifest's header lists, for the pods that start from now on."""
        header = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
        self.apply(json.dumps({**header, "data": settings}))

    def deploy(self, manifest: str, **settings: str) -> None:
        """Apply `manifests/MANIFEST.yaml`, and wait until its pod `setup` finds it healthy."""
        self.configure(**settings)
        timeout = f"--timeout={TIMEOUT_S}s"
        self.kubectl("wait", "--for=create", "serviceaccount/default", timeout)
        self.apply((MANIFESTS / f"{manifest}.yaml").read_text())
        try:
            self.kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/setup", timeout)
            self.kubectl("wait", "--for=condition=Ready", "pods", "--selector=app", timeout)
        except AssertionError as error:
            error.add_note(self.kubectl("get", "pods,events"))
            raise

    def kubeconfig_with_role(self, role: str) -> str:
        """Return a kubeconfig whose user has only the permissions of a Role in this namespace."""
        self.kubectl("create", "serviceaccount", role)
        account = f"--serviceaccount={self.name}:{role}"
        self.kubectl("create", "rolebinding", role, f"--role={role}", account)
        config = json.loads(self.kubectl("config", "view", "--output=json"))
        config["users"][0]["user"] = {"token": self.kubectl("create", "token", role).strip()}
        return json.dumps(config)

    def pod_uids(self) -> dict[str, str]:
        """Return the UID of each pod by name. A replaced pod has a new UID."""
        pods = json.loads(self.kubectl("get", "pods", "--output=json"))["items"]
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}


def _require_programs() -> None:
    if sys.platform != "linux" or os.geteuid() != 0:
        pytest.skip("a private Kubernetes needs root on Linux")
    # With cgroup v2, a cgroup that contains processes cannot delegate the memory controller.
    if ":memory:" not in Path("/proc/self/cgroup").read_text():
        pytest.skip("a private Kubernetes needs cgroup v1")
    missing = missing_tool_message(DEBIAN_PACKAGES)
    skip_unless_available(missing is None, str(missing))
    skip_unless_available(
        all(map(shutil.which, KUBERNETES_PROGRAMS)),
        "no Kubernetes on PATH: install kubernetes-server and kubernetes-client from conda-forge",
    )


@contextlib.contextmanager
def kubernetes_cluster() -> Iterator[Cluster]:
    """Start a cluster, or reuse the cluster whose folder HARNESS_KUBERNETES names."""
    _require_programs()
    if running := os.environ.get("HARNESS_KUBERNETES"):
        yield Cluster(Path(running))
        return
    folder = Path(tempfile.gettempdir()) / f"harness-test-kubernetes-{os.getpid()}"
    # The parent-death signal removes the cluster even if pytest is killed.
    daemon = Daemon(
        [
            "setpriv",
            "--pdeathsig=TERM",
            "bash",
            HERE / "isolate.sh",
            folder,
            "bash",
            HERE / "cluster.sh",
        ],
        env={"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"},
        start_new_session=True,
    )
    try:
        try:
            daemon.until((folder / "ready").exists, "Kubernetes is not ready", TIMEOUT_S)
        except AssertionError:
            if daemon.process.poll() == CANNOT_ISOLATE:
                pytest.skip(f"no private Kubernetes: {daemon.recent_output()}")
            raise
        yield Cluster(folder)
    finally:
        daemon.process.terminate()
        daemon.process.wait()
        daemon.stop()
