"""Injects faults over SSH into servers that a service manager such as systemd already runs."""

import asyncio
import secrets
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.protocol import EnvironmentOptions, Exit
from harness.environments.real import OnRealNetwork
from harness.environments.ssh import supervisors
from harness.environments.ssh.hosts import Hosts
from harness.environments.ssh.survey import Service, find_services, query_state
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address


class SshServiceEnvironment(OnRealNetwork):
    """Servers that run as a service on SSH hosts, one on each host, and their failover monitors.

    They are stopped and started through the host's service manager.
    """

    name = "ssh-service"

    def __init__(self, options: EnvironmentOptions) -> None:
        tag = secrets.token_hex(5)
        super().__init__(options, table_name(tag))
        options.refuse_addresses(self.name)
        options.refuse_place(self.name)
        if options.place.service is None:
            raise UsageError(
                "--env ssh-service requires --service, the name of the service that runs the server"
            )
        new_hosts = partial(Hosts, options, self.name, tag, self.network, self.helpers_lost)
        self._hosts = new_hosts()
        self.nodes = tuple(self._hosts.by_node)
        self.monitors: Sequence[str] = ()
        self._services: dict[str, Service] = {}
        if not options.only_listed:
            with ThreadPoolExecutor(1) as thread:  # the caller may have a running event loop
                discover = self._discover(new_hosts(), options.place.service)
                thread.submit(asyncio.run, discover).result()
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._pids: dict[str, str] = {}  # the pid of each running server, by node
        self._killed: dict[str, None] = {}
        self._terminated: set[str] = set()

    async def _discover(self, hosts: Hosts, service: str) -> None:
        """Find the servers over temporary connections, because `open` may never be called."""
        try:
            await hosts.connect()
            nodes, monitors = await find_services(hosts, service, self.given)
        except EnvironmentFailed as e:
            raise Unreachable(str(e)) from e
        finally:
            await hosts.close()
        self.nodes, self.monitors = self.nodes[: len(nodes)], tuple(monitors)
        self._services = dict(zip(self.nodes, nodes, strict=True)) | monitors

    def adopt(self, process: str) -> None:
        if process not in self.monitors:
            raise UsageError(
                f"--service cannot find the process {process}; use --env docker on Linux"
            )
        host = self._services[process].host
        self.processes[process] = next(p for p, s in self._services.items() if s.host == host)

    def known_as(self, process: str) -> Collection[str]:
        return self._services[process].listener.member.known_as

    async def open(self) -> None:
        await self.open_helpers()
        await self._hosts.open({host: self._restore_script(host) for host in self._hosts.by_node})
        for process in self.processes:
            service = self._services[process]
            await self.state(process)  # records the pid
            # Partitions block all ports on which the service listens, at all the host's addresses.
            end = Endpoint(addresses=self._hosts.addresses[service.host], listens=service.ports)
            await self._hosts.register_process(process, service.host, end, {})
            await self.link(process)

    def _restore_script(self, host: str) -> str:
        """Return a script that resumes or starts every server of a host, even if one fails."""
        script = "failed=0\n"
        for service in (self._services[process] for process in self.processes):
            restore = (
                supervisors.RESTORE if service.is_supervised else f"{supervisors.RESUME}true\n"
            )
            if service.host == host:
                script += f"(\n{service.functions}{restore}) || failed=1\n"
        return script + "exit $failed\n"

    async def _run_as_root(self, process: str, script: str) -> str:
        service = self._services[process]
        return await self._hosts.by_node[service.host].root.run(service.functions + script)

    async def _query_state(self, process: str) -> tuple[str, str]:
        service = self._services[process]
        return await query_state(self._hosts.by_node[service.host].root, service.functions)

    def _listen_address(self, process: str, port: str) -> Address:
        member, number = self._services[process].listener
        return member.addresses[0], number

    def _require_supervised(self, process: str) -> None:
        if not self._services[process].is_supervised:
            raise EnvironmentFailed(
                f"{process} was not stopped, because no service manager could start it again; "
                "run it as a service"
            )

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        self._require_supervised(process)
        # Querying the state also notices an earlier crash.
        shut_down = await self.state(process) == "dead" and process in self._terminated
        self._terminated.discard(process)
        self._killed.setdefault(process)
        await self._run_as_root(process, self._hosts.unless_undone + supervisors.KILL)
        state, pid = await self._query_state(process)
        if state != "dead":  # something restarted the server immediately
            self._pids[process] = pid
            self._killed.pop(process)
        self.exits.append(
            Exit(process=process, code=-9, time=self.now(), expected=True, code_known=not shut_down)
        )
        await self.proxy.handle_killed(process, drop_held=drop_held)

    async def terminate(self, process: str) -> None:
        self._require_supervised(process)
        await self.state(process)  # notices an earlier crash
        self._killed.setdefault(process)
        self._terminated.add(process)
        await self._run_as_root(process, self._hosts.unless_undone + supervisors.TERMINATE)

    async def revive(self, process: str) -> None:
        await self._run_as_root(process, supervisors.START)
        self._pids[process] = (await self._query_state(process))[1]
        self._killed.pop(process, None)
        await self.proxy.refuse(process, refuse=False)

    async def pause(self, process: str) -> None:
        await self._run_as_root(process, self._hosts.unless_undone + supervisors.PAUSE)

    async def resume(self, process: str) -> None:
        await self._run_as_root(process, supervisors.RESUME)

    async def state(self, process: str) -> str:
        """Return a server's state, and record a crash if its pid has changed.

        The pid reveals a crash even if the service manager has already restarted the server.
        """
        state, pid = await self._query_state(process)
        if process in self._killed:
            return state
        known = self._pids.pop(process, None)
        if known not in (None, pid):
            self.exits.append(
                Exit(process=process, code=-1, time=self.now(), expected=False, code_known=False)
            )
        if pid:
            self._pids[process] = pid
        return state

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return "its log is not available here; see the service manager on its host"

    async def logs(self) -> dict[str, str | None]:
        for process in self.processes:
            await self.state(process)  # notices crashes
        return {}

    async def stop(self) -> None:
        await self._hosts.close()
        await self.close_helpers()

    @property
    def destination(self) -> str:
        return f"{self._hosts.destination}, service {self.given.place.service}"

    def describe(self) -> EnvironmentInfo:
        found = {p: each.listener for p, each in self._services.items() if p in self.processes}
        return EnvironmentInfo(
            environment=self.name,
            addresses={p: f"{m.addresses[0]}:{port} ({m.name})" for p, (m, port) in found.items()},
        )
