"""Injects faults into Docker containers that are already running, and restores them afterwards.

Containers are selected by Compose project or by label. Only faults change them. Each change is
undone when its fault heals, or when the run ends for any reason.
"""

import contextlib
import json
import sys
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any

from harness.environments.docker.addresses import AddressKeeper
from harness.environments.docker.base import TABLE, ContainerEnvironment
from harness.environments.docker.containers import (
    COMPOSE_PROJECT,
    candidate_ports,
    common_network,
    containers_with_labels,
    identify_containers,
    names_of,
    networks_of,
    reject_auto_remove,
    service_of,
)
from harness.environments.docker.context import engine_to_attach
from harness.environments.docker.engine import (
    ExitWatcher,
    clean_command,
    connect,
    in_thread,
    require_tools,
)
from harness.environments.docker.preloaded import controller_for_container
from harness.environments.preload.control import DiskClockController
from harness.environments.processes import count_lines, tail
from harness.environments.protocol import EnvironmentOptions
from harness.environments.shell import LocalShell, root_prefix
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.known_secrets import redact_evidence


class AttachedContainers(ContainerEnvironment):
    """An environment of containers that are already running.

    `plugins.identify` decides which containers are nodes, and which are failover monitors.
    """

    name = "docker-attached"
    by_address = True  # clients connect by IP address, which TLS certificates do not name

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        labels = list(options.place.labels)
        if options.place.compose_project is not None:
            labels.append(f"{COMPOSE_PROJECT}={options.place.compose_project}")
        if not labels:
            raise UsageError(
                "--env docker-attached requires --compose-project or --label to select the "
                "containers"
            )
        self.monitors: Sequence[str] = ()
        self._network_name = ""
        self._other_containers: dict[str, Any] = {}
        self._ports: dict[str, int] = {}
        self._only_listed = options.only_listed
        if not options.only_listed:
            self._discover(labels)
        self._readable_logs: dict[str, None] = {}  # processes whose logs the engine can read
        self._started_at_unix_s = 0
        # The Unix time of each container exit, by its index in `exits`, until `logs` has counted
        # the lines that were logged before that exit.
        self._exited_at: dict[int, float] = {}
        self._exit_watcher = ExitWatcher(self._client, labels[0], self._on_exit)

    def _discover(self, labels: list[str]) -> None:
        """Discover the nodes, monitors and other containers. Raises `UsageError`."""
        self.engine = engine_to_attach()
        require_tools()
        self._client = connect(self.engine)
        containers = containers_with_labels(self._client, labels)
        found = identify_containers(containers, self.given)
        self._keeper = AddressKeeper(self._client, {c.id: networks_of(c) for c in containers})
        servers = {f"n{i}": each for i, each in enumerate(found.nodes, 1)}
        self.nodes = tuple(servers)
        self.processes = {node: node for node in self.nodes}
        self._containers = {node: each.member.native for node, each in servers.items()}
        for container in self._containers.values():
            reject_auto_remove(container)
        self._network_name = common_network([*self._containers.values()])
        self.monitors = tuple(found.monitors)
        monitors = {name: each.member.native for name, each in found.monitors.items()}
        used = [*self._containers.values(), *monitors.values()]
        self._other_containers = {service_of(c): c for c in containers if c not in used} | monitors
        self._ports = {name: each.port for name, each in {**servers, **found.monitors}.items()}
        self._addresses = {node: self._ip_addresses(node)[0] for node in self.nodes}

    @property
    def destination(self) -> str:
        names = ", ".join(container.name for container in self._containers.values())
        return f"Docker engine {self.engine}, containers {names}"

    def adopt(self, process: str) -> None:
        if self._only_listed:
            self.processes[process] = process
            return
        if process not in self._other_containers:
            raise UsageError(
                f"no container belongs to the service {process!r}; containers other than the "
                f"database nodes: {', '.join(self._other_containers) or 'none'}"
            )
        container = self._containers[process] = self._other_containers[process]
        reject_auto_remove(container)
        if not container.attrs["NetworkSettings"]["Networks"].get(self._network_name):
            raise UsageError(
                f"container {container.name} is not connected to {self._network_name}, the Docker "
                "network of the database nodes"
            )
        self._ports.setdefault(process, candidate_ports(container)[0])
        self.processes[process] = process
        self._addresses[process] = self._ip_addresses(process)[0]

    def machine(self, process: str) -> DiskClockController:
        return controller_for_container(self._containers[process])

    def preload(self) -> None:
        super().preload()
        for process in self._containers:
            # Raises `UsageError` if the container lacks the LD_PRELOAD library for disk and clock
            # faults.
            self.machine(process)

    def known_as(self, process: str) -> Collection[str]:
        return names_of(self._containers[process])

    def _ip_addresses(self, node: str) -> tuple[str, ...]:
        """Return a container's IP addresses, first the one on the network that all nodes share."""
        networks = self._containers[node].attrs["NetworkSettings"]["Networks"]
        ordered = [networks[self._network_name], *networks.values()]
        found = [s[kind] for s in ordered for kind in ("IPAddress", "GlobalIPv6Address") if s[kind]]
        if not found:
            name = self._containers[node].name
            raise EnvironmentFailed(f"container {name} has no IP address because it is not running")
        return tuple(dict.fromkeys(found))

    async def open(self) -> None:
        await self.open_helpers()
        self._started_at_unix_s = int(time.clock_gettime(time.CLOCK_REALTIME))
        state = {c.id: networks_of(c) for c in self._containers.values()}
        others = {key: each for key, each in self._keeper.original.items() if key not in state}
        clean = clean_command(self.engine, "restore", TABLE, json.dumps(state), json.dumps(others))
        await self.guard.register("containers", clean)
        await self.network.detect_delay_support(LocalShell(*root_prefix()), sys.executable)
        for node in self.processes if self._preloads else ():
            # The command `calm` makes the LD_PRELOAD library turn off its disk and clock faults.
            reset = [*root_prefix(), "sh", "-c", self.machine(node).script("calm")]
            await self.guard.register(f"disk and clocks of {node}", reset)
            # Make the LD_PRELOAD library start a new journal of file operations, because other
            # programs may have written to the data directory.
            await self.machine(node).send_command("begin")
            await self._prepare_clocks(self.machine(node))
        for node in self.processes:
            await self.link(node)
            await self._refresh_location(node)
            with contextlib.suppress(EnvironmentFailed):  # some logging drivers cannot be read
                await self._read_log(node)
                self._readable_logs.setdefault(node)
        self._exit_watcher.open()

    async def _refresh_location(self, node: str) -> None:
        """Refresh a container's addresses and network namespace, which a restart may change."""
        container = self._containers[node]
        await in_thread(container.reload)
        addresses = self._ip_addresses(node)
        self._addresses[node] = addresses[0]
        await self.proxy.update_address(node, self.control_address(node))
        await self._register_location(node, addresses)

    # --- processes

    def _listen_address(self, process: str, port: str) -> Address:
        return self._addresses[process], self._ports[process]

    def _on_exit(self, container: str, code: int) -> None:
        for node, each in self._containers.items():
            if each.id == container:
                self._exited_at[len(self.exits)] = time.clock_gettime(time.CLOCK_REALTIME)
                self._record_exit(node, container, code)

    async def revive(self, process: str) -> None:
        container = self._containers[process]
        await in_thread(self._keeper.bring_back, container)
        self._killed.pop(container.id, None)
        await self._refresh_location(process)
        await self.proxy.refuse(process, refuse=False)

    async def disconnect(self, process: str) -> None:
        """Disconnect a container from all its networks."""
        container = self._containers[process]
        await in_thread(container.reload)
        for name in networks_of(container):
            network = await in_thread(self._client.networks.get, name)
            await in_thread(network.disconnect, container)

    async def reconnect(self, process: str) -> None:
        if await self.state(process) != "dead":  # otherwise `revive` reconnects it
            await in_thread(self._keeper.bring_back, self._containers[process])
            await self._refresh_location(process)

    async def connected(self, process: str) -> bool:
        container = self._containers[process]
        await in_thread(container.reload)
        return bool(container.attrs["NetworkSettings"]["Networks"])

    # --- logs

    async def log_tail(self, process: str, lines: int = 2) -> str:
        if process not in self._readable_logs:
            return "its log is not available here; see the container's Docker logging driver"
        return tail(await self._read_log(process), lines)

    async def _read_log(self, process: str, until: float | None = None) -> str:
        """Return a container's log from the start of the run to the Unix time `until`."""
        container = self._containers[process]
        out = await in_thread(container.logs, since=self._started_at_unix_s, until=until)
        return str(out.decode(errors="replace"))

    async def logs(self) -> dict[str, str | None]:
        found: dict[str, str | None] = {}
        for node in self._readable_logs:
            try:
                text = found[node] = await self._read_log(node)
            except EnvironmentFailed:  # the container was removed
                found[node] = None
                continue
            (self._run_dir / "logs" / f"{node}.log").write_text(redact_evidence(text))
        # Count the lines that each container had logged when it exited.
        while self._exited_at:
            i, until = self._exited_at.popitem()
            if found.get(process := self.exits[i].process) is not None:
                lines = count_lines(await self._read_log(process, until))
                self.exits[i] = replace(self.exits[i], log_lines=lines)
        return found

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={
                node: f"{self._addresses[node]}:{self._ports[node]} ({self._containers[node].name})"
                for node in self.processes
            },
        )
