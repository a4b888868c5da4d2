"""Injects faults over SSH into servers that a service manager such as systemd already runs."""

from __future__ import annotations

import secrets
from functools import partial

from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.protocol import EnvironmentOptions, Exit
from harness.environments.real import OnRealNetwork
from harness.environments.ssh import supervisors
from harness.environments.ssh.hosts import Hosts, run_concurrently
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.addresses import PORT


class SshServiceEnvironment(OnRealNetwork):
    """Servers that run as a service on SSH hosts, one on each host.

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
        self._hosts = Hosts(options, self.name, tag, self.network, self.helpers_lost)
        self._functions = supervisors.service_functions(options.place.service)
        self._port = options.first_port or PORT
        self.nodes = tuple(self._hosts.by_node)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._pids: dict[str, str] = {}  # the pid of each running server, by node
        self._killed: dict[str, None] = {}
        self._terminated: set[str] = set()

    async def open(self) -> None:
        await self.open_helpers()
        # Cleanup must not start a service that was not running at the beginning.
        was_running_file = f"{self._hosts.folder}/found"
        restore = f"[ -e {was_running_file} ] || exit 0\n{self._functions}{supervisors.RESTORE}"
        await self._hosts.open(restore)
        await run_concurrently(
            partial(self._require_running, node, was_running_file) for node in self.nodes
        )
        for node in self.nodes:
            # Partitions block all ports on which the service listens, at all the host's addresses.
            listens = (await self._run_as_root(node, supervisors.PORTS)).split()
            ports = {self._port, *(int(port.rpartition(":")[2], 16) for port in listens)}
            end = Endpoint(addresses=self._hosts.addresses[node], listens=tuple(sorted(ports)))
            await self._hosts.register_process(node, node, end, {})
            await self.link(node)

    async def _require_running(self, node: str, was_running_file: str) -> None:
        state, pid = await self._query_state(node)
        if state == "dead":
            name = self._hosts.by_node[node].login.name
            raise UsageError(f"the service is not running on {name}; start it before the test")
        self._pids[node] = pid
        await self._run_as_root(node, f"touch {was_running_file}\n")

    async def _run_as_root(self, node: str, script: str) -> str:
        return await self._hosts.by_node[node].root.run(self._functions + script)

    async def _query_state(self, node: str) -> tuple[str, str]:
        """Return the state of a server and its process id."""
        state, *pid = (await self._run_as_root(node, supervisors.STATE)).split()
        known = {"dead": "dead", "Z": "dead", "X": "dead", "T": "paused", "t": "paused"}
        return known.get(state, "running"), pid[0] if pid else ""

    def _listen_address(self, process: str, port: str) -> Address:
        return self._hosts.by_node[process].address, self._port

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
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
        for node in self.nodes:
            await self.state(node)  # notices crashes
        return {}

    async def stop(self) -> None:
        await self._hosts.close()
        await self.close_helpers()

    def describe(self) -> EnvironmentInfo:
        hosts = self._hosts.by_node
        return EnvironmentInfo(
            environment=self.name,
            addresses={n: f"{h.address}:{self._port} ({h.login.name})" for n, h in hosts.items()},
        )
