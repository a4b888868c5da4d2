"""The fields of pods and Services that the harness reads."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from msgspec import Struct, field


class _Object(Struct, frozen=True, rename="camel"):
    """A part of an object of the Kubernetes API."""


class Metadata(_Object, frozen=True):
    name: str
    namespace: str
    uid: str
    labels: dict[str, str] = {}
    owner_references: list[dict[str, Any]] = []
    deletion_timestamp: str | None = None


class Container(_Object, frozen=True):
    name: str
    image: str = ""
    ports: list[dict[str, Any]] = []

    @property
    def tcp_ports(self) -> list[int]:
        return [each["containerPort"] for each in self.ports if each.get("protocol") == "TCP"]


class ContainerStatus(_Object, frozen=True):
    """`state` and `last_state` have at most one key: `waiting`, `running` or `terminated`."""

    name: str
    id: str = field(default="", name="containerID")
    state: dict[str, dict[str, Any]] = {}
    last_state: dict[str, dict[str, Any]] = {}


class PodSpec(_Object, frozen=True):
    containers: list[Container]
    ephemeral_containers: list[Container] = []
    hostname: str = ""
    subdomain: str = ""
    host_network: bool = False
    termination_grace_period_seconds: int = 30


class PodStatus(_Object, frozen=True):
    phase: str = ""
    ips: list[dict[str, str]] = field(default=[], name="podIPs")
    conditions: list[dict[str, Any]] = []
    container_statuses: list[ContainerStatus] = []
    init_container_statuses: list[ContainerStatus] = []
    ephemeral_container_statuses: list[ContainerStatus] = []


class Pod(_Object, frozen=True):
    metadata: Metadata
    spec: PodSpec
    status: PodStatus

    @property
    def name(self) -> str:
        return self.metadata.name

    @property
    def uid(self) -> str:
        return self.metadata.uid

    @property
    def has_ended(self) -> bool:
        return self.status.phase in ("Succeeded", "Failed")

    @property
    def is_deleted(self) -> bool:
        """Whether the pod's deletion has begun. Its containers may still run."""
        return self.metadata.deletion_timestamp is not None

    @property
    def is_ready(self) -> bool:
        conditions = {each["type"]: each["status"] for each in self.status.conditions}
        return conditions.get("Ready") == "True" and not self.is_deleted

    @property
    def ips(self) -> list[str]:
        return [] if self.has_ended else [each["ip"] for each in self.status.ips]

    @property
    def ports(self) -> list[int]:
        return [port for each in self.spec.containers for port in each.tcp_ports]

    @property
    def controller(self) -> str:
        """The object that replaces the pod, as KIND/NAME; empty if there is none."""
        # All ReplicaSets of a Deployment count as one controller.
        revision = f"-{self.metadata.labels.get('pod-template-hash', '')}"
        owners = (each for each in self.metadata.owner_references if each.get("controller"))
        return next((f"{o['kind']}/{o['name'].removesuffix(revision)}" for o in owners), "")

    @property
    def statuses(self) -> list[ContainerStatus]:
        return [*self.status.init_container_statuses, *self.status.container_statuses]

    @property
    def started_at(self) -> float:
        """The Unix time at which the last of the running containers started."""
        times = (each.state.get("running", {}).get("startedAt") for each in self.statuses)
        return max((datetime.fromisoformat(each).timestamp() for each in times if each), default=0)

    def state_of(self, container: str) -> dict[str, dict[str, Any]]:
        statuses = *self.statuses, *self.status.ephemeral_container_statuses
        return next((each.state for each in statuses if each.name == container), {})

    def container_at(self, port: int) -> Container:
        """Return the container that declares a port, or else the first container."""
        containers = self.spec.containers
        return next((each for each in containers if port in each.tcp_ports), containers[0])

    def cluster_problem(self) -> str | None:
        """Return why the cluster cannot start the pod, which is not the database's fault."""
        waiting = (each.state.get("waiting", {}) for each in self.statuses)
        reasons = (each.get("reason", "") for each in (*self.status.conditions, *waiting))
        return next((each for each in reasons if each == "Unschedulable" or "Image" in each), None)


class ServiceSpec(_Object, frozen=True):
    selector: dict[str, str] = {}
    ips: list[str] = field(default=[], name="clusterIPs")


class Service(_Object, frozen=True):
    metadata: Metadata
    spec: ServiceSpec

    @property
    def ips(self) -> list[str]:
        return [ip for ip in self.spec.ips if ip != "None"]

    def selects(self, pod: Pod) -> bool:
        selector = self.spec.selector.items()
        return bool(selector) and selector <= pod.metadata.labels.items()


def own_services(pod: Pod, pods: Sequence[Pod], services: Sequence[Service]) -> list[Service]:
    """Return the Services that always lead to one pod. Some charts announce their addresses.

    A Service that selects one of a controller's several pods by role moves in a failover.
    """
    is_single = sum(each.controller == pod.controller for each in pods) == 1
    pod_labels = {"statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"}
    return [
        each
        for each in services
        if list(filter(each.selects, pods)) == [pod]
        if is_single or pod_labels & each.spec.selector.keys()
    ]


def host_names(pod: Pod, services: Sequence[Service], domain: str) -> list[str]:
    """Return the DNS names of a pod and of its own Services, in all their abbreviations."""
    names = [each.metadata.name for each in services]
    if pod.spec.subdomain:
        names.append(f"{pod.spec.hostname or pod.name}.{pod.spec.subdomain}")
    namespace = pod.metadata.namespace
    suffixes = "", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.{domain}"
    return [name + suffix for name in names for suffix in suffixes]
