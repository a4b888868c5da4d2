"""Closes the applications' ports while the server behind them does not listen.

The harness reports kills and starts, but a server can also crash, and it listens only some time
after its start. An open port would accept and then reset connections, which client libraries treat
differently from a refusal. So the applications' ports also follow the server's own port.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from harness.environments.fault_proxy.links import Port
from harness.environments.fault_proxy.liveness import Liveness
from harness.plugins.applications.proxy.links import has_applications

POLL_S: Final = 0.02


class ListenerLiveness(Liveness):
    """Also refuses applications while a server that was not killed refuses connections.

    Args:
        ports: Returns all ports, each with the process that it currently leads to.
        refuses: Tests whether a process's own port refuses a connection.
    """

    def __init__(
        self,
        ports: Callable[[], Iterable[tuple[str, Port]]],
        refuses: Callable[[str], Awaitable[bool]],
    ) -> None:
        super().__init__(ports)
        self._refuses = refuses
        self._not_listening: set[str] = set()
        self._polling: asyncio.Task[None] | None = None

    async def killed(self, process: str) -> None:
        self._not_listening.discard(process)
        await super().killed(process)

    async def started(self, process: str) -> None:
        was_killed = process in self._killed
        is_used = any(has_applications(port) for sink, port in self._ports() if sink == process)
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

    def _must_refuse(self, process: str, port: Port) -> bool:
        is_waiting = process in self._not_listening and has_applications(port)
        return is_waiting or super()._must_refuse(process, port)
