"""Runs the nodes as new Docker containers on a dedicated network."""

import contextlib
import ipaddress
import itertools
import os
import secrets
import shutil
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.environments.commands import require_command_line
from harness.environments.dependencies import PACKAGES, package_files, require_binary, server_files
from harness.environments.docker import command, image
from harness.environments.docker.base import ContainerEnvironment
from harness.environments.docker.context import current_engine
from harness.environments.docker.engine import (
    OWNER_LABEL,
    PROCESS_LABEL,
    RUN_LABEL,
    ExitWatcher,
    clean_command,
    connect,
    in_thread,
    owner_id,
    require_tools,
    state_of,
)
from harness.environments.network import tcp
from harness.environments.nodes import CLIENT_PORT_NUMBER, port_number
from harness.environments.plugins import executable
from harness.environments.processes import count_lines, tail, write_files
from harness.environments.protocol import CommandResult, EnvironmentOptions, ProcessSpec
from harness.environments.shell import LocalShell, root_prefix
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.known_secrets import redact_evidence

NETWORK_ATTEMPTS = 5  # a concurrent run may take the subnet first
IMAGE_ADVICE = "pass --image with an image that contains this program"


class DockerEnvironment(ContainerEnvironment):
    """Nodes in new Docker containers, which can be killed, paused and partitioned."""

    name = "docker"
    shared_files = True

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        if options.first_port is not None:
            raise UsageError(
                "--port does not apply to --env docker, because each container has its own IP "
                "address; remove the option"
            )
        if not options.only_listed:
            require_tools()
            self.engine = current_engine()
            self._client = connect(self.engine)
        self._run_id = secrets.token_hex(5)
        self._user_image = options.place.image
        self._programs: set[Path] = set()  # the executables to put in the image
        self._needs_package = False  # whether the image needs Python and this package
        self._spare_addresses: Iterator[str] = iter(())  # for the containers of `execute`
        self._server_variables: dict[str, Collection[str]] = {}  # variable names, by process
        self._image_variables: dict[str, str] = {}
        self._commands = defaultdict[str, command.RunningCommands](command.RunningCommands)
        self._image = ""
        self._process_names: dict[str, str] = {}  # by container id
        # By process: the logs of the containers that it had before it was restarted.
        self._earlier_logs: dict[str, str] = {}
        self._exit_index: dict[str, int] = {}  # index in `exits`, by container id
        self._log_lines: dict[str, int] = {}  # log length at the last read, by container id
        self._docker_network: Any = None
        self._exit_watcher = ExitWatcher(self._client, f"{RUN_LABEL}={self._run_id}", self._on_exit)

    def declare(self, process: str, host: str) -> None:
        self.processes[process] = host

    def dials_from(self, process: str) -> tuple[int, int] | None:
        return None

    def program(self, kind: str, given: str | None) -> str:
        if self._user_image is not None:
            return given or ("python3" if kind == "python" else executable(kind).name)
        if kind == "python":
            self._needs_package = True
            return str(Path(sys.executable).resolve())
        try:
            found = executable(kind).find(given)
        except UsageError as e:
            raise UsageError(f"{e}; or {IMAGE_ADVICE}") from e
        self._programs.add(require_binary(found, IMAGE_ADVICE))
        return str(found)

    @property
    def destination(self) -> str:
        return f"Docker engine {self.engine}, new containers"

    async def open(self) -> None:
        await self.open_helpers()
        await self.delete_data_at_exit()
        await self.guard.register("containers", clean_command(self.engine, "remove", self._run_id))
        self._image = await in_thread(self._ensure_image)
        config = (await in_thread(self._client.api.inspect_image, self._image))["Config"] or {}
        self._image_variables = dict(each.partition("=")[::2] for each in config.get("Env") or ())
        subnet = await in_thread(self._create_network)
        hosts = iter(ipaddress.ip_network(subnet).hosts())
        next(hosts)  # skip the gateway's address
        self._addresses = {process: str(next(hosts)) for process in self.processes}
        self._spare_addresses = itertools.cycle(map(str, hosts))
        await self.network.detect_delay_support(LocalShell(*root_prefix()), sys.executable)
        for process in self.processes:
            await self.link(process)
        await self.install_library()
        self._exit_watcher.open()

    def _ensure_image(self) -> str:
        if self._user_image is not None:
            return image.resolve(self._client, self._user_image)
        files = {name: path for each in self._programs for name, path in server_files(each).items()}
        if files and not self._needs_package:
            return image.build_if_missing(self._client, files)
        changes = [f"ENV PYTHONPATH={PACKAGES}", "ENV PYTHONDONTWRITEBYTECODE=1"]
        return image.build_if_missing(self._client, files | package_files(), changes)

    def _create_network(self) -> str:
        """Create the run's network, and return its subnet.

        Docker allows static addresses only in a network with an explicit subnet. A temporary
        network is therefore created first, to let Docker choose a free subnet.
        """
        import docker
        from docker.errors import APIError

        labels, name = {RUN_LABEL: self._run_id, OWNER_LABEL: owner_id()}, f"harness-{self._run_id}"
        for attempt in range(NETWORK_ATTEMPTS):
            probe = self._client.networks.create(name, labels=labels)
            probe.reload()
            subnet = str(probe.attrs["IPAM"]["Config"][0]["Subnet"])
            probe.remove()
            pool = docker.types.IPAMConfig(pool_configs=[docker.types.IPAMPool(subnet=subnet)])
            try:
                self._docker_network = self._client.networks.create(name, labels=labels, ipam=pool)
            except APIError:
                if attempt == NETWORK_ATTEMPTS - 1:
                    raise
            else:
                return subnet
        raise AssertionError("unreachable")

    # --- processes

    def _listen_address(self, process: str, port: str) -> Address:
        return self._addresses[process], port_number(self._port_names, port)

    def data_dir(self, process: str) -> str:
        path = self._run_dir / "data" / process
        path.mkdir(parents=True, exist_ok=True)
        return str(path)

    async def wipe(self, process: str) -> None:
        shutil.rmtree(self._run_dir / "data" / process, ignore_errors=True)

    async def execute(self, spec: ProcessSpec, *, timeout_s: float) -> CommandResult:
        require_command_line(spec)
        write_files(Path(self.data_dir(spec.name)), spec)
        task, commands = None, self._commands[spec.name]
        async with commands.lock:
            container = self._containers.get(spec.name)
            if container is not None and await state_of(container) == "running":
                variables = self._without_server_variables(spec)
                task = commands.add(
                    command.execute_in_running(container, spec, variables, timeout_s)
                )
        if task is not None:
            return await commands.result_of(task, spec)
        # The node may start meanwhile, so its name and address must stay free.
        name, address = f"command-{secrets.token_hex(4)}", next(self._spare_addresses)
        container = await in_thread(self._create_container, spec, name, address)
        return await command.execute_as_container(container, spec, timeout_s)

    async def pause(self, process: str) -> None:
        async with self._commands[process].excluded():
            await super().pause(process)

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        async with self._commands[process].excluded():
            await super().kill(process, drop_held=drop_held)

    def _without_server_variables(self, spec: ProcessSpec) -> list[str]:
        """Return the variables for `docker exec`, where a name without a value unsets it.

        The program would otherwise inherit the server's variables, such as LD_PRELOAD.
        """
        wanted = {**self._image_variables, **spec.env}
        names = sorted({*self._server_variables[spec.name], *spec.env})
        return [f"{name}={wanted[name]}" if name in wanted else name for name in names]

    async def start(self, spec: ProcessSpec) -> None:
        require_command_line(spec)
        await self.prepare_start(spec)
        write_files(Path(self.data_dir(spec.name)), spec)
        old = self._containers.pop(spec.name, None)
        if old is not None:
            self._earlier_logs[spec.name] = await self._whole_log(spec.name, old)
            await in_thread(old.remove, force=True, v=True)
        started, address = await self.intercepted(spec), self._addresses[spec.name]
        container = await in_thread(self._create_container, started, spec.name, address)
        self._server_variables[spec.name] = started.env.keys()
        self._containers[spec.name] = container
        self._process_names[container.id] = spec.name
        try:
            await in_thread(container.start)
        except EnvironmentFailed as e:
            if "executable file not found" not in str(e) and "no such file" not in str(e):
                raise
            raise UsageError(
                f"the Docker image cannot run {spec.argv[0]}: {e}; {IMAGE_ADVICE}"
            ) from e
        if await state_of(container) == "running":
            try:
                await self._register_location(spec.name, (address,))
            except EnvironmentFailed:
                # If the server has exited, the caller reports its log, which has the reason.
                with contextlib.suppress(EnvironmentFailed):
                    await in_thread(container.wait, timeout=2)
                if await state_of(container) != "dead":
                    raise
        await self.proxy.refuse(spec.name, refuse=False)

    def _create_container(self, spec: ProcessSpec, name: str, address: str) -> Any:
        import docker

        data = str(self._run_dir / "data")
        return self._client.containers.create(
            self._image,
            entrypoint=[str(spec.argv[0])],
            command=[*map(str, spec.argv[1:])],
            healthcheck={"test": ["NONE"]},  # an image's check expects its default port
            name=f"harness-{self._run_id}-{name}",
            hostname=spec.name,
            labels={RUN_LABEL: self._run_id, OWNER_LABEL: owner_id(), PROCESS_LABEL: spec.name},
            environment=dict(spec.env),
            # Run as this user, so that the harness can delete the files in the data directory.
            user=f"{os.getuid()}:{os.getgid()}",
            working_dir=self.data_dir(spec.name),
            volumes={data: {"bind": data, "mode": "rw"}},
            sysctls={f"net.ipv4.{name}": value for name, value in tcp.settings().items()},
            cap_drop=["ALL"],
            network=self._docker_network.name,
            networking_config={
                self._docker_network.name: docker.types.EndpointConfig(
                    self._client.api._version, ipv4_address=address
                )
            },
        )

    def _on_exit(self, container: str, code: int) -> None:
        process = self._process_names.get(container)
        if process is not None:
            self._exit_index[container] = len(self.exits)
            self._record_exit(process, container, code)

    async def disconnect(self, process: str) -> None:
        await in_thread(self._docker_network.disconnect, self._containers[process])

    async def reconnect(self, process: str) -> None:
        await in_thread(
            self._docker_network.connect,
            self._containers[process],
            ipv4_address=self._addresses[process],
        )

    async def connected(self, process: str) -> bool:
        container = self._containers[process]
        await in_thread(container.reload)
        return self._docker_network.name in container.attrs["NetworkSettings"]["Networks"]

    # --- logs and shutdown

    async def log_tail(self, process: str, lines: int = 2) -> str:
        container = self._containers.get(process)
        return "" if container is None else tail(await _read_log(container), lines)

    async def _whole_log(self, process: str, container: Any) -> str:
        """Return the log of a process, including the containers that it had before restarts."""
        text = self._earlier_logs.get(process, "") + await _read_log(container)
        self._log_lines[container.id] = count_lines(text)
        return text

    async def logs(self) -> dict[str, str | None]:
        logs: dict[str, str | None] = {}
        for process, container in self._containers.items():
            try:
                text = await self._whole_log(process, container)
            except EnvironmentFailed:  # the container was removed
                logs[process] = None
                continue
            logs[process] = text
            (self._run_dir / "logs" / f"{process}.log").write_text(redact_evidence(text))
        for id, i in self._exit_index.items():  # a container logs nothing after its exit
            self.exits[i] = replace(self.exits[i], log_lines=self._log_lines.get(id))
        return logs

    async def stop(self) -> None:
        self._killed |= dict.fromkeys(c.id for c in self._containers.values())
        await super().stop()

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={p: f"{host}:{CLIENT_PORT_NUMBER}" for p, host in self._addresses.items()},
        )


async def _read_log(container: Any) -> str:
    return str((await in_thread(container.logs)).decode(errors="replace"))
