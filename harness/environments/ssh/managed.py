"""Starts the nodes as processes on remote hosts over SSH."""

import asyncio
import contextlib
import secrets
import shlex
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from harness.environments.commands import require_command_line
from harness.environments.dependencies import require_binary
from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.nodes import node_names
from harness.environments.plugins import executable
from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.processes import is_expected, tail
from harness.environments.protocol import CommandResult, EnvironmentOptions, Exit, ProcessSpec
from harness.environments.real import OnRealNetwork
from harness.environments.shell import Shell
from harness.environments.ssh import command, packages, scripts
from harness.environments.ssh.host_checks import look_at
from harness.environments.ssh.hosts import Hosts, run_concurrently
from harness.errors import USE_LINUX, EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.known_secrets import redact_evidence

# Each process gets a block of ports. It listens on the first ports of the block, and uses the rest
# as source ports.
FIRST_PORT, PORTS_PER_PROCESS = 17_000, 100
LAST_PORT = 32_000  # below the kernel's ephemeral range
POLL_S = 1.0


class SshEnvironment(OnRealNetwork, Preloading):
    """Processes on SSH hosts, which can be killed, paused and partitioned."""

    name = "ssh"
    shared_files = False
    look_at = staticmethod(look_at)

    def __init__(self, options: EnvironmentOptions) -> None:
        tag = secrets.token_hex(5)
        super().__init__(options, table_name(tag))
        options.refuse_addresses(self.name)
        options.refuse_place(self.name)
        self._hosts = Hosts(options, self.name, tag, self.network, self.helpers_lost)
        self.nodes = tuple(self._hosts.by_node)
        assert self.nodes == node_names(len(self.nodes))
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._first_port = options.first_port
        self._upload = options.place.upload
        self._uploads: dict[Path, str] = {}  # the path on the hosts of each local program
        self._program: str | None = None  # the server's path on the hosts
        self._version_in: Callable[[str], str] | None = None
        self._versions: dict[str, str] = {}  # the server's version, by node
        self._uploads_package = False  # whether this package is to be uploaded
        self._ports: dict[str, int] = {}
        # The processes that connect from the source port range that `dials_from` assigned to them.
        self._uses_source_ports: dict[str, None] = {}
        self._states: dict[str, str] = {}  # the state of each process at the last poll
        self._polled_at: dict[str, float] = {}  # the time of each process's last poll
        self._start_counts: dict[str, int] = {}  # how often each process was started
        self._killed: dict[str, None] = {}
        self._terminated: set[str] = set()
        self._exited: dict[str, None] = {}  # processes whose exits are recorded
        self._polling: asyncio.Task[None] | None = None

    def declare(self, process: str, host: str) -> None:
        self.processes[process] = host if host in self.nodes else self.nodes[0]

    def program(self, kind: str, given: str | None) -> str:
        folder = self._hosts.folder
        if sys.platform != "linux" and (kind == "python" or self._upload):
            raise UsageError(
                "--env ssh would upload this machine's programs, which cannot run on Linux hosts; "
                f"test a server that is installed on the hosts, without --upload, or {USE_LINUX}"
            )
        if kind == "python":
            self._uploads_package = True
            return f"{folder}/venv/bin/python"
        server = executable(kind)
        path = given or server.name
        if self._upload:
            local = require_binary(server.find(given), "install it on the hosts, and omit --upload")
            path = self._uploads.setdefault(local, f"{folder}/server{len(self._uploads) or ''}")
        if server.version_in is not None:
            self._program, self._version_in = path, server.version_in
        return path

    def version_at(self, process: str) -> str:
        return self._versions.get(self.processes[process], "")

    def dials_from(self, process: str) -> tuple[int, int]:
        """Return the first and last source port, which identify a process's packets on its host."""
        self._uses_source_ports[process] = None
        port = self._ports[process]
        return port + len(self._port_names), port + PORTS_PER_PROCESS - 1

    # --- hosts

    async def open(self) -> None:
        await self.open_helpers()
        await self._hosts.open()
        await run_concurrently(partial(self._assign_ports, node) for node in self.nodes)
        for local, launcher in self._uploads.items():
            archive = await asyncio.to_thread(packages.server_archive, local)
            await self._on_all_hosts(packages.install_server, archive, launcher, local.name)
        if self._uploads_package:
            archive = await asyncio.to_thread(packages.package_archive)
            await self._on_all_hosts(packages.install_package, archive, self._hosts.folder)
        await run_concurrently(partial(self._query_version, node) for node in self.nodes)
        for process in self.processes:
            await self._register_location(process)
            await self.link(process)
        await self.install_library()
        self._polling = asyncio.create_task(self._poll_forever())

    async def _on_all_hosts(self, install: Any, *arguments: object) -> None:
        hosts = self._hosts.by_node.values()
        await run_concurrently(partial(install, host, *arguments) for host in hosts)

    async def _query_version(self, node: str) -> None:
        if self._program is not None and self._version_in is not None:
            # A missing program is reported when it is started.
            script = f"{shlex.quote(self._program)} --version 2>/dev/null || true"
            self._versions[node] = self._version_in(await self._run_on_host(node, script))

    async def _assign_ports(self, node: str) -> None:
        """Assign a block of unused ports to each process on a host."""
        lines = (await self._hosts.by_node[node].user.run(scripts.print_listening_ports())).split()
        taken = {int(line.rpartition(":")[2], 16) for line in lines}
        free = self._first_port not in taken
        if self._first_port is not None:  # reserve the node's whole block
            taken |= set(range(self._first_port, self._first_port + PORTS_PER_PROCESS))
        base = FIRST_PORT
        for process, host in self.processes.items():
            if host != node:
                continue
            if process == node and self._first_port is not None:
                if not free:
                    name = self._hosts.by_node[node].login.name
                    raise UsageError(
                        f"--port {self._first_port}: the port is already in use on {name}"
                    )
                self._ports[process] = self._first_port
                continue
            while taken & set(range(base, base + PORTS_PER_PROCESS)):
                base += PORTS_PER_PROCESS
            if base >= LAST_PORT:
                raise EnvironmentFailed(f"no ports are free on {node}")
            self._ports[process] = base
            base += PORTS_PER_PROCESS

    async def _register_location(self, process: str) -> None:
        node, port = self.processes[process], self._ports[process]
        dials = (port, port + PORTS_PER_PROCESS - 1) if process in self._uses_source_ports else None
        named = self._named_ports(process)
        address = self._hosts.by_node[node].address
        end = Endpoint(addresses=(address,), listens=(port, *named.values()), dials=dials)
        await self._hosts.register_process(process, node, end, named)

    def _listen_address(self, process: str, port: str) -> Address:
        number = self._ports[process] + self._port_names.index(port)
        return self._hosts.by_node[self.processes[process]].address, number

    def data_dir(self, process: str) -> str:
        return f"{self._hosts.folder}/data/{process}"

    # --- processes

    async def _needs_supervisor(self, spec: ProcessSpec) -> bool:
        for local, launcher in self._uploads.items():
            if launcher == spec.argv[0]:  # a script, which hides the kind of binary
                return self.supervises(str(local))
        return await super()._needs_supervisor(spec)

    def shell_of(self, process: str) -> Shell:
        return self._hosts.user_shell(self.processes[process])

    async def _run_on_host(self, process: str, script: str) -> str:
        return await self._hosts.by_node[self.processes[process]].user.run(script)

    async def execute(self, spec: ProcessSpec, *, timeout_s: float) -> CommandResult:
        require_command_line(spec)
        host = self._hosts.by_node[self.processes[spec.name]]
        return await command.execute(host, self._hosts.folder, spec, timeout_s)

    async def start(self, spec: ProcessSpec) -> None:
        require_command_line(spec)
        await self.prepare_start(spec)
        spec = await self.intercepted(spec)
        await self._record_exit(spec.name)  # the new start erases the exit code
        await self._register_location(spec.name)
        self._start_counts[spec.name] = self._start_counts.get(spec.name, 0) + 1
        self._killed.pop(spec.name, None)
        self._terminated.discard(spec.name)
        self._exited.pop(spec.name, None)
        self._polled_at.pop(spec.name, None)
        await self._run_on_host(
            spec.name,
            scripts.start(
                self._hosts.folder,
                spec.name,
                spec.argv,
                spec.env,
                spec.files,
                self._start_counts[spec.name],
            ),
        )
        self._states[spec.name] = "running"
        await self.proxy.refuse(spec.name, refuse=False)

    async def _record_exit(self, process: str) -> None:
        """Record the exit of a dead process, whose exit code is written shortly after its death."""
        if self._states.get(process) == "dead" and process not in self._exited:
            await self._run_on_host(process, scripts.await_exit(self._hosts.folder, process))
            await self._poll_host(self.processes[process])

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        await self._poll_host(self.processes[process])  # an earlier exit must not count as expected
        if await self.state(process) != "dead":
            self._killed[process] = None
            await self._run_on_host(process, scripts.kill(self._hosts.folder, process))
        await self._poll_host(self.processes[process])
        await self.proxy.handle_killed(process, drop_held=drop_held)

    async def terminate(self, process: str) -> None:
        await self._poll_host(self.processes[process])  # an earlier exit must not count as expected
        if await self.state(process) != "dead":
            self._terminated.add(process)
            await self._run_on_host(process, scripts.terminate(self._hosts.folder, process))
            self._polled_at.pop(process, None)

    async def wipe(self, process: str) -> None:
        await self._run_on_host(process, f"rm -rf {self.data_dir(process)}\n")

    async def pause(self, process: str) -> None:
        await self._run_on_host(process, scripts.signal(self._hosts.folder, process, "STOP"))
        self._polled_at.pop(process, None)

    async def resume(self, process: str) -> None:
        await self._run_on_host(process, scripts.signal(self._hosts.folder, process, "CONT"))
        self._polled_at.pop(process, None)

    async def state(self, process: str) -> str:
        """Return a process's state from a cache that is at most `POLL_S` old.

        Faults that change the state refresh or invalidate the cache.
        """
        if process not in self._states:
            return "dead"
        if time.monotonic() - self._polled_at.get(process, -POLL_S) >= POLL_S:
            await self._poll_host(self.processes[process])
        return self._states[process]

    async def _poll_forever(self) -> None:
        while True:
            await asyncio.sleep(POLL_S / 2)
            for node in self.nodes:
                with contextlib.suppress(EnvironmentFailed):
                    await self._poll_host(node)

    async def _poll_host(self, node: str) -> None:
        """Poll the states of the processes on a host, and record their exits."""
        here = [p for p, host in self.processes.items() if host == node and p in self._states]
        if not here:
            return
        script = scripts.print_states(self._hosts.folder, here)
        for line in (await self._hosts.by_node[node].user.run(script)).splitlines():
            process, state, *code = line.split()
            if code and int(code[0]) != self._start_counts[process]:
                continue  # this exit is from before the process was last restarted
            self._polled_at[process] = time.monotonic()
            ended = state in ("dead", "Z", "X")
            self._states[process] = "dead" if ended else "paused" if state in "Tt" else "running"
            if code and process not in self._exited:
                self._exited[process] = None
                self.exits.append(self._describe_exit(process, code[1], int(code[2])))

    def _describe_exit(self, process: str, status: str, log_lines: int) -> Exit:
        """Return the `Exit` of a process.

        Args:
            status: The exit status as the shell reports it, or `?` for a daemon.
        """
        killed, terminated = process in self._killed, process in self._terminated
        number = 128 + (15 if terminated and not killed else 9) if status == "?" else int(status)
        return Exit(
            process=process,
            code=128 - number if number > 128 else number,
            time=self.now(),
            expected=is_expected(number, killed=killed, terminated=terminated),
            code_known=killed or status != "?",
            log_lines=log_lines,
        )

    # --- logs and shutdown

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return tail(await self._read_log(process), lines)

    async def _read_log(self, process: str) -> str:
        return await self._run_on_host(process, f"cat {self._hosts.folder}/{process}.log\n")

    async def logs(self) -> dict[str, str | None]:
        found: dict[str, str | None] = {}
        for node in self.nodes:
            with contextlib.suppress(EnvironmentFailed):
                await self._poll_host(node)  # notices exits since the last poll
        for process in self._states:
            try:
                await self._record_exit(process)
                text = found[process] = await self._read_log(process)
            except EnvironmentFailed:
                found[process] = None
                continue
            (self._run_dir / "logs" / f"{process}.log").write_text(redact_evidence(text))
        return found

    async def stop(self) -> None:
        if self._polling is not None:
            self._polling.cancel()
            await asyncio.gather(self._polling, return_exceptions=True)
        self._killed |= dict.fromkeys(self._states)
        with contextlib.suppress(EnvironmentFailed):
            await self.logs()
        await self._hosts.close()
        await self.close_helpers()

    @property
    def destination(self) -> str:
        return self._hosts.destination

    def describe(self) -> EnvironmentInfo:
        hosts = {p: self._hosts.by_node[node].address for p, node in self.processes.items()}
        return EnvironmentInfo(
            environment=self.name,
            addresses={p: f"{hosts[p]}:{port}" for p, port in self._ports.items()},
        )
