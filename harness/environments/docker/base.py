"""The base class of the environments for new and for existing Docker containers."""

import asyncio
import contextlib
from typing import Any

from harness.environments.docker.context import EngineChoice
from harness.environments.docker.engine import ExitWatcher, in_thread, shell_of, state_of
from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.network.kernel import Location
from harness.environments.nodes import node_names
from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.processes import is_expected
from harness.environments.protocol import EnvironmentOptions, Exit
from harness.environments.real import OnRealNetwork
from harness.errors import EnvironmentFailed

TABLE = table_name("run")


class ContainerEnvironment(OnRealNetwork, Preloading):
    """An environment with one container for each process."""

    name: str
    engine: EngineChoice  # resolved once, because the user may switch contexts during the run
    _exit_watcher: ExitWatcher

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options, TABLE)
        options.refuse_addresses("docker")
        options.refuse_place(self.name)
        self.nodes = node_names(options.nodes)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._client: Any = None
        self._containers: dict[str, Any] = {}  # by process
        self._addresses: dict[str, str] = {}  # by process
        self._killed: dict[str, None] = {}  # ids of the containers that the harness killed
        self._terminated: set[str] = set()  # ids of the containers that are shutting down

    async def _register_location(self, process: str, addresses: tuple[str, ...]) -> None:
        """Apply the current link faults to a container, which has a new network namespace after
        each start."""
        shell = await shell_of(self._containers[process], addresses[0])
        end, ports = Endpoint(addresses=addresses), self._named_ports(process)
        await self.network.register_location(
            process, Location(zone=process, shell=shell, end=end, ports=ports)
        )

    def _record_exit(self, process: str, container_id: str, code: int) -> None:
        killed, terminated = container_id in self._killed, container_id in self._terminated
        self._terminated.discard(container_id)
        expected = is_expected(code, killed=killed, terminated=terminated)
        self.exits.append(Exit(process=process, code=code, time=self.now(), expected=expected))

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        container = self._containers[process]
        self._killed[container.id] = None
        await self.network.unregister_location(process)
        with contextlib.suppress(EnvironmentFailed):  # the container has already exited
            await in_thread(container.kill)
        await in_thread(container.wait, timeout=10)
        await self.proxy.handle_killed(process, drop_held=drop_held)

    async def terminate(self, process: str) -> None:
        if await self.state(process) == "dead":
            return
        container = self._containers[process]
        self._terminated.add(container.id)
        await self.network.unregister_location(process)
        with contextlib.suppress(EnvironmentFailed):  # the container has exited meanwhile
            await in_thread(container.kill, signal="SIGTERM")

    async def pause(self, process: str) -> None:
        await in_thread(self._containers[process].pause)

    async def resume(self, process: str) -> None:
        if await self.state(process) == "paused":
            await in_thread(self._containers[process].unpause)

    async def state(self, process: str) -> str:
        container = self._containers.get(process)
        return "dead" if container is None else await state_of(container)

    async def logs(self) -> dict[str, str | None]:
        raise NotImplementedError

    async def stop(self) -> None:
        with contextlib.suppress(EnvironmentFailed):
            await self.logs()
        await self.close_helpers()  # the cleanup process removes or restores the containers
        await asyncio.to_thread(self._exit_watcher.close)
        self._client.close()
