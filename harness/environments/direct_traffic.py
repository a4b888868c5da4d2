"""Detects local servers that connect to each other directly, around the fault proxy.

A connection counts only if one server's process holds it, and another server listens at its
destination. The connections of the harness, its commands and the proxy therefore never count.

Linux reports the owner of a socket only while the socket is open, so the servers' descriptors are
sampled. A lasting connection is always found. Connections that last for a single request are found
if there are enough of them for one to coincide with a sample.

The same samples reveal the servers' UDP and Unix sockets; see `harness.environments.peer_sockets`.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from harness.environments.open_files import socket_inodes
from harness.environments.peer_sockets import Owner, PeerSocketWatch
from harness.environments.process_tree import ProcessTree, status
from harness.environments.tcp_sockets import Endpoint, TcpSocket, connection_of, tcp_sockets

# The share of one core that sampling may use: at first, and after `INITIAL_S`.
INITIAL_CPU_SHARE: Final = 0.1
CPU_SHARE: Final = 0.02
INITIAL_S: Final = 3.0
COUNTERS_INTERVAL_S: Final = 0.25  # between readings of the byte counters of known sockets


class DirectFlow(NamedTuple):
    """One direction of a direct connection to `port` of `server`, which is one of its two ends."""

    source: str
    sink: str
    server: str
    port: int


class DirectTrafficWatch:
    """Collects the direct traffic from its creation until `stop`.

    Args:
        trees: Returns the current process trees of the servers, by name.
        has_firewall: Partitions block all IP packets, so only Unix sockets can bypass them.

    Attributes:
        peer_sockets: The UDP and Unix sockets that were seen.
    """

    def __init__(
        self, trees: Callable[[], Mapping[str, ProcessTree]], *, has_firewall: bool = False
    ) -> None:
        self.peer_sockets = PeerSocketWatch(self._server_of_peer, with_udp=not has_firewall)
        self._has_firewall = has_firewall
        self._current_trees = trees
        self._trees: Mapping[str, ProcessTree] = {}
        self._server_by_pid: dict[str, str | None] = {}  # for every entry of /proc
        self._owners: dict[int, Owner] = {}  # by inode
        self._listeners: dict[Endpoint, str] = {}
        self._at_start: dict[int, TcpSocket] = {}
        self._flows: set[DirectFlow] = set()
        self._started = self._counters_read = time.monotonic()
        self._timer: asyncio.Handle | None = None
        with contextlib.suppress(OSError):  # the system lacks /proc or sock_diag
            self._at_start = {each.inode: each for each in self._all_sockets()}
            self.peer_sockets.begin(self._owners)
            self._timer = asyncio.get_running_loop().call_soon(self._sample)

    def stop(self) -> list[DirectFlow]:
        """Stop sampling, and return the flows that carried traffic. It may be called again."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            with contextlib.suppress(OSError):
                self._record_all_sockets()
        return sorted(self._flows)

    def _sample(self) -> None:
        now, cpu_before = time.monotonic(), time.thread_time()
        with contextlib.suppress(OSError):  # out of descriptors; the next sample may succeed
            if now - self._counters_read > COUNTERS_INTERVAL_S:
                self._counters_read = now
                self._record_all_sockets()
            else:
                self._record_new_sockets()
        share = INITIAL_CPU_SHARE if now - self._started < INITIAL_S else CPU_SHARE
        delay_s = max(0.001, (time.thread_time() - cpu_before) / share)
        if self._has_firewall and not self.peer_sockets.has_unix_listeners:
            delay_s = max(delay_s, COUNTERS_INTERVAL_S)  # no brief connection is possible
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._sample)

    def _all_sockets(self) -> list[TcpSocket]:
        self._owners = owners = {
            inode: Owner(server, pid, descriptor)
            for pid, server in self._processes()
            for inode, descriptor in socket_inodes(pid).items()
        }
        sockets = [] if self._has_firewall else list(tcp_sockets(owners))
        self._listeners = {s.local: owners[s.inode].server for s in sockets if s.listens}
        return sockets

    def _record_all_sockets(self) -> None:
        self._record_with_others(self._all_sockets(), self._owners)

    def _record_new_sockets(self) -> None:
        for pid, server in self._processes():
            inodes = socket_inodes(pid).items()
            new = {i: Owner(server, pid, fd) for i, fd in inodes if i not in self._owners}
            self._owners |= new
            try:
                found = [connection_of(pid, owner.descriptor) for owner in new.values()]
            except OSError:
                found = list(tcp_sockets(new))
            self._record_with_others([s for s in found if s is not None and s.inode in new], new)

    def _record_with_others(self, tcp: list[TcpSocket], owners: Mapping[int, Owner]) -> None:
        """Record the sockets in `owners`, of which `tcp` are the TCP sockets."""
        self._record(tcp)
        others = owners.keys() - {each.inode for each in tcp}
        self.peer_sockets.inspect({inode: owners[inode] for inode in others}, self._owners)

    def _record(self, sockets: list[TcpSocket]) -> None:
        for each in sockets:
            client, server = self._owners[each.inode].server, self._destination(each)
            if server is None or server == client:
                continue
            before = self._at_start.get(each.inode)  # a new connection's handshake went both ways
            if before is None or each.sent > before.sent:
                self._flows.add(DirectFlow(client, server, server, each.remote.port))
            if before is None or each.received > before.received:
                self._flows.add(DirectFlow(server, client, server, each.remote.port))

    def _destination(self, connection: TcpSocket) -> str | None:
        """Return the server that listens at the remote end of a connection, if any."""
        remote = connection.remote
        for (ip, port), server in self._listeners.items():
            if port == remote.port:
                is_local = remote.ip.is_loopback or remote.ip == connection.local.ip
                if ip == remote.ip or (ip.is_unspecified and is_local):
                    return server
        return None

    def _processes(self) -> list[tuple[int, str]]:
        """Return the pid and the server's name for each process of a server.

        Each process is inspected only once, because `ProcessTree.members` takes milliseconds.
        """
        if (trees := self._current_trees()) != self._trees:
            self._trees, self._server_by_pid = trees, {}
        known, self._server_by_pid = self._server_by_pid, {}
        for name in os.listdir("/proc"):
            self._server_by_pid[name] = known[name] if name in known else self._server_of(name)
        return [(int(pid), server) for pid, server in self._server_by_pid.items() if server]

    def _server_of_peer(self, pid: int) -> str | None:
        return self._server_by_pid.get(str(pid)) or self._server_of(str(pid))

    def _server_of(self, pid: str) -> str | None:
        if not pid.isdecimal() or (found := status(int(pid))) is None:
            return None
        for server, tree in self._trees.items():
            if found.session == tree.leader or tree.is_marked(int(pid)):
                return server
        return self._server_by_pid.get(str(found.parent))
