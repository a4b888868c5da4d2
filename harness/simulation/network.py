"""Simulates TCP between machines, and the faults of their links.

A connection is two ordered streams of segments. A partitioned (`cut`) link does not close a
connection: its segments are held, and sent once the link heals. The opposite stream soon stalls
too, for lack of acknowledgements. A connection is ended by a running kernel (FIN, RST) or by a
timer: keep-alive where it is enabled, or 924 s of retransmission. Lost segments are retransmitted,
so a lossy link is only a slow one. Only a reset is never retransmitted.

Each end receives a prefix of what its peer wrote. Code that drops data must therefore call
`Endpoint.note_discarded`. Every read is compared with the written bytes, and a mismatch raises
`CorruptStream`.
"""

import asyncio
import errno
import os
import random
import socket
from collections.abc import Callable, Collection, Iterable, Sequence
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any, NoReturn, Protocol

from harness.errors import EnvironmentFailed
from harness.native._core import NANOS, RETRANSMIT_NS, SEND_BUFFER_BYTES, Callback
from harness.simulation.link import OPERATOR, Delays, Link
from harness.simulation.loop import SimulatedLoop
from harness.simulation.process import PROCESS, Listener, Process
from harness.simulation.trace import Trace
from harness.simulation.transport import Endpoint, Segment, size_of, timed_out

RETRANSMIT_LIMIT_NS = 924 * NANOS  # Linux' tcp_retries2 of 15
MAX_RETRANSMIT_WAIT_NS = 120 * NANOS  # Linux' TCP_RTO_MAX
SYN_TRIES = 7  # with timeouts of 1, 2, 4, … s: 127 s in total
# Segments queue behind any segment that is held back, so this empty one blocks a single connection.
SILENCED = b""


class CorruptStream(EnvironmentFailed):
    """The simulator was about to deliver bytes that do not continue what the peer wrote."""


class Hosts(Protocol):
    """Resolves names to machines, addresses and listeners."""

    def machine_powered(self, name: str) -> bool:
        """Return whether the machine of a process is powered on; client hosts always are."""
        ...

    def ip(self, name: str) -> str: ...

    def process_at(self, host: str, port: int) -> str:
        """Return the name of the process at a host, given by name or IP address, and a port."""
        ...

    def listener(self, name: str, port: int) -> Listener | None: ...

    def is_reserved(self, host: str, port: int) -> bool:
        """Return whether an IP address and port are reserved for a process."""
        ...


class SimulatedServer(asyncio.AbstractServer):
    """The server that the loop's `create_server` returns."""

    def __init__(self, process: Process, port: int, address: tuple[str, int]) -> None:
        self._process = process
        self._port = port
        self._forever: asyncio.Future[None] | None = None
        self.sockets = [_ListeningSocket(address)]

    def close(self) -> None:
        self._process.listeners.pop(self._port, None)
        if self._forever is not None and not self._forever.done():
            self._forever.cancel()

    def close_clients(self) -> None:
        raise NotImplementedError("a simulated server does not track its connections")

    def abort_clients(self) -> None:
        self.close_clients()

    async def wait_closed(self) -> None:
        return None

    def is_serving(self) -> bool:
        return self._port in self._process.listeners

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    async def start_serving(self) -> None:
        return None

    async def serve_forever(self) -> None:
        self._forever = asyncio.get_running_loop().create_future()
        await self._forever


@dataclass
class _ListeningSocket:
    address: tuple[str, int]

    def getsockname(self) -> tuple[str, int]:
        return self.address


class SimulatedNetwork:
    """The simulated TCP network: opens connections, delivers segments and applies link faults.

    It implements `Connector` for the event loop and `Wire` for the transports.

    Attributes:
        port_names: The ports that have links of their own, which can be partitioned separately.
        own_delays: The delays that replace the common ones, by source and sink. Set them before
            the links are first used.
        distance_ns: Returns a constant delay to add to the links from one process or client host to
            another. Set it before the links are first used.
        backs_off: Whether the wait between retransmissions doubles, as on Linux. Otherwise held
            segments arrive within 200 ms of healing.
        closed_end_can_win: Whether a closed end may deliver its held segments before those of its
            peer, which would reset it. Without this and `backs_off`, the peer is always first, as
            with the fault proxy.
    """

    def __init__(
        self, loop: SimulatedLoop, hosts: Hosts, delays: Delays, seed: str, trace: Trace
    ) -> None:
        self.loop = loop
        self._events = loop.events
        self.hosts = hosts
        self._delays = delays
        self._seed = seed
        self._trace = trace
        self._links: dict[tuple[str, str], Link] = {}
        self._open: dict[int, Endpoint] = {}
        self._connections = 0
        self._ports: dict[str, int] = {}
        self._cuts: frozenset[tuple[str, str]] = frozenset()
        self.port_names: dict[int, str] = {}
        self.own_delays: dict[tuple[str, str], Delays] = {}
        self.distance_ns: Callable[[str, str], int] = lambda sender, receiver: 0
        self.backs_off = False
        self.closed_end_can_win = True

    def link(self, source: str, sink: str) -> Link:
        found = self._links.get((source, sink))
        if found is None:
            rng = random.Random(f"{self._seed}/link/{source}>{sink}")
            delays = self.own_delays.get((source, sink), self._delays)
            if distance_ns := self.distance_ns(source.partition("/")[0], sink.partition("/")[0]):
                delays = delays.farther(distance_ns)
            found = self._links[source, sink] = Link(source, sink, delays, rng, self._trace.text)
            found.cut = self._is_cut(found)
        return found

    def link_for_port(self, source: str, sink: str, port: int) -> Link:
        """Return the link that carries one direction of the connections to a port."""
        name = self.port_names.get(port)
        return self.link(f"{source}/{name}", f"{sink}/{name}") if name else self.link(source, sink)

    def links_between(self, source: str, sink: str) -> list[Link]:
        """Return the links from one process to another, for all ports."""
        named = (self.link_for_port(source, sink, port) for port in self.port_names)
        return [self.link(source, sink), *dict.fromkeys(named)]

    def _is_cut(self, link: Link) -> bool:
        names = {(link.source, link.sink), (link.sender, link.receiver)}
        return not link.perfect and not names.isdisjoint(self._cuts)

    def links(self) -> list[Link]:
        return [self._links[pair] for pair in sorted(self._links)]

    # --- interface of the loop

    def resolve(self, host: str) -> str:
        """Return the IP address of a name; raises gaierror."""
        sink, _, _ = host.partition("@")
        return self.hosts.ip(sink)

    def listen(self, factory: Callable[[], Any], port: int) -> SimulatedServer:
        process = PROCESS.get()
        if process is None:
            raise OSError(errno.EADDRNOTAVAIL, "only simulated processes can listen")
        machine = process.machine
        if port in process.listeners:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        process.listeners[port] = Listener(process, factory, copy_context())
        self._note(f"listen {process.name} {port}")
        return SimulatedServer(process, port, (machine.ip, port))

    async def connect(self, factory: Callable[[], Any], host: str, port: int) -> tuple[Any, Any]:
        """Connect to the process whose name or IP address is `host`.

        The harness's clients are not on a machine, so they pass `name@source`. Its admin
        connections may also use an address that is reserved for a process.
        """
        sink, _, source = host.partition("@")
        process = PROCESS.get()
        if process is not None:
            source, sink = process.name, self.hosts.process_at(host, port)
        elif self.hosts.is_reserved(host, port):
            source, sink = OPERATOR, self.hosts.process_at(host, port)
        elif not source:
            raise _bad_address(host)
        self.hosts.ip(sink)
        self._connections += 1
        number = self._connections
        connected: asyncio.Future[Endpoint] = self.loop.create_future()
        self._note(f"connect {source}>{sink}:{port} #{number}")
        attempt = _ConnectAttempt(self, number, process, source, sink, port, factory, connected)
        attempt.send_syn(0)
        end = await connected
        return end.transport, end.protocol

    # --- segments

    def hold(self, end: Endpoint, segment: Segment) -> None:
        """Hold a segment back until its link heals."""
        end.held.append(segment)
        end.link.held_total += size_of(segment)
        end.link.held_now += size_of(segment)
        self._start_retransmit_timer(end)

    def split_and_queue(self, end: Endpoint, segment: Segment, later: int) -> None:
        """Transmit a segment that may be too large for its link, or wait for a throttled link."""
        link = end.link
        if isinstance(segment, bytes) and len(segment) > link.max_segment_bytes:
            for start in range(0, len(segment), link.max_segment_bytes):
                self.split_and_queue(end, segment[start : start + link.max_segment_bytes], later)
        elif link.is_throttled or link.has_backlog:
            link.backlog.append((end, segment, later))
            if not link.has_backlog:
                link.has_backlog = True
                self._transmit_backlog(link)
        else:
            end.transmit(segment, later)

    def _transmit_backlog(self, link: Link) -> None:
        """Transmit the first waiting segment of a link, at the link's current bandwidth.

        If arrival times were fixed on writing, a backlog would keep a healed link slow for minutes.
        """
        end, segment, later = link.backlog[0]
        end.transmit(segment, later)
        done_at = self._events.now + size_of(segment) * NANOS // link.bytes_per_s
        self._events.at(done_at, link.source, self._advance_backlog, link)

    def _advance_backlog(self, link: Link) -> None:
        link.backlog.popleft()
        link.has_backlog = bool(link.backlog)
        if link.backlog:
            self._transmit_backlog(link)

    def reset_in_partition(self, end: Endpoint) -> None:
        """Discard the held segments of an end, and send a reset, which a blocked link loses."""
        self.truncate_held(end, 0)
        end.held[:] = [segment for segment in end.held if segment == SILENCED]
        if not _is_blocked(end):
            self.split_and_queue(end, "rst", 0)

    def receive_at_closed_end(self, end: Endpoint, segment: Segment) -> None:
        """Reply with a reset, even if the process is paused, unless its machine has no power."""
        if end.process is not None and not end.process.machine.powered:
            self._start_retransmit_timer(end.peer)
        elif segment == "fin" and "fin" in end.held:
            return  # the socket still exists, and only data resets it
        elif segment != "rst" and not end.peer.gone:
            if _is_blocked(end):  # the reset is lost, so the peer will retransmit its segment
                self._start_retransmit_timer(end.peer)
            end.send_from_kernel("rst", 0)

    def report_corrupt_stream(self, end: Endpoint, position: int) -> None:
        """End the run with `CorruptStream`, outside all tasks, so that no code can handle it."""
        self._events.at(0, end.link.source, _raise_corrupt_stream, end, position)

    # --- timeouts

    def _start_retransmit_timer(self, end: Endpoint) -> None:
        """Start the retransmission timer of a connection end, unless it is already running."""
        if end.silent_since is None:
            end.silent_since = now = self._events.now
            limit = now + RETRANSMIT_LIMIT_NS
            self._events.at(limit, end.link.source, self._on_retransmit_timeout, end, now)

    def _on_retransmit_timeout(self, end: Endpoint, since: int) -> None:
        """Time out a connection end, unless its peer has been reached since the timer started."""
        if end.silent_since == since and not end.gone:
            self._fail_connection(end, timed_out())

    def keep_alive(self, end: Endpoint) -> None:
        """Start keep-alive probes; called once per connection, when the option is set."""
        if not end.failed_probes:
            self._events.at(
                self._events.now + NANOS, end.link.source, self._schedule_keepalive_probe, end
            )

    def _schedule_keepalive_probe(self, end: Endpoint) -> None:
        idle, interval, _ = end.transport.get_extra_info("socket").keepalive()
        wait = interval if end.failed_probes else idle
        if wait and not end.gone:
            self._events.at(
                self._events.now + wait * NANOS, end.link.source, self._send_keepalive_probe, end
            )

    def _send_keepalive_probe(self, end: Endpoint) -> None:
        if end.gone:
            return
        link, back = end.link, end.peer.link
        if link.cut or back.cut or not self.hosts.machine_powered(link.receiver):
            end.failed_probes += 1
            if end.failed_probes >= end.transport.get_extra_info("socket").keepalive()[2]:
                self._fail_connection(end, timed_out())
                return
        elif end.peer.gone:
            self._fail_connection(end, end.reset_error())
            return
        else:
            end.failed_probes = 0
        self._schedule_keepalive_probe(end)

    def _fail_connection(self, end: Endpoint, error: OSError) -> None:
        if end.gone:
            return
        self._note(f"fail #{end.number // 2} at {end.link.source}: {error.strerror}")
        self._events.deliver(end.process, Callback(end.fail, (error,), end.context))

    # --- faults

    @property
    def cuts(self) -> frozenset[tuple[str, str]]:
        """The (source, sink) links that are partitioned."""
        return self._cuts

    def extend_cut(self, flows: Iterable[tuple[str, str]]) -> None:
        """Partition further (source, sink) links, until the next call of `cut`."""
        self.cut([*self._cuts, *flows])

    def cut(self, flows: Iterable[tuple[str, str]]) -> None:
        """Partition exactly these directed links. Heal all others, and send what they held back."""
        self._cuts = frozenset(flows)
        self._note("cut " + " ".join(f"{a}>{b}" for a, b in sorted(self._cuts)))
        healed = []
        for link in self.links():
            was, link.cut = link.cut, self._is_cut(link)
            if was and not link.cut:
                healed.append(link)
        ends = [e for e in self._live_ends() if e.link in healed or e.peer.link in healed]
        for end in ends:
            if end.peer.link in healed:
                end.reopen_window()
        self._resume([end for end in ends if not _is_blocked(end)])
        for end in ends:
            if end.peer.link in healed and end.acks_held:
                end.acknowledge(self._events.now + RETRANSMIT_NS, end.acks_held)
                end.acks_held = 0

    def _resume(self, ends: Sequence[Endpoint]) -> None:
        """Let connection ends retransmit, because a fault no longer blocks them."""
        for end in ends:
            if end.peer.gone and not end.peer.held and not end.held:
                if end.unacknowledged() or end.silent_since is not None:
                    self._retransmit_to_closed_end(end)
            elif end.gone and end.held and self._loses_race(end):
                self.reset_in_partition(end)
        for end in ends:
            self._release_held_segments(end)

    def _loses_race(self, closed: Endpoint) -> bool:
        """Return whether the peer's held data reaches a closed end before that end retransmits."""
        peer = closed.peer
        if self.backs_off or peer.link.cut or not any(map(size_of, peer.held)):
            return False
        return not self.closed_end_can_win or closed.link.rng.getrandbits(1) == 0

    def _release_held_segments(self, end: Endpoint) -> None:
        """Send the segments that a partition held back, at the next retransmission."""
        if not end.held:
            return
        if not self.backs_off or end.silent_since is None:
            self._send_held(end, end.link.rng.randrange(RETRANSMIT_NS))
            return
        # The segments stay held until then, because another partition or a power failure may
        # still stop them.
        due = _next_retransmission(end.silent_since, self._events.now)
        self._events.at(due, end.link.source, self._retransmit, end, end.silent_since)

    def _retransmit(self, end: Endpoint, since: int) -> None:
        if end.silent_since == since and not _is_blocked(end):
            self._send_held(end, 0)

    def _send_held(self, end: Endpoint, later: int) -> None:
        held = _take_held(end)
        end.silent_since = None
        for segment in held:
            end.send_from_kernel(segment, later)

    def silence(self, source: str, sink: str, *, silent: bool) -> None:
        """Block or unblock the existing connections from `source` to `sink`.

        New connections are not affected.
        """
        self._note(f"silence {source}>{sink} {silent}")
        for end in self._live_ends():
            # The client's end of a connection has an even number.
            if end.number % 2 == 0 and (end.link.sender, end.link.receiver) == (source, sink):
                for side in (end, end.peer):
                    if silent:
                        side.held.append(SILENCED)
                    else:
                        side.held[:] = [each for each in side.held if each != SILENCED]
                if not silent:
                    self._resume([side for side in (end, end.peer) if not side.link.cut])

    def drop_held(self, source: str) -> None:
        """Drop the data of a dead process that a partition holds back."""
        for end in self._live_ends():
            if end.link.sender == source:
                self.truncate_held(end, 0)

    @staticmethod
    def truncate_held(end: Endpoint, limit: int) -> None:
        """Drop the data that a partition holds back at `end`, except for its first bytes."""
        segments: list[Segment] = []
        dropped = 0
        for segment in end.held:
            if isinstance(segment, bytes) and len(segment) > limit:
                dropped += len(segment) - limit
                segments += [segment[:limit]] if limit else []
            else:
                segments.append(segment)
            limit = max(0, limit - size_of(segment))
        end.held[:] = segments
        end.link.held_now -= dropped
        end.link.dropped += dropped
        end.note_discarded(dropped)

    @staticmethod
    def forget_held(end: Endpoint) -> None:
        """Drop the segments that a partition holds back at `end`."""
        end.note_discarded(sum(map(size_of, _take_held(end))))

    def reset(self, source: str, sink: str) -> int:
        """Reset the connections that `source` opened to `sink`; return their number."""
        count = 0
        for end in self._live_ends():
            if end.number % 2 == 0 and (end.link.sender, end.link.receiver) == (source, sink):
                count += 1
                for side in (end, end.peer):
                    self._fail_connection(side, side.reset_error())
        self._note(f"reset {source}>{sink} {count}")
        return count

    def kill(self, process: Process, *, silent: bool) -> None:
        """Close the connections and listeners of a dead process.

        Args:
            silent: Whether the machine is down too, so that its kernel sends nothing.
        """
        for end in self._live_ends():
            if end.process is process and end.held:  # the rest was still in the process
                self.truncate_held(end, SEND_BUFFER_BYTES)
        for number in sorted(process.connections):
            end = process.connections[number]
            process.holds.append(end)
            end.gone = True
            if not silent:
                end.send_close()
        process.connections.clear()
        process.listeners.clear()

    def power_off(self, names: Collection[str]) -> None:
        """Drop everything that the kernel of these processes had yet to send.

        That includes the data of connections that were closed, and of processes that died earlier.
        """
        for end in self._live_ends():
            if end.link.sender in names:
                self.forget_held(end)
        for link in self.links():
            # The first segment of a backlog is already on the wire.
            while link.sender in names and len(link.backlog) > 1:
                end, segment, _ = link.backlog.pop()
                end.note_discarded(size_of(segment))

    def boot(self, names: Iterable[str]) -> None:
        """After machines boot, reset the old connections whose peers are still retransmitting."""
        booted = frozenset(names)
        for end in self._live_ends():
            if end.link.receiver in booted and end.peer.gone and end.silent_since is not None:
                self._retransmit_to_closed_end(end)

    def _retransmit_to_closed_end(self, end: Endpoint) -> None:
        """Schedule the next retransmission of data that the peer's kernel will reject."""
        self._start_retransmit_timer(end)
        if self.backs_off and end.silent_since is not None:
            at = _next_retransmission(end.silent_since, self._events.now)
        else:
            at = self._events.now + end.link.rng.randrange(RETRANSMIT_NS)
        self._events.at(at, end.link.source, self._reset_stale, end)

    def _reset_stale(self, end: Endpoint) -> None:
        """Reset a connection whose peer's socket is gone, if that peer's kernel can reply."""
        is_blocked = _is_blocked(end) or _is_blocked(end.peer)
        if not is_blocked and self.hosts.machine_powered(end.link.receiver):
            self._fail_connection(end, end.reset_error())

    def established(self, ends: tuple[Endpoint, Endpoint]) -> None:
        """Register both ends of a new connection."""
        for end in ends:
            self._open[end.number] = end

    def local_port(self, name: str) -> int:
        self._ports[name] = self._ports.get(name, 40000) + 1
        return self._ports[name]

    def tear_down(self) -> None:
        """Mark all connections as closed, after the run."""
        for end in self._open.values():
            end.gone = True

    def _live_ends(self) -> list[Endpoint]:
        """Return the live connection ends in order of creation, and forget the others.

        An end is live if it is open, has an open peer or has segments that a partition holds back.
        """
        self._open = {
            n: end
            for n, end in self._open.items()
            if not (end.gone and end.peer.gone and not end.held)
        }
        return list(self._open.values())

    def _note(self, what: str) -> None:
        self._trace.text.add(self._events.now, what)


class _ConnectAttempt:
    """A connection attempt: SYN, its retransmissions, SYN-ACK."""

    def __init__(
        self,
        network: SimulatedNetwork,
        number: int,
        process: Process | None,
        source: str,
        sink: str,
        port: int,
        factory: Callable[[], Any],
        connected: asyncio.Future[Endpoint],
    ) -> None:
        self._network = network
        self._number = number
        self._process = process
        self._port = port
        self._factory = factory
        self._connected_future = connected
        self._context = copy_context()
        self._outbound = network.link_for_port(source, sink, port)
        self._inbound = network.link_for_port(sink, source, port)
        # Whether the simulated kernels have established or failed the connection. A paused process
        # may not have noticed it yet.
        self._settled = False

    def send_syn(self, tries: int) -> None:
        """Send a SYN and schedule the next, unless the attempt has finished or was cancelled."""
        loop, hosts = self._network.loop, self._network.hosts
        if self._settled or self._connected_future.done():
            return
        if tries == SYN_TRIES:
            self._fail_connect(timed_out())
            return
        loop.events.at(
            loop.now_ns + (NANOS << tries), self._outbound.source, self.send_syn, tries + 1
        )
        if not self._outbound.cut and hosts.machine_powered(self._outbound.receiver):
            at = loop.now_ns + self._outbound.latency()
            loop.events.at(at, self._outbound.sink, self._receive_syn)

    def _receive_syn(self) -> None:
        """Receive the SYN in the server's kernel, and reply to it."""
        network, loop = self._network, self._network.loop
        sink = self._outbound.receiver
        if self._settled or self._inbound.cut or not network.hosts.machine_powered(sink):
            return
        at = loop.now_ns + self._inbound.latency()
        listener = network.hosts.listener(sink, self._port)
        if listener is None:
            refused = ConnectionRefusedError(
                errno.ECONNREFUSED, f"Connect call failed {(sink, self._port)!r}"
            )
            loop.events.at(at, self._outbound.source, self._fail_connect, refused)
            return
        loop.events.at(at, self._outbound.source, self._establish, listener)

    def _fail_connect(self, error: OSError) -> None:
        loop = self._network.loop
        if self._settled:
            return
        self._settled = True
        handle = Callback(_set_exception, (self._connected_future, error), self._context)
        loop.events.deliver(self._process, handle)

    def _establish(self, listener: Listener) -> None:
        """Receive the SYN-ACK: create both ends, if both processes are still alive."""
        network, loop = self._network, self._network.loop
        server = listener.process
        if self._settled or self._connected_future.done() or server.state == "dead":
            return
        if self._process is not None and self._process.state == "dead":
            return
        self._settled = True
        source, sink = self._outbound.sender, self._outbound.receiver
        client_address = (network.hosts.ip(source), network.local_port(source))
        server_address = (server.machine.ip, self._port)
        client_end = Endpoint(
            network,
            2 * self._number,
            self._process,
            self._outbound,
            (client_address, server_address),
            self._context,
        )
        server_end = Endpoint(
            network,
            2 * self._number + 1,
            server,
            self._inbound,
            (server_address, client_address),
            listener.context.copy(),
        )
        client_end.peer, server_end.peer = server_end, client_end
        network.established((client_end, server_end))
        network._note(f"established {source}>{sink}:{self._port} #{self._number}")
        server.connections[server_end.number] = server_end
        if self._process is not None:
            self._process.connections[client_end.number] = client_end
        loop.events.deliver(
            server, Callback(_attach_protocol, (server_end, listener.factory), server_end.context)
        )
        loop.events.deliver(
            self._process,
            Callback(
                _complete_connect,
                (client_end, self._factory, self._connected_future),
                self._context,
            ),
        )


def _is_blocked(end: Endpoint) -> bool:
    """Return whether a fault blocks the segments that an end sends."""
    return end.link.cut or SILENCED in end.held


def _take_held(end: Endpoint) -> list[Segment]:
    """Remove and return the segments that a partition holds back at `end`."""
    held = end.held.copy()
    end.held.clear()
    end.link.held_now -= sum(map(size_of, held))
    return held


def _raise_corrupt_stream(end: Endpoint, position: int) -> NoReturn:
    raise CorruptStream(
        f"the simulator corrupted connection #{end.number // 2} from {end.link.sink} to "
        f"{end.link.source} after {position} bytes. This is a bug in the harness, not a finding "
        "about the server"
    )


def _next_retransmission(first_sent: int, now: int) -> int:
    """Return the first retransmission after `now`. They follow after 0.2, 0.6, 1.4, 3.0, … s."""
    due, wait = first_sent + RETRANSMIT_NS, RETRANSMIT_NS
    while due <= now:
        wait = min(2 * wait, MAX_RETRANSMIT_WAIT_NS)
        due += wait
    return due


def _attach_protocol(end: Endpoint, factory: Callable[[], Any]) -> None:
    try:
        end.protocol = factory()
        end.protocol.connection_made(end.transport)
    except Exception:
        end.abort()
        raise


def _complete_connect(
    end: Endpoint, factory: Callable[[], Any], connected: asyncio.Future[Endpoint]
) -> None:
    if connected.done():
        end.abort()
        return
    try:
        _attach_protocol(end, factory)
    except Exception as e:
        connected.set_exception(e)
    else:
        connected.set_result(end)


def _set_exception(connected: asyncio.Future[Endpoint], error: OSError) -> None:
    if not connected.done():
        connected.set_exception(error)


def _bad_address(host: str) -> socket.gaierror:
    return socket.gaierror(socket.EAI_NONAME, f"{host!r} is not of the form process@client_host")
