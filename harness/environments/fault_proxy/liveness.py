"""Closes the proxy's ports while the process behind them is dead."""

import asyncio
from collections.abc import Callable, Iterable

from harness.environments.fault_proxy.links import Port


class Liveness:
    """Decides which ports accept connections.

    Args:
        ports: Returns all ports, each with the process that it currently leads to.
    """

    def __init__(self, ports: Callable[[], Iterable[tuple[str, Port]]]) -> None:
        self._ports = ports
        self._killed: set[str] = set()
        self._updating = asyncio.Lock()

    async def killed(self, process: str) -> None:
        self._killed.add(process)
        await self.update_ports()

    async def started(self, process: str) -> None:
        self._killed.discard(process)
        await self.update_ports()

    def _must_refuse(self, process: str, port: Port) -> bool:
        return process in self._killed

    async def update_ports(self) -> None:
        async with self._updating:
            for process, port in list(self._ports()):
                await (port.close() if self._must_refuse(process, port) else port.open())
