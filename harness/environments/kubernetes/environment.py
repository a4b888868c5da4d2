"""Attaches to running pods. It changes only the selected pods, and never their controllers.

Nothing has to be undone if the harness is killed: controllers replace deleted pods, and firewall
rules expire.
"""

import asyncio
import contextlib
import weakref
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Final

import msgspec

from harness.environments.kubernetes import permissions
from harness.environments.kubernetes.access import (
    DirectAccess,
    ForwardedAccess,
    PodPort,
    are_routable,
)
from harness.environments.kubernetes.api import Api, ApiError, Selection, log_in, query
from harness.environments.kubernetes.logs import ContainerRun, PodLogs
from harness.environments.kubernetes.network import PodNetwork, PodShell
from harness.environments.kubernetes.objects import Pod, Service, own_services
from harness.environments.kubernetes.tracker import PodTracker, Slot
from harness.environments.members import Member, NoServers
from harness.environments.nodes import node_names
from harness.environments.plugins import identify
from harness.environments.pods import RemovalRefused
from harness.environments.processes import tail
from harness.environments.protocol import EnvironmentOptions
from harness.environments.real import RealTimeEnvironment
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.history.event_types.observations import (
    ACCESS,
    FAULT_EFFECTS,
    LOGS,
    REPLICAS,
    BlindSpot,
)
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.addresses import format_server_address
from harness.inputs.deployment_options import Place
from harness.inputs.known_secrets import learn, redact_evidence
from harness.inputs.quantities import parse_duration_s
from harness.printing import echo

BUDGET_ATTEMPTS: Final = 10  # one a second; a disruption budget lags behind the pods' readiness
STOP_MARGIN_S: Final = 30  # how long a pod may outlast its grace period


class KubernetesEnvironment(RealTimeEnvironment):
    """Pods that are already running in a Kubernetes cluster.

    Each pod is a host, which has the name of its first process.

    Attributes:
        destination: The API server, context, namespace and identity, without secrets.
    """

    name = "kubernetes"
    by_address = True  # clients connect by IP address, which TLS certificates do not name
    options = {
        "access": "`direct` or `port-forward` (default: direct if all pods accept connections)",
        "ready-timeout": "how long to wait until a replaced pod is ready (default: 60s)",
        "cluster-domain": "the cluster's DNS domain (default: cluster.local)",
    }

    def __init__(self, options: EnvironmentOptions) -> None:
        if options.addresses is not None:
            raise UsageError("--env kubernetes finds its nodes with --label; remove --nodes")
        options.refuse_place(self.name)
        if options.own.get("access") not in (None, "direct", "port-forward"):
            raise UsageError("--env-option access: choose from: direct, port-forward")
        ready_timeout = options.own.get("ready-timeout", "60s")
        self._ready_timeout_s = parse_duration_s(ready_timeout, "--env-option ready-timeout")
        self._domain = options.own.get("cluster-domain", "cluster.local")
        self._slots: list[Slot] = []
        self._secret_warnings: list[str] = []
        self.destination = ""
        if not options.only_listed:
            self._selection = Selection.of(options.place)
            self._login = log_in(self._selection)
            options = query(self._selection, self._login, partial(self._read_deployment, options))
        super().__init__(options)
        self.nodes = node_names(options.nodes)
        self.processes = {node: node for node in self.nodes}
        self.monitors: Sequence[str] = ()
        self.has_removed_pods = False
        self._servers: dict[str, PodPort] = {}  # by process
        self._extra_nodes: set[str] = set()  # pods that served while they had no slot
        self._access = DirectAccess()
        self._network = PodNetwork(self.proxy, self.client_hosts)
        self._forbidden: dict[str, str | None] = {}  # by action
        self._tasks: list[asyncio.Task[None]] = []
        self._routes_changed, self._pods_changed = asyncio.Event(), asyncio.Event()
        if not options.only_listed:
            self._api = Api(self._selection, self._login)
            self.destination = self._api.destination
            self._tracker = PodTracker(self._api, self._slots, self.now)
            self._pod_logs = PodLogs(self._api, self.now)
            self._discover()

    @staticmethod
    async def look_at(place: Place) -> Sequence[tuple[str, bool, str]]:
        selection = Selection.of(place)
        return query(selection, log_in(selection), partial(permissions.examine, place=place))

    # --- discovery

    async def _read_deployment(self, options: EnvironmentOptions, api: Api) -> EnvironmentOptions:
        """List the pods, and return the options with the passwords from Secrets."""
        if reason := await permissions.why_forbidden(api, "attach"):
            raise UsageError(reason)
        pods = await permissions.running_pods(api)
        services = msgspec.convert((await api.request("GET", "services"))["items"], list[Service])
        self._slots += [Slot(pod, own_services(pod, pods, services)) for pod in pods]
        passwords = await permissions.read_secrets(api, options.place)
        self._secret_warnings += permissions.newline_warnings(passwords).values()
        return replace(options, credentials=replace(options.credentials, **passwords))

    def _discover(self) -> None:
        access = self.given.own.get("access")
        if access != "direct" and (access or not are_routable(self._slots, self.given.first_port)):
            if reason := self.why_forbidden("port-forward"):
                raise UsageError(f"the pods can be reached only by port-forwards, but {reason}")
            self._access = ForwardedAccess(self._selection, self._login, self._started)
        weakref.finalize(self, self._access.close)  # a rejected run never opens its environment
        try:
            found = identify([self._member(slot) for slot in self._slots], self.given)
        except UsageError as e:
            if self._access.outages:
                raise Unreachable(self._access.outages[0].why) from e
            if self._secret_warnings and not isinstance(e, NoServers):
                raise UsageError("; ".join([str(e), *self._secret_warnings])) from e
            raise
        for warning in self._secret_warnings:  # Sentinels and other targets log in later
            echo(f"note: {warning}", err=True)
        self.nodes, self.monitors = node_names(len(found.nodes)), tuple(found.monitors)
        self.processes = {node: node for node in self.nodes}
        listeners = {**dict(zip(self.nodes, found.nodes, strict=True)), **found.monitors}
        self._servers = {p: PodPort(each.member.native, each.port) for p, each in listeners.items()}
        for slot, port in self._servers.values():
            slot.ports = [*slot.ports, port]
        if self._access.outages and set(self._slots) - {s.slot for s in self._servers.values()}:
            raise Unreachable(self._access.outages[0].why)  # a server may have been overlooked
        self._access.outages.clear()

    @property
    def uses_tunnels(self) -> bool:
        return isinstance(self._access, ForwardedAccess)

    def _member(self, slot: Slot) -> Member:
        return Member(
            kind="pod",
            name=slot.pod.name,
            addresses=slot.ips,
            ports=slot.pod.ports,
            native=slot,
            aliases=slot.aliases(self._domain),
            started_at=slot.pod.started_at,
            forward=partial(self._access.address, slot) if self.uses_tunnels else None,
        )

    def adopt(self, process: str) -> None:
        if self.given.only_listed:
            self.processes[process] = process
        elif process not in self._servers:
            raise UsageError(f"none of the selected pods was identified as {process}")
        else:
            slot = self._servers[process].slot
            self.processes[process] = next(p for p, s in self._servers.items() if s.slot is slot)

    def why_forbidden(self, action: str) -> str | None:
        if action not in self._forbidden and not self.given.only_listed:
            slots = dict.fromkeys(each.slot for each in self._servers.values()) or self._slots
            pods, image = [slot.pod for slot in slots], self.given.place.image
            self._forbidden[action] = query(
                self._selection,
                self._login,
                lambda api: permissions.why_forbidden(api, action, pods, image),
            )
        return self._forbidden.get(action)

    # --- addresses

    def _listen_address(self, process: str, port: str) -> Address:
        return self._access.address(*self._servers[process])

    def peer_address(self, process: str) -> Address:
        slot, port = self._servers[process]
        return (*slot.ips, slot.pod.name)[0], port

    def known_as(self, process: str) -> Collection[str]:
        return self._member(self._servers[process].slot).known_as

    @property
    def network(self) -> PodNetwork:
        return self._network

    async def open(self) -> None:
        await self._api.open()
        await self.open_helpers()
        for process in self.processes:
            await self.link(process)
        loops = (
            self._tracker.run(self._on_change),
            self._update_proxy(),
            self._update_network(),
            self._network.renew_leases(),
        )
        self._tasks = [asyncio.create_task(each) for each in loops]

    def _on_change(self, pod: Pod) -> None:
        self._pod_logs.observe(pod, self._slots)
        self._access.update()
        nodes = {self._servers[node].slot.pod.controller for node in self.nodes}
        self._extra_nodes.update(
            p.name for p in self._tracker.unassigned if p.is_ready and p.controller in nodes
        )
        self._routes_changed.set()
        self._pods_changed.set()

    async def _update_proxy(self) -> None:
        while await self._routes_changed.wait():
            self._routes_changed.clear()
            for process in self.processes:
                await self.proxy.update_address(process, self.control_address(process))
                await self.rewrite_peer_address(process)
                await self.proxy.refuse(process, refuse=await self.state(process) == "dead")

    async def _update_network(self) -> None:
        """Extend partitions to new pods. This takes seconds, so it must not delay the proxy."""
        located: dict[str, tuple[str, list[str]]] = {}
        while await self._pods_changed.wait():
            self._pods_changed.clear()
            for host in dict.fromkeys(self.processes.values()):
                slot = self._servers[host].slot
                if located.get(host) != (location := (slot.pod.uid, slot.ips)):
                    located[host] = location
                    shell = PodShell(self._api, self._tracker, slot, self.given.place.image)
                    processes = [p for p, on in self.processes.items() if on == host]
                    ips = slot.ips and slot.ips + slot.service_ips
                    await self._network.move(host, processes, shell, ips)

    # --- pods

    def pod_name(self, host: str) -> str:
        return self._servers[host].slot.pod.name

    def pod_labels(self, process: str) -> dict[str, str]:
        return self._servers[process].slot.pod.metadata.labels

    def exec_prefix(self, process: str) -> list[str]:
        (slot, port), selection = self._servers[process], self._selection
        return [
            "kubectl",
            "--context",
            selection.context,
            "--namespace",
            selection.namespace,
            "exec",
            slot.pod.name,
            "--container",
            slot.pod.container_at(port).name,
            "--",
        ]

    async def state(self, process: str) -> str:
        slot, port = self._servers[process]
        return "running" if slot.runs(port) else "dead"

    async def remove_pod(self, host: str, *, evict: bool, grace_s: int | None = None) -> None:
        slot = self._servers[host].slot
        pod = slot.pod
        for attempts_left in reversed(range(BUDGET_ATTEMPTS)):
            if not slot.holds(pod):
                raise RemovalRefused(f"pod {pod.name} no longer exists, or is no longer selected")
            try:
                await self._api.remove_pod(pod, evict=evict, gracePeriodSeconds=grace_s)
                break
            except ApiError as e:
                if not 400 <= e.status < 500:  # the request may have taken effect
                    raise
                if e.status != HTTPStatus.TOO_MANY_REQUESTS or not attempts_left:
                    raise RemovalRefused(f"the cluster refused to remove {pod.name}: {e}") from e
            await asyncio.sleep(1)
        self.has_removed_pods = True
        limit_s = (grace_s or pod.spec.termination_grace_period_seconds) + STOP_MARGIN_S
        if not await self._tracker.wait(lambda: not slot.holds(pod), limit_s):
            raise EnvironmentFailed(f"pod {pod.name} still runs {limit_s} s after its deletion")

    async def await_pod(self, host: str) -> bool:
        slot = self._servers[host].slot
        return await self._tracker.wait(
            lambda: not slot.is_vacant and slot.pod.is_ready, self._ready_timeout_s
        )

    async def await_processes(self, timeout_s: float) -> None:
        servers = self._servers.values()
        with contextlib.suppress(ApiError):  # `blind_spots` reports it
            await self._tracker.wait(
                lambda: all(s.runs(port) and not s.pod.is_deleted for s, port in servers), timeout_s
            )

    async def revive(self, process: str) -> None:
        await self.await_pod(process)

    # --- observations

    def _runs_of(self, process: str) -> Iterator[ContainerRun]:
        slot, port = self._servers[process]
        return self._pod_logs.runs_of(slot, slot.pod.container_at(port).name)

    def _joined(self, lines: Sequence[str]) -> str:
        """Join log lines, and learn the passwords, which start-up scripts of charts often print."""
        login = self._credentials
        learn(each and each.strip() for each in (login.password, login.sentinel_password))
        return "".join(f"{line}\n" for line in lines)

    def _log_of(self, process: str) -> str:
        runs = self._runs_of(process)
        return self._joined([line.partition(" ")[2] for run in runs for line in run.lines])

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return tail(self._log_of(process), lines)

    async def logs(self) -> dict[str, str | None]:
        await self._pod_logs.drain()
        self.exits.clear()
        for process in self.processes:
            lines = 0
            for run in self._runs_of(process):
                lines += len(run.lines)
                if run.exit is not None:
                    self.exits.append(replace(run.exit, process=process, log_lines=lines))
        return {process: self._log_of(process) for process in self.processes}

    async def _store_logs(self) -> None:
        files: dict[str, list[str]] = defaultdict(list)
        processes = {run: process for process in self.processes for run in self._runs_of(process)}
        for run in self._pod_logs.runs.values():
            files[processes.get(run, f"{run.pod.name}.{run.container}")] += run.lines
        try:
            files["pod-events"] = await self._pod_logs.events()
        except ApiError as e:
            files["pod-events"] = [f"cannot list the events: {e}"]
        for name, lines in files.items():
            (self._logs / f"{name}.log").write_text(redact_evidence(self._joined(lines)))

    def blind_spots(self) -> Iterator[BlindSpot]:
        deselected = self._tracker.deselected.values()
        unobserved = *self._tracker.outages, *deselected
        # Even a short interruption may have kept the clients from a replaced pod.
        for each in (*self._tracker.interruptions, *deselected, *self._access.outages):
            what = f"the harness lost access to the database: {each.why}"
            yield BlindSpot(observation=ACCESS, what=what, since=each.since, until=each.until)
        for why in dict.fromkeys(each.why for each in unobserved):
            yield BlindSpot(observation=FAULT_EFFECTS, what=f"the pods were not observed: {why}")
        for why in sorted(self._network.failures):
            what = f"a partition may have been incomplete: {why}"
            yield BlindSpot(observation=FAULT_EFFECTS, what=what)
        controllers = {each.slot.pod.controller for each in self._servers.values()}
        added = {pod.name for pod in self._tracker.unassigned if pod.controller in controllers}
        for name in sorted(added | self._extra_nodes):
            what = f"pod {name} ran in addition to the known pods, and was not checked meanwhile"
            yield BlindSpot(observation=REPLICAS, what=what, where=name)
        for process in self.processes:
            if problem := self._servers[process].slot.pod.cluster_problem():
                what = f"the cluster cannot start pod {self.pod_name(process)} ({problem})"
                yield BlindSpot(observation=ACCESS, what=what)
            for error in {run.error for run in self._runs_of(process) if run.error}:
                what = f"the log of {process} is incomplete: {error}"
                yield BlindSpot(observation=LOGS, what=what, where=process)

    async def helpers_ended(self) -> list[str]:
        failed = [f"the watch of the pods ({t.exception()})" for t in self._tasks if t.done()]
        return [*await super().helpers_ended(), *failed]

    async def stop(self) -> None:
        tasks, self._tasks = self._tasks, []
        tasks += self._pod_logs.streams.values() if tasks else ()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        async with contextlib.aclosing(self._api):
            await self._network.remove_tables()
            await self.close_helpers()  # the guard's commands may need the port-forwards
            self._access.close()
            if tasks:
                await self._store_logs()

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={
                each: f"{format_server_address(self.peer_address(each))} ({self.pod_name(each)})"
                for each in self.processes
            },
            caveats=[
                f"clients reached the pods {self._access.description}, so the routing of "
                "Kubernetes Services was not tested"
            ],
        )
