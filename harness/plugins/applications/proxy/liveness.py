"""Closes the proxy's ports while the server behind them is down.

The harness reports kills and starts, but a server can also crash, and it listens only some time
after its start. An open port would accept and then reset connections, which client libraries treat
differently from a refusal. So the applications' ports also follow the server's own port.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from harness.environments.fault_proxy.links import Port

POLL_S: Final = 0.02


class Liveness:
    """Decides which ports accept connections.

    Args:
        ports: Returns all ports, each with the process that it currently leads to.
        refuses: Tests whether a process's own port refuses a connection.
    """

    def __init__(
        self,
        ports: Callable[[], Iterable[tuple[str, Port]]],
        refuses: Callable[[str], Awaitable[bool]],
    ) -> None:
        self._ports, self._refuses = ports, refuses
        self._killed: set[str] = set()
        self._not_listening: set[str] = set()
        self._updating = asyncio.Lock()
        self._polling: asyncio.Task[None] | None = None

    async def killed(self, process: str) -> None:
        self._killed.add(process)
        self._not_listening.discard(process)
        await self.update_ports()

    async def started(self, process: str) -> None:
        was_killed = process in self._killed
        is_used = any(port.has_applications for sink, port in self._ports() if sink == process)
        is_starting = was_killed and is_used and await self._refuses(process)
        self._killed.discard(process)
        await (self.refused(process) if is_starting else self.update_ports())

    async def refused(self, process: str) -> None:
        """Close the applications' ports for a process until it listens."""
        if process not in self._killed:
            self._not_listening.add(process)
            if self._polling is None or self._polling.done():
                self._polling = asyncio.create_task(self._poll())
        await self.update_ports()

    async def reopen(self) -> None:
        """Open the ports of the processes that have begun to listen."""
        for process in sorted(self._not_listening):
            if not await self._refuses(process):
                self._not_listening.discard(process)
        await self.update_ports()

    async def _poll(self) -> None:
        while self._not_listening:
            await asyncio.sleep(POLL_S)
            await self.reopen()

    async def update_ports(self) -> None:
        async with self._updating:
            for process, port in list(self._ports()):
                is_waiting = process in self._not_listening and port.has_applications
                await (port.close() if is_waiting or process in self._killed else port.open())
