"""Opens the fault proxy's ports for applications, and keeps their addresses up to date."""

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Set
from pathlib import Path

from harness.db import MovesSlots
from harness.environments.plugins import announced_hosts
from harness.environments.ports import LOOPBACK
from harness.environments.protocol import PRIMARY, CanStart, Environment, HasMonitors, TrafficCounts
from harness.environments.real import Gateway, RealTimeEnvironment, gateway_of
from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.plugins.applications.proxy.control import SERVER_MODULE, ApplicationControl
from harness.plugins.applications.proxy.private_hosts import HOST_NAME


class ApplicationGateway(Gateway):
    """The gateway of an environment that admits applications. Create it before `open`.

    Args:
        record: The file in which to record their traffic.
        tls: Whether they must use TLS.
    """

    def __init__(self, env: RealTimeEnvironment, record: Path | None, tls: bool) -> None:
        super().__init__()
        self._env, self._recording_path = env, record
        self._parses_traffic = True
        self._shared_ports: dict[str, int] = {}  # by process
        self.trusted = env.given.run_dir.absolute() / "tls" if tls else None
        self.hosts_file = env.gateway.hosts_file  # a fixture calls `admit` a second time
        self.has_server_commands = False  # whether the proxy's command table came from a server
        env.proxy.module = SERVER_MODULE
        # Applications all connect through the links of the first client host. Drop the other client
        # hosts, so that no fault is wasted on unused links.
        env.client_hosts = env.client_hosts[:1]
        self._host = env.client_hosts[0]

    @property
    def _control(self) -> ApplicationControl:
        return ApplicationControl(self._env.proxy)

    def forward_unchanged(self) -> None:
        """Neither record nor rewrite the applications' traffic. Call it before `open`.

        A failover then resets no connections, because a former leader may continue to serve.
        """
        self._parses_traffic, self._recording_path = False, None

    def address(self, process: str) -> Address | None:
        port = self.ports.get(process)
        host = HOST_NAME if process == PRIMARY and self.hosts_file else LOOPBACK
        return None if port is None else (host, port)

    def why_address_must_stay(self, node: str, unmoved: Set[str], target: object) -> str | None:
        """Protect the last working address in a cluster application's list of nodes.

        In production that list holds DNS names, so a correct client can always connect again.
        """
        if not isinstance(target, MovesSlots) or unmoved != {node}:
            return None
        return f"{node} has the last working address in REDIS_CLUSTER_NODES"

    async def on_proxy_opened(self) -> None:
        env = self._env
        await env.proxy.send_command("admit", host=self._host)
        if self.hosts_file is not None:  # it includes the machine's entries, which may be private
            await env.guard.register("hosts", ["rm", "-f", "--", str(self.hosts_file)])
        if self.trusted is not None:
            plain = isinstance(env, CanStart)  # servers that the harness starts use no TLS
            await self._control.require_tls(self.trusted, None if plain else env.given.credentials)
        if self._recording_path is not None:
            await self._control.record(self._recording_path.absolute())

    async def on_port_shared(self, process: str, number: int) -> None:
        """Give recorded applications a port of their own.

        A refused connection to the shared port would not reveal which process attempted it.
        """
        self._shared_ports[process] = number
        is_recorded = self._recording_path is not None
        port = await self._control.open_unshared_port(process) if is_recorded else number
        self.ports[process] = port
        await self._hide_shared_port(process)

    async def _hide_shared_port(self, process: str) -> None:
        """Make replies lead applications to their own port, if they have one."""
        shared = self._shared_ports.get(process)
        if shared is not None and (public := self.ports.get(process, shared)) != shared:
            await self._control.substitute_port(process, shared, public)

    async def on_linked(self, process: str) -> None:
        if process not in self.ports:
            hosts = await self._host_names(process) if self._parses_traffic else None
            port = await self._control.open_application_port(self._host, process, hosts)
            self.ports[process] = port
            await self.on_peer_address(process)
        if PRIMARY not in self.ports:
            await self._point_endpoint(process)

    async def _host_names(self, process: str) -> list[str]:
        """Return all names of a server, so that the proxy can rewrite them in replies."""
        env = self._env
        address = env.control_address(process)
        hosts = [address[0]]
        if isinstance(env, HasMonitors):
            hosts += env.known_as(process)
        if not isinstance(env, CanStart):
            hosts += await asyncio.to_thread(announced_hosts, address, env.given.credentials)
        return hosts

    async def on_peer_address(self, process: str) -> None:
        """Redirect applications from a member's current address."""
        env = self._env
        if process in self.ports and self._parses_traffic and isinstance(env, HasMonitors):
            host, port = env.address(process, seen_from=process)
            await self._control.add_aliases(process, [host, *env.known_as(process)], port)

    async def on_moved(self, process: str, moved: Mapping[int, int]) -> None:
        self.ports = {p: moved.get(n, n) for p, n in self.ports.items()}
        self._shared_ports = {p: moved.get(n, n) for p, n in self._shared_ports.items()}
        await self._hide_shared_port(process)

    async def before_kill(self, process: str) -> None:
        # An application may reconnect before the harness has seen the exit.
        await self._env.proxy.refuse(process, refuse=True)

    async def after_restarts(self) -> None:
        """Accept applications for all servers that listen, without waiting for the proxy's poll."""
        with contextlib.suppress(EnvironmentFailed):  # the run reports a lost proxy
            await self._env.proxy.send_command("reopen")

    def before_proxy_closes(self) -> None:
        self._control.keep_recording()

    async def follow(self, primary: str) -> None:
        await self._point_endpoint(primary)
        await super().follow(primary)

    async def _point_endpoint(self, process: str) -> None:
        # Before the first `follow`, the endpoint leads to an arbitrary node, not a former primary.
        reset = self.followed is not None and self._parses_traffic and not self.keeps_connections
        self.ports[PRIMARY] = await self._control.follow(
            self._host, process, reset=reset, hosts=self.hosts_file
        )

    async def heard(self) -> TrafficCounts:
        return await self._control.heard()

    async def origins(self) -> Collection[str]:
        return await self._control.origins()

    async def end_recording(self) -> None:
        await self._control.end_recording()


def admitted_gateway(env: Environment) -> ApplicationGateway:
    """Return the gateway of an environment whose `admit` has been called."""
    gateway = gateway_of(env)
    assert isinstance(gateway, ApplicationGateway), "the environment admits no applications"
    return gateway


def admit_applications(env: Environment, record: Path | None, *, tls: bool = False) -> None:
    """Let applications connect to an environment that serves them; see `ApplicationGateway`."""
    assert isinstance(env, RealTimeEnvironment)
    env.admit(ApplicationGateway(env, record, tls))
