"""Runs the nodes as local processes, and routes all connections through a fault-injecting proxy.

It needs neither root nor containers. Each process and client host reaches each process through its
own port of the proxy, so that a partition can cut any pair in either direction. No process outlives
the harness: Linux kills a node whose parent died, and when the pipe from the harness closes, the
proxy kills the process trees that it still guards.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Sequence
from functools import partial

from harness.environments import listeners
from harness.environments.nodes import node_names
from harness.environments.ports import LOOPBACK, Ports
from harness.environments.preload.machines import Preloading
from harness.environments.processes import Processes
from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.environments.proxy_control import ProxyControl
from harness.environments.real import RealTime
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address


class LocalEnvironment(RealTime, Preloading):
    """An environment of processes on this machine, which it can kill, pause and partition."""

    name = "local"

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        options.refuse_addresses(self.name)
        options.refuse_place(self.name)
        self.nodes = node_names(options.nodes)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self._run_dir = options.run_dir
        self._first_port = options.first_port
        self._reserved = Ports()
        self._ports: dict[str, int] = {}
        self._running = Processes(options.run_dir, self.exits, self.now)
        self._survivors: dict[str, None] = {}  # killed, but their servers still listen
        self._announces = self._has_bus = False
        self._announced: dict[str, int] = {}  # ports on which all other processes reach one
        self._bus: dict[str, tuple[int, int]] = {}  # its own port, and that for all others

    @property
    def network(self) -> ProxyControl:
        return self.proxy

    def declare(self, process: str, host: str) -> None:
        self.processes[process] = host

    async def open(self) -> None:
        for i, node in enumerate(self.processes):
            given = self._first_port is not None and i < len(self.nodes)
            port = self._first_port + i if given and self._first_port is not None else None
            try:
                self._ports[node] = self._reserved.take(port)
            except OSError as e:
                raise UsageError(
                    f"port {port} for {node} is already in use; choose another --port, or omit the "
                    "option"
                ) from e
        await self.open_helpers()
        data = (self._run_dir / "data").absolute()
        await self.guard.register("data", ["rm", "-rf", "--", str(data)])
        for sink in self.processes:
            others = [process for process in self.processes if process != sink]
            if self._announces:
                await self._link_all(sink, others)
            else:
                await self.link(sink, sources=(*self.client_hosts, *others))
        await self.install_library()

    async def _link_all(self, sink: str, others: Sequence[str]) -> None:
        """Open the ports on which clients and all other processes reach one. Other programs use
        that which the servers announce."""
        outside = self.client_hosts[0] if self.admits else ""
        common = partial(self.proxy.common, outside=outside)
        to = self.control_address(sink)
        self._announced[sink] = await common(others, sink, to, bus=False)
        if self.admits:
            self._public[sink] = self._announced[sink]
        await self.link(sink)
        if self._has_bus:
            own = self._reserved.take()
            self._bus[sink] = own, await common(others, sink, (LOOPBACK, own), bus=True)

    def announce(self, *, bus: bool) -> None:
        if sys.platform != "linux":
            raise UsageError(
                "--env local supports this target only on Linux, because other systems cannot "
                "identify which local server opened a connection; use --env docker"
            )
        self._announces, self._has_bus = True, bus

    def address(self, process: str, *, seen_from: str) -> Address:
        if process in self._announced and seen_from not in self.client_hosts:
            return LOOPBACK, self._announced[process]
        return super().address(process, seen_from=seen_from)

    def bus_address(self, process: str) -> tuple[int, Address]:
        own, announced = self._bus[process]
        return own, (LOOPBACK, announced)

    def control_address(self, process: str) -> Address:
        return LOOPBACK, self._ports[process]

    def data_dir(self, process: str) -> str:
        return self._running.data_dir(process)

    async def wipe(self, process: str) -> None:
        self._running.wipe(process)

    async def damage(self, process: str, part: float) -> str | None:
        return self._running.damage(process, part)

    async def start(self, spec: ProcessSpec) -> None:
        async with self.proxy.starting():
            await self._running.start(self.preloaded(spec, os.environ.get("LD_PRELOAD", "")))
            self._survivors.pop(spec.name, None)
            pid, marker = self._running.pid(spec.name), self._running.marker(spec.name)
            await self.proxy.guard(spec.name, pid, guard=True, marker=marker)
        await self.proxy.refuse(spec.name, refuse=False)

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return self._running.tail(process, lines)

    async def logs(self) -> dict[str, str | None]:
        return await self._running.logs()

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        pid = await self._running.kill(process)
        await self.proxy.guard(process, pid, guard=False)
        if await listeners.answers(self._ports[process]):
            self._survivors[process] = None  # no descendant: a service manager started it
            return
        await self.proxy.died(process, drop_held=drop_held)

    async def pause(self, process: str) -> None:
        await self._running.pause(process)

    async def resume(self, process: str) -> None:
        self._running.resume(process)

    async def state(self, process: str) -> str:
        return "running" if process in self._survivors else self._running.state(process)

    async def stop(self) -> None:
        await self._running.stop_all()
        for name in self._running.names():  # also where a launcher's end was no end of its server
            await listeners.kill(self._ports[name], self._run_dir)
        with contextlib.suppress(EnvironmentFailed):
            for name in self._running.names():
                await self.proxy.guard(name, self._running.pid(name), guard=False)
        await self.close_helpers()
        self._reserved.close()

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={process: f"{LOOPBACK}:{port}" for process, port in self._ports.items()},
        )
