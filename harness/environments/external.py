"""Tests servers that are already running, without starting or stopping them.

Clients connect through the fault proxy if the run has faults, and directly otherwise. Servers and
their hosts are affected only by the faults that the user selects: the user's own commands, and
commands that the servers accept.
"""

import asyncio

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.nodes import node_names
from harness.environments.protocol import EnvironmentOptions
from harness.environments.real import RealTimeEnvironment
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.inputs.addresses import format_server_address, parse_server_addresses


def parse_nodes(text: str) -> list[Address]:
    """Parse a list `host:port,…`; see `inputs.addresses`. Raises `UsageError` if invalid."""
    return list(parse_server_addresses(text).addresses)


class ExternalEnvironment(RealTimeEnvironment):
    """Servers that are already running. Only the links of clients can be partitioned."""

    name = "external"

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        if options.addresses is None:
            raise UsageError(
                "--env external requires the addresses of the servers; pass --nodes host:port,…"
            )
        if options.first_port is not None:
            raise UsageError(
                "--port applies only to servers that the harness starts; remove the option"
            )
        options.refuse_place(self.name)
        parsed = parse_nodes(options.addresses)
        self._addresses = dict(zip(node_names(len(parsed)), parsed, strict=True))
        self.nodes = tuple(self._addresses)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._auxiliary: dict[str, Address] = {}
        self._proxied = options.faults
        self._opening_helpers: asyncio.Task[None] | None = None

    @property
    def client_network(self) -> ProxyControl:
        return self.proxy

    @property
    def destination(self) -> str:
        return "servers " + ", ".join(map(format_server_address, self._addresses.values()))

    def _listen_address(self, process: str, port: str) -> Address:
        return (self._auxiliary if process in self._auxiliary else self._addresses)[process]

    def reach(self, process: str, address: Address) -> None:
        self._auxiliary[process] = address

    async def open(self) -> None:
        if not (self._proxied or self.admits):
            return
        await self.open_helpers()
        for node in self.nodes:
            await self.link(node)
        for process in self._auxiliary if self.admits else ():
            await self.link(process, sources=self.client_hosts[:1])

    async def guard_group(self, pid: int, *, guard: bool) -> None:
        if not (self._proxied or self.admits):  # only a driver needs the helpers in such a run
            self._opening_helpers = self._opening_helpers or asyncio.create_task(
                self.open_helpers()
            )
            await asyncio.shield(self._opening_helpers)
        await super().guard_group(pid, guard=guard)

    async def state(self, process: str) -> str:
        return "running"

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return "its log is not available"

    async def logs(self) -> dict[str, str | None]:
        return {}

    async def stop(self) -> None:
        if self._opening_helpers is not None:
            await asyncio.wait([self._opening_helpers])
        await self.close_helpers()

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={
                node: format_server_address(address) for node, address in self._addresses.items()
            },
        )
