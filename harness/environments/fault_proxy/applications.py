"""Other programs than the processes of a run, such as an application that is tested: the ports at
which they reach the servers, and the file of what they say to them."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from socket import socket
from typing import Any, Final

from harness.environments.fault_proxy.links import Accepted, Link, Pair, Port, numbers_of
from harness.environments.fault_proxy.tls import Secured
from harness.environments.plugins import Rewriter, rewriters
from harness.environments.ports import LOOPBACK
from harness.inputs.credentials import Credentials
from harness.native._core import Traffic

# A database may run for weeks beside programs that nobody is testing at the moment.
MOST_COMMANDS: Final = 50_000_000
MOST_BYTES: Final = 8 << 30


class Programs:
    """What the fault proxy does for other programs. They use the links of a run, and so meet with
    its faults."""

    def __init__(
        self,
        traffic: Traffic,
        links: Mapping[Pair, Link],
        port: Callable[[str, Accepted], Awaitable[int]],
    ) -> None:
        """`port`: opens a port for connections to a process, and returns its number."""
        self._traffic = traffic
        self._links = links
        self._port = port
        self._rewriters: list[Rewriter] = []
        self.secured: Secured | None = None  # if they reach the servers with TLS
        self._followed: Port | None = None  # at which they reach the primary
        self._primary: Pair | None = None  # the link that leads to it now
        self._record: str | None = None  # the file of what they say, while the harness needs it

    async def do_public(self, source: str, sink: str, hosts: Sequence[str]) -> int:
        """Return a new port on which other programs use the link of `source`, and are recorded.
        `hosts`: what other servers call the host of this one. Where they name it to these programs,
        they are made to name the port."""
        link = self._links[source, sink]
        port = await self._port(sink, partial(self._accept, (source, sink)))
        if not self._rewriters:
            self._rewriters = rewriters()
            # Not a bound method: the collector cannot free a cycle through the native object.
            self._traffic.rename(partial(_rewritten, self._rewriters))
        known = {each: None for host in hosts for each in (host, *await numbers_of(host))}
        for rewriter in self._rewriters:
            rewriter.add(sink, known, link.to[1], (LOOPBACK, port))
        return port

    async def do_follow(self, source: str, sink: str) -> int:
        """Have one port for other programs lead to a process, the primary from now on, and return
        it. Connections to the former one are reset, as managed databases with one address do."""
        former, self._primary = self._primary, (source, sink)
        if self._followed is None:
            self._followed = Port(self._accept_for_primary)
            await self._followed.open()
        elif former is not None and former != self._primary:
            self._traffic.reset_all(self._links[former].there.number)
        return self._followed.number

    async def _accept_for_primary(self, sock: socket) -> None:
        assert self._primary is not None
        await self._accept(self._primary, sock)

    async def _accept(self, pair: Pair, sock: socket) -> None:
        await self._links[pair].accept(sock, recorded_as=pair[1], secured=self.secured)

    async def do_secure(self, folder: str, servers: Mapping[str, Any] | None) -> None:
        """Let other programs in with TLS only, see `Secured`. `servers`: fields of `Credentials`
        for these; None if they are without."""
        context = None if servers is None else Credentials(**servers).context()
        self.secured = Secured(Path(folder), context)

    async def do_record(
        self, path: str, most_bytes: int = MOST_BYTES, most_commands: int = MOST_COMMANDS
    ) -> None:
        """Record what other programs say to the servers, see `recording.frames`, until it
        is too much. The file has their values, so only this user may read it, and it goes if the
        harness is killed."""
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        self._traffic.record(file, most_bytes, most_commands)
        self._record = path

    async def do_leave_record(self) -> None:
        """The harness ends by itself, and has done with the file what it wants."""
        self._record = None

    def delete_record(self) -> None:
        """Delete the file, unless the harness has said that it ends by itself."""
        if self._record is not None:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(self._record)

    async def do_heard(self) -> tuple[int, int, int]:
        """Return how many connections and commands there were, and how many of these may write."""
        return self._traffic.heard()

    async def do_origins(self) -> list[str]:
        """Return the local addresses of all connections that were opened for links."""
        return sorted(set().union(*(link.origins for link in self._links.values())))

    async def do_end_recording(self) -> str | None:
        """Complete the file, and record no more. Return why it does not have all that was said;
        None if it does."""
        code = self._traffic.end_recording()
        if code == errno.EFBIG:
            return (
                f"the traffic exceeded the recording limit of {MOST_COMMANDS:,} commands or "
                f"{MOST_BYTES >> 30} GiB"
            )
        return os.strerror(code) if code else None


def _rewritten(rewriters: Sequence[Rewriter], process: str, reply: bytes) -> bytes:
    for rewriter in rewriters:
        reply = rewriter.renamed(process, reply)
    return reply
