"""The fault proxy's process, which forwards the TCP connections of a run.

It reads commands as JSON lines from stdin and replies on stdout. When stdin ends, because the
harness has exited for any reason, the proxy kills the processes that are registered with it, and
exits. As a separate process it takes no time from the clients' event loop.

A link (a, b) is all connections that a has opened to b. They carry two directed flows, (a, b) and
(b, a). A blocked flow holds its bytes while the connection stays open, as in a network partition:
after healing they arrive in order, unless the connection is reset. A connection attempted during a
partition is established once the partition heals.

For example, the replica n2 connects to the primary n1, which uses the link (n2, n1). Blocking the
flow (n1, n2) holds back the replication stream. It also blocks TCP's acknowledgements of the flow
(n2, n1), which therefore stalls after a few segments.

Python accepts connections and identifies the connecting process. C++ code copies and holds
the bytes (`harness/native/proxy/traffic.hpp`), at a fraction of asyncio's cost for each request.

A port of the proxy belongs to one link, or is shared by all peers of a process; then the owner of
the client socket identifies the link. A server's additional port, such as `peer`, has its own
links, such as (a/peer, b/peer), and a fault on (a, b) applies to these too.
"""

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from socket import socket
from typing import Any

from harness.environments.fault_proxy.callers import identify_caller
from harness.environments.fault_proxy.links import AcceptHandler, Flow, Link, Pair, Port
from harness.environments.fault_proxy.liveness import Liveness
from harness.environments.nodes import CLIENT, link_end_name, link_end_names
from harness.environments.process_tree import ProcessTree
from harness.host import Address
from harness.native._core import Traffic

COUNTERS = ("passed", "held_total", "delayed", "held_now", "dropped")
CALLER_POLL_S = 0.005


class Proxy:
    """Holds the fault proxy's state, and executes the harness's commands (`do_*` methods)."""

    def __init__(self, seed: int) -> None:
        self.traffic = Traffic(seed)
        self.flows: dict[Pair, Flow] = {}
        self.links: dict[Pair, Link] = {}
        # The links from processes to their own shared ports, by process and port name. No fault
        # affects these links.
        self.loopbacks: dict[tuple[str, str], Link] = {}
        self.ports: dict[str, list[Port]] = {}  # by destination process
        self.retired: list[Port] = []  # former ports, which refuse connections permanently
        self.port_names: dict[str, None] = {CLIENT: None}
        self.guarded: dict[int, str] = {}  # process names by process group id
        self.trees: dict[int, ProcessTree] = {}  # the servers' process trees, by group id
        self.liveness = Liveness(self._all_ports)
        self.starting = 0  # the number of processes that are starting and not yet registered

    def flow(self, source: str, sink: str) -> Flow:
        if (source, sink) not in self.flows:
            self.flows[source, sink] = Flow(self.traffic.flow())
        return self.flows[source, sink]

    def _add_link(self, pair: Pair, port_name: str, to: tuple[str, int]) -> Link:
        self.port_names.setdefault(port_name)
        source, sink = link_end_names(pair, port_name)
        flows = self.flow(source, sink), self.flow(sink, source)
        link = self.links[source, sink] = self._new_link(*flows, to)
        return link

    def _new_link(self, there: Flow, back: Flow, to: Address) -> Link:
        return Link(self.traffic, there, back, to)

    def _new_shared_port(self, sink: str, port_name: str, accepted: AcceptHandler) -> Port:
        return Port(accepted)

    async def _open_port(self, sink: str, port: Port) -> int:
        await port.open()
        self.ports.setdefault(sink, []).append(port)
        return port.number

    async def handle(self, do: str, args: dict[str, Any]) -> Any:
        return await getattr(self, f"do_{do}")(**args)

    async def do_link(
        self, source: str, sink: str, host: str, port: int, port_name: str = CLIENT
    ) -> int:
        """Open a proxy port through which `source` reaches `sink`, and return its number."""
        link = self._add_link((source, sink), port_name, (host, port))
        return await self._open_port(sink, Port(link.accept))

    async def do_common(
        self, sources: Sequence[str], sink: str, host: str, port: int, port_name: str
    ) -> int:
        """Open one proxy port through which all `sources` reach `sink`, and return its number."""
        for source in sources:
            self._add_link((source, sink), port_name, (host, port))
        flows = Flow(self.traffic.flow()), Flow(self.traffic.flow())
        self.loopbacks[sink, port_name] = Link(self.traffic, *flows, (host, port))
        accept = partial(self._accept_on_shared_port, sink, port_name)
        return await self._open_port(sink, self._new_shared_port(sink, port_name, accept))

    async def _accept_on_shared_port(self, sink: str, port_name: str, sock: socket) -> None:
        """Forward a connection on a port that several processes share, or else close it.

        The process that opened the connection determines which link's faults apply.
        """
        try:
            ends = sock.getpeername(), sock.getsockname()
        except OSError:  # the connection was reset meanwhile
            sock.close()
            return
        source = identify_caller(*ends, self.guarded, self.trees.values())
        # A node that is starting may connect before it is registered.
        while not source and self.starting:
            await asyncio.sleep(CALLER_POLL_S)
            source = identify_caller(*ends, self.guarded, self.trees.values())
        await self._route(source, sink, port_name, sock, ends)

    async def _route(
        self, source: str | None, sink: str, port_name: str, sock: socket, ends: Sequence[Address]
    ) -> None:
        """Pass a connection to the link of its caller `source`, or close it if there is none.

        `ends` holds the caller's address and the proxy's address.
        """
        if source == sink:
            await self.loopbacks[sink, port_name].accept(sock)
        elif source and (link := self.links.get(link_end_names((source, sink), port_name))):
            await link.accept(sock)
        else:
            sock.close()

    def _flows_on_all_ports(self, pair: Pair) -> list[Pair]:
        """Return the (source, destination) names of the traffic between two processes, per port."""
        return [
            each for name in self.port_names if (each := link_end_names(pair, name)) in self.flows
        ]

    async def do_cut(self, flows: list[Pair]) -> None:
        """Block exactly these (source, destination) pairs, and unblock all others."""
        wanted = {each for pair in flows for each in self._flows_on_all_ports(pair)}
        for pair, flow in self.flows.items():
            flow.cut = pair in wanted
        self.traffic.cut([flow.number for flow in self.flows.values() if flow.cut])
        for link in self.links.values():
            link.notify_healed()

    def _all_ports(self) -> Iterator[tuple[str, Port]]:
        for sink, ports in self.ports.items():
            yield from ((sink, port) for port in ports)

    async def do_shape(
        self,
        source: str,
        sink: str,
        delay_s: float = 0,
        jitter_s: float = 0,
        bytes_per_s: float = 0,
    ) -> None:
        for pair in self._flows_on_all_ports((source, sink)):
            self.traffic.shape(self.flows[pair].number, delay_s, jitter_s, bytes_per_s)

    async def do_lead(self, sink: str, host: str, port: int) -> None:
        """Forward new connections for `sink` to a new address."""
        for (_, to), link in self.links.items():
            if to == sink:
                link.to = (host, port)

    async def do_refuse(self, sink: str, refuse: bool) -> None:
        """Refuse new connections to a process, or accept them again."""
        await (self.liveness.killed(sink) if refuse else self.liveness.started(sink))

    async def do_move(self, sink: str, numbers: Sequence[int]) -> list[int]:
        """Replace ports of a dead process with new ports, and return the new numbers in order.

        The old ports refuse connections permanently, and the new ports until the process starts.
        """
        await self.liveness.killed(sink)
        ports, moved = self.ports[sink], []
        for number in numbers:
            old = next(port for port in ports if port.number == number)
            new = ports[ports.index(old)] = old.successor()
            self.retired.append(old)
            moved.append(new.number)
        return moved

    async def do_reset(self, source: str, sink: str) -> int:
        found = (self.links.get(pair) for pair in self._flows_on_all_ports((source, sink)))
        return sum(self.traffic.reset_all(link.there.number) for link in found if link is not None)

    async def do_close_after(self, limits: list[tuple[str, str, int]]) -> int:
        return sum(
            self.traffic.close_after(self.flow(server, client).number, count)
            for server, client, count in limits
        )

    async def do_silence(self, pairs: list[Pair], silent: bool) -> None:
        for source, sink in pairs:
            for pair in self._flows_on_all_ports((source, sink)):
                if pair in self.links:
                    self.traffic.silence(self.links[pair].there.number, silent)

    async def do_killed(self, source: str, drop_held: bool) -> None:
        """Discard the held bytes of a killed process that exceed a socket's buffer, or all."""
        ends = {link_end_name(source, name) for name in self.port_names}
        for (a, _), flow in self.flows.items():
            if a in ends:
                self.traffic.on_sender_killed(flow.number, drop_held)

    async def do_stats(self) -> list[tuple[str, str, dict[str, int]]]:
        """Return the traffic counters of each (source, destination) pair.

        The counters of a pair of processes include the traffic on all their ports.
        """
        stats = {pair: self.traffic.stats(flow.number) for pair, flow in self.flows.items()}
        totals = []
        for pair in stats:
            columns = zip(*(stats[each] for each in self._flows_on_all_ports(pair)), strict=True)
            totals.append((*pair, dict(zip(COUNTERS, map(sum, columns), strict=True))))
        return totals

    async def do_starting(self, begins: bool) -> None:
        """Mark the beginning or end of a process start.

        In between, connections from unidentified processes must wait.
        """
        self.starting += 1 if begins else -1

    async def do_guard(
        self, pid: int, process: str, guard: bool, marker: int | None = None
    ) -> None:
        """Register a process group to be killed when the harness exits, or unregister it.

        With `marker`, the RLIMIT_LOCKS value that tags a `ProcessTree`, all descendants are killed
        too.
        """
        self.guarded.pop(pid, None)
        self.trees.pop(pid, None)
        if guard:
            self.guarded[pid] = process
            if marker is not None:
                self.trees[pid] = ProcessTree(pid, marker)

    def kill_guarded(self) -> None:
        for tree in self.trees.values():
            tree.signal(signal.SIGKILL)
        for pid in sorted(self.guarded.keys() - self.trees.keys()):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(pid, signal.SIGKILL)

    async def end(self) -> None:
        """Stop forwarding, because the proxy is about to exit."""
        self.traffic.end()


async def serve(kind: type[Proxy], seed: int) -> None:
    """Execute the commands from stdin until it ends, then kill the registered process groups."""
    loop = asyncio.get_running_loop()
    proxy = kind(seed)
    reader = asyncio.StreamReader(limit=1 << 20)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    try:
        while line := await reader.readline():
            request = json.loads(line)
            try:
                reply = {
                    "id": request["id"],
                    "ok": await proxy.handle(request["do"], request["args"]),
                }
            except Exception as e:
                reply = {"id": request["id"], "error": f"{type(e).__name__}: {e}"}
            sys.stdout.write(json.dumps(reply) + "\n")
            sys.stdout.flush()
    finally:
        proxy.kill_guarded()
        await proxy.end()


def main(kind: type[Proxy]) -> None:
    # Ctrl-C reaches the whole terminal group; only the harness decides when this process ends.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with contextlib.suppress(BrokenPipeError):
        asyncio.run(serve(kind, int(sys.argv[1])))


if __name__ == "__main__":
    main(Proxy)
