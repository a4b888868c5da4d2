"""The fault proxy's ports for applications under test, and the recording of their traffic."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from itertools import product
from pathlib import Path
from socket import socket
from typing import TYPE_CHECKING, Any, Final

from harness.environments.fault_proxy.links import AcceptHandler, Pair, resolve_address
from harness.environments.ports import LOOPBACK
from harness.native._core import Traffic
from harness.plugins.applications.proxy.links import ApplicationLink, ApplicationPort
from harness.plugins.applications.proxy.private_hosts import point_name
from harness.plugins.applications.proxy.refusals import RefusalRecorder
from harness.plugins.applications.proxy.tls import TlsTerminator

if TYPE_CHECKING:
    from harness.environments.plugins import Rewriter

# Limits of a recording. A database may stay up for weeks with applications connected to it.
MAX_RECORDED_COMMANDS: Final = 50_000_000
MAX_RECORDED_BYTES: Final = 8 << 30


class ApplicationPorts:
    """Implements the fault proxy's commands for applications under test.

    Applications connect through the links of one of the harness's client hosts, so faults on those
    links affect them too.

    Args:
        traffic: The C++ object that forwards and records the bytes.
        links: The proxy's links, by source and sink.
        port: Opens a port for connections to a process, and returns its number.
        on_moved: Opens or closes the endpoint after it has moved to another process.
    """

    def __init__(
        self,
        traffic: Traffic,
        links: Mapping[Pair, ApplicationLink],
        port: Callable[[str, AcceptHandler], Awaitable[int]],
        on_moved: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._traffic = traffic
        self._links = links
        self._open_port = port
        self._on_moved = on_moved
        self._rewriters: list[Rewriter] = []
        self._rewrites = True
        # By process: its port for applications, and the (hosts, port) that are rewritten to it.
        self._public: dict[str, tuple[int, list[tuple[list[str], int]]]] = {}
        self.secured: TlsTerminator | None = None  # set if applications must use TLS
        # the proxy port that always forwards to the current primary
        self._primary_port: ApplicationPort | None = None
        self._primary_refusals = RefusalRecorder(traffic, "", endpoint=True)
        self._primary: Pair | None = None  # the link to the current primary
        # If the endpoint is a host name: the port of each process that the name has led to.
        self._named_ports: dict[str, ApplicationPort] = {}
        self._recording_path: str | None = None  # the recording to delete if the harness is killed
        self._large_request_fd = -1

    async def do_public(self, source: str, sink: str, hosts: Sequence[str] | None) -> int:
        """Open a port on which applications reach the process `sink`, and return its number.

        The traffic is recorded, and is subject to the faults of the link from `source` to `sink`.
        `hosts` are the names under which other servers know `sink`. Replies that contain those
        names are rewritten to point to the new port. With None, replies are not parsed.
        """
        link = self._links[source, sink]
        port = await self._open_port(sink, partial(self._accept, (source, sink)))
        if hosts is None:
            return port
        known = {each: None for host in hosts for each in (host, *await resolve_host(host))}
        for rewriter in self._load_rewriters():
            rewriter.add(sink, known, link.to[1], (LOOPBACK, port))
        self._public[sink] = port, [(list(known), link.to[1])]
        return port

    async def do_alias(self, sink: str, hosts: Sequence[str], port: int) -> None:
        """Rewrite further addresses of `sink`, like those that `do_public` received."""
        public, addresses = self._public[sink]
        addresses.append((list(hosts), port))
        for rewriter in self._load_rewriters():
            rewriter.add(sink, hosts, port, (LOOPBACK, public))

    async def do_substitute(self, sink: str, announced: int, public: int) -> None:
        """Make replies name the proxy's port `public` instead of the proxy's port `announced`."""
        for rewriter in self._load_rewriters():
            rewriter.add(sink, [LOOPBACK], announced, (LOOPBACK, public))

    def divert(self, pair: Pair) -> AcceptHandler:
        """Return the handler for connections that a firewall diverts from a server's real address.

        Replies keep the real addresses from now on, because such clients can reach no others.
        """
        self._rewrites = False
        self._rewriters.clear()
        return partial(self._accept, pair)

    def _load_rewriters(self) -> list[Rewriter]:
        if self._rewrites and not self._rewriters:
            from harness.environments.plugins import rewriters  # slow, and most runs never need it

            self._rewriters = rewriters()
            # Avoid a bound method: the garbage collector cannot free a reference cycle through the
            # C++ object `_traffic`.
            self._traffic.rename(partial(_rewrite_reply, self._rewriters))
        return self._rewriters

    async def do_rename(self, sink: str, moved: Sequence[tuple[int, int]]) -> None:
        """Make replies name the port that has replaced the applications' port for `sink`.

        `moved` lists the old and the new number of each replaced port.
        """
        old, addresses = self._public.get(sink, (0, []))
        if (new := dict(moved).get(old)) is None:
            return
        # Servers may have been configured to announce the old port.
        self._public[sink] = new, [*addresses, ([LOOPBACK], old)]
        for rewriter, (hosts, port) in product(self._rewriters, self._public[sink][1]):
            rewriter.add(sink, hosts, port, (LOOPBACK, new))

    async def do_follow(
        self, source: str, sink: str, reset: bool = True, hosts: str | None = None
    ) -> int:
        """Point the applications' port for the current primary at `sink`; return its number.

        With `reset`, connections to the former primary are reset, as by a load balancer. Otherwise
        they stay open, as when a DNS record changes. With `hosts`, the path of a private hosts
        file, the endpoint is a name that changes its address.
        """
        former, self._primary = self._primary, (source, sink)
        if hosts is not None:
            self._primary_port = await self._named_port(source, sink)
            point_name(Path(hosts), self._primary_port.host)
        elif self._primary_port is None:
            self._primary_port = ApplicationPort(self._accept_for_primary, self._primary_refusals)
            await self._primary_port.open()
        self._primary_refusals.lead_to(sink)
        if self._on_moved is not None:
            await self._on_moved()
        if reset and former is not None and former != self._primary:
            self._traffic.reset_all(self._links[former].there.number)
        return self._primary_port.number

    async def _named_port(self, source: str, sink: str) -> ApplicationPort:
        """Return the endpoint's port on a loopback address that always leads to `sink`."""
        if sink not in self._named_ports:
            host = str(IPv4Address(LOOPBACK) + len(self._named_ports))
            number = 0 if self._primary_port is None else self._primary_port.number
            refusals = RefusalRecorder(self._traffic, sink, endpoint=True)
            port = ApplicationPort(partial(self._accept, (source, sink)), refusals, (host, number))
            await port.open()
            self._named_ports[sink] = port
        return self._named_ports[sink]

    def endpoint_ports(self) -> Mapping[str, ApplicationPort]:
        """Return the ports of the endpoint, by the process that each leads to."""
        if self._named_ports or self._primary is None or self._primary_port is None:
            return self._named_ports
        return {self._primary[1]: self._primary_port}

    async def _accept_for_primary(self, sock: socket) -> None:
        assert self._primary is not None
        await self._accept(self._primary, sock)

    async def _accept(self, pair: Pair, sock: socket) -> None:
        await self._links[pair].accept_application(sock, pair[1], self.secured)

    async def do_secure(self, folder: str, servers: Mapping[str, Any] | None) -> None:
        """Require TLS from applications.

        `servers` holds the fields of `Credentials` for the servers; None if they do not use TLS.
        """
        from harness.inputs.credentials import Credentials

        context = None if servers is None else Credentials(**servers).context()
        self.secured = TlsTerminator(Path(folder), context)

    async def do_record(
        self,
        path: str,
        most_bytes: int = MAX_RECORDED_BYTES,
        most_commands: int = MAX_RECORDED_COMMANDS,
    ) -> None:
        """Record the applications' traffic up to a limit, in the format of `recording.frames`.

        The file contains application data, so only this user may read it, and it is deleted if the
        harness is killed.
        """
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        self._traffic.record(file, most_bytes, most_commands)
        self._recording_path = path

    async def do_leave_record(self) -> None:
        """Keep the recording at exit, because the harness is shutting down normally."""
        self._recording_path = None

    def delete_record(self) -> None:
        """Delete the recording, unless the harness has announced a normal shutdown."""
        if self._recording_path is not None:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(self._recording_path)

    async def do_heard(self) -> tuple[int, int, int]:
        """Return the numbers of recorded connections, commands, and commands that may write."""
        return self._traffic.heard()

    async def do_hold_large_requests(self, fifo: str | None = None) -> None:
        """Hold large requests from now on, and write a byte for each to the last FIFO passed."""
        if fifo is not None:
            self._large_request_fd = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK)
        self._traffic.hold_large_requests(self._large_request_fd)

    async def do_release_large_requests(self) -> int:
        """Forward the held and all later large requests, and return how many there have been."""
        return self._traffic.release_large_requests()

    async def do_origins(self) -> list[str]:
        """Return the source addresses of all connections that the proxy has opened to servers."""
        return sorted(set().union(*(link.origins for link in self._links.values())))

    async def do_end_recording(self) -> str | None:
        """Stop recording and flush the file. Return why it is incomplete, or None."""
        code = self._traffic.end_recording()
        if code == errno.EFBIG:
            return (
                f"the traffic exceeded the recording limit of {MAX_RECORDED_COMMANDS:,} commands "
                f"or {MAX_RECORDED_BYTES >> 30} GiB"
            )
        return os.strerror(code) if code else None


async def resolve_host(host: str) -> list[str]:
    """Return the IP addresses of a host; none if its name does not resolve."""
    try:
        resolved = await resolve_address((host, 0))
    except OSError:
        return []
    return [address[0] for *_, address in resolved]


def _rewrite_reply(rewriters: Sequence[Rewriter], process: str, reply: bytes) -> bytes:
    for rewriter in rewriters:
        reply = rewriter.renamed(process, reply)
    return reply
