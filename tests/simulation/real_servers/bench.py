"""Runs a scenario on `SimulatedServers` itself, without a target, a workload or checks."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from redis.asyncio.connection import Connection

from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.environments.simulated_servers import SimulatedServers

PORT = 6379
TIMEOUT_S = 120  # of virtual time, for a whole scenario
SETTINGS = {
    "save": "",
    "protected-mode": "no",
    "enable-debug-command": "yes",
    "jemalloc-bg-thread": "no",
    "repl-diskless-sync-delay": "0",
    "crash-memcheck-enabled": "no",
}


class Client:
    """One connection to a server, which returns replies as they are and never reconnects."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    async def send(self, *command: object) -> None:
        await self.connection.send_command(*command)

    async def receive(self) -> Any:
        return await self.connection.read_response(push_request=True)

    async def call(self, *command: object) -> Any:
        await self.send(*command)
        return await self.receive()

    async def info(self, field: str) -> str:
        lines = (await self.call("INFO", "everything")).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)[field]

    async def until(self, field: str, value: object) -> None:
        """Wait until a field of INFO has a value."""
        while await self.info(field) != str(value):
            await asyncio.sleep(0.05)


class Bench:
    """Three simulated machines, n1 to n3, on which a scenario starts a binary."""

    def __init__(self, binary: Path, folder: Path, seed: int = 1, **env_options: str) -> None:
        self.binary = binary
        options = EnvironmentOptions(nodes=3, run_dir=folder, seed=seed, own=env_options)
        self.env = SimulatedServers(options)
        self._clients: list[Client] = []

    def run(self, scenario: Callable[[Bench], Awaitable[Any]]) -> Any:
        """Return the result of a scenario. Raises `EnvironmentFailed` after an escape."""
        results = []

        async def main() -> None:
            await self.env.open()
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    results.append(await scenario(self))
            finally:
                for client in self._clients:
                    await client.connection.disconnect(nowait=True)
                await self.env.close()

        self.env.run(main())
        return results[0]

    async def spawn(self, node: str, *arguments: str) -> None:
        await self.env.start(ProcessSpec(name=node, node=node, argv=[self.binary, *arguments]))

    async def start(self, node: str, **settings: object) -> Client:
        """Start a server, and return a client. In the names of settings, _ stands for -."""
        given = {name.replace("_", "-"): str(value) for name, value in settings.items()}
        pairs = {**SETTINGS, **given}.items()
        await self.spawn(node, *(each for name, value in pairs for each in (f"--{name}", value)))
        await asyncio.sleep(0.5)
        return await self.connect(node)

    async def connect(self, node: str) -> Client:
        connection = Connection(
            host=f"{node}@c1", port=PORT, decode_responses=True, socket_timeout=None, protocol=2
        )
        self._clients.append(Client(connection))
        await connection.connect()
        return Client(connection)

    def ip(self, node: str) -> str:
        return self.env.control_address(node)[0]

    async def log(self, node: str) -> str:
        return (await self.env.logs())[node] or ""

    async def until_exit(self) -> None:
        while not self.env.exits:
            await asyncio.sleep(0.05)
