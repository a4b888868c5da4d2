"""The fault proxy's process in a run that admits applications."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from socket import socket
from typing import Any, cast

from harness.environments.fault_proxy.callers import socket_inode
from harness.environments.fault_proxy.links import AcceptHandler, Flow, Pair, Port
from harness.environments.fault_proxy.server import Proxy, main
from harness.environments.nodes import CLIENT
from harness.host import Address
from harness.plugins.applications.proxy.hanging import HangingConnects
from harness.plugins.applications.proxy.links import ApplicationLink, ApplicationPort
from harness.plugins.applications.proxy.liveness import ListenerLiveness
from harness.plugins.applications.proxy.ports import ApplicationPorts
from harness.plugins.applications.proxy.refusals import RefusalRecorder
from harness.plugins.applications.proxy.sides import Side, Sides


class ApplicationProxy(Proxy):
    """Adds the commands for applications, and those of `ApplicationPorts`."""

    liveness: ListenerLiveness

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._links = cast(Mapping[Pair, ApplicationLink], self.links)  # see `_new_link`
        self._application_host = ""
        self.liveness = ListenerLiveness(self._all_ports, self._refuses)
        self.programs = ApplicationPorts(
            self.traffic, self._links, self._open_application_port, self.liveness.update_ports
        )
        self.hanging = HangingConnects(self.traffic, self._application_ports)
        self.sides = Sides(self.guarded, self._separate)

    async def handle(self, do: str, args: dict[str, Any]) -> Any:
        handler = getattr(self, f"do_{do}", None) or getattr(self.programs, f"do_{do}")
        return await handler(**args)

    async def end(self) -> None:
        try:
            await self.programs.do_end_recording()
        finally:
            await super().end()
            self.programs.delete_record()

    # --- ports

    def _new_link(self, there: Flow, back: Flow, to: Address) -> ApplicationLink:
        return ApplicationLink(self.traffic, there, back, to, self.liveness.refused, self.sides)

    def _new_shared_port(self, sink: str, port_name: str, accepted: AcceptHandler) -> Port:
        if port_name != CLIENT:
            return super()._new_shared_port(sink, port_name, accepted)
        return ApplicationPort(accepted, RefusalRecorder(self.traffic, sink, shared=True))

    async def _open_application_port(self, sink: str, accepted: AcceptHandler) -> int:
        port = ApplicationPort(accepted, RefusalRecorder(self.traffic, sink))
        return await self._open_port(sink, port)

    def _all_ports(self) -> Iterator[tuple[str, Port]]:
        yield from self.programs.endpoint_ports().items()
        yield from super()._all_ports()

    def _application_ports(self) -> Iterator[tuple[str, ApplicationPort]]:
        """Yield the ports that lead to a node and are reserved for applications."""
        for sink, port in self._all_ports():
            if isinstance(port, ApplicationPort) and not port.refusals.shared:
                yield sink, port

    async def do_admit(self, host: str) -> None:
        """Treat unidentified connections to shared ports as coming from the client host `host`."""
        self._application_host = host

    async def do_unshared(self, sink: str) -> int:
        """Open the applications' counterpart of a shared port, and return its number.

        It identifies callers too, because a command such as MIGRATE can pass its address to a node.
        """
        accept = partial(self._accept_on_shared_port, sink, CLIENT)
        return await self._open_application_port(sink, accept)

    async def do_diverted(self, source: str, sink: str, host: str) -> int:
        """Open a port on `host` for applications in containers, and return its number."""
        refusals = RefusalRecorder(self.traffic, sink, remote=True)
        port = ApplicationPort(self.programs.divert((source, sink)), refusals, (host, 0))
        return await self._open_port(sink, port)

    async def _route(
        self, source: str | None, sink: str, port_name: str, sock: socket, ends: Sequence[Address]
    ) -> None:
        link = self._links.get((self._application_host, sink))
        if source or port_name != CLIENT or link is None:
            await super()._route(source, sink, port_name, sock, ends)
            return
        for port in self.ports[sink]:
            if not isinstance(port, ApplicationPort) or port.number != ends[1][1]:
                continue
            # A connection that is already closed may have been a node's.
            if source == "" or socket_inode(*ends):
                port.expect_applications()
        await link.accept_application(sock, sink, self.programs.secured)

    async def do_move(self, sink: str, numbers: Sequence[int]) -> list[int]:
        """Also make the replies to applications name the new port."""
        moved = await super().do_move(sink, numbers)
        await self.programs.do_rename(sink, list(zip(numbers, moved, strict=True)))
        return moved

    async def _refuses(self, process: str) -> bool:
        link = next(link for (_, sink), link in self._links.items() if sink == process)
        return await link.is_refused()

    async def do_reopen(self) -> None:
        await self.liveness.reopen()

    async def do_known_ports(self, sink: str) -> list[int]:
        """Return the source ports of recorded connections to `sink`, and all listening ports."""
        listening = {port.number for each in (*self.ports.values(), self.retired) for port in each}
        recorded = (link.recorded_ports for (_, to), link in self._links.items() if to == sink)
        return sorted(listening.union(*recorded))

    # --- faults

    def _separate(self, pairs: list[tuple[int, str]]) -> None:
        self.traffic.separate(pairs)
        for link in self.links.values():
            link.notify_healed()

    async def do_watch_application(self, tester: int | None) -> None:
        self.sides.is_enabled, self.sides.tester = True, tester

    async def do_split(self, partition: int, servers: list[list[str]]) -> list[Side] | str | None:
        """See `Sides.split`. Return None if no application is being watched."""
        return self.sides.split(partition, servers) if self.sides.is_enabled else None

    async def do_rejoin(self, partition: int) -> None:
        self.sides.heal(partition)

    async def do_start_hanging(self, partition: int, processes: Sequence[str]) -> None:
        self.hanging.start(partition, processes)

    async def do_stop_hanging(self, partition: int) -> int:
        return self.hanging.stop(partition)

    async def do_silence_applications(self, pairs: list[Pair], permanently: bool) -> list[int]:
        """Block applications' connections; return their count, and how many answer keepalives."""
        links = [self.links[source, sink] for source, sink in pairs if (source, sink) in self.links]
        found = [
            self.traffic.silence_applications(each.there.number, permanently) for each in links
        ]
        return [sum(count for count, _ in found), sum(answering for _, answering in found)]

    async def do_reset_dead(self) -> None:
        self.traffic.reset_dead()

    async def do_set_commands(self, rows: list[Sequence[object]]) -> None:
        self.traffic.set_commands(rows)

    async def do_enable_probes(self, request: str, expects_wait: bool) -> None:
        self.traffic.enable_probes(request, expects_wait)

    async def do_add_rule(self, **rule: Any) -> int:
        """Start a `command` fault with the fields of `CommandRule`, and return its id."""
        return self.traffic.add_rule(**rule)

    async def do_remove_rule(self, rule: int) -> tuple[int, int]:
        return self.traffic.remove_rule(rule)


if __name__ == "__main__":
    main(ApplicationProxy)
