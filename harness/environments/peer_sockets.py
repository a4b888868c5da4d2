"""Detects local servers that use UDP or Unix sockets, which the fault proxy cannot block.

Linux counts no traffic for these sockets, and an unconnected socket does not reveal its peers. So
the harness borrows a copy of each descriptor, and uses this evidence:

- A UDP socket reports when it last received a datagram. A socket that received nothing is harmless.
- A connected socket names its peer. It is harmless unless that peer is another server.
- A Unix socket reports no activity, so it counts as used.

Where borrowing is forbidden, as in Docker by default, the kernel's tables describe the sockets, and
a UDP socket counts as used if any socket of the machine received a datagram.
"""

import contextlib
import fcntl
import os
import re
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, Literal, NamedTuple

from harness.environments.tcp_sockets import borrowed_socket, diag_messages

_SIOCGSTAMPNS: Final = 0x8907
_TIMESTAMP_OPTIONS: Final = (29, 35)  # SO_TIMESTAMP and SO_TIMESTAMPNS, which disable that ioctl
_CREDENTIALS: Final = struct.Struct("=i8x")  # the pid in struct ucred
# From <linux/unix_diag.h>: a request for the name and the peer of all sockets, and the reply.
_UNIX_REQUEST: Final = struct.pack("=B3xI4xI8x", socket.AF_UNIX, 0xFFFFFFFF, 1 | 4)
_UNIX_REPLY: Final = struct.Struct("=17xB2xI8x")  # type and inode
_ATTRIBUTE: Final = struct.Struct("=HH")  # length and type
_UNIX_NAME, _UNIX_PEER = 0, 2

Transport = Literal["udp", "unix"]


class Owner(NamedTuple):
    """The holder of a socket."""

    server: str
    pid: int
    descriptor: int


class UsedSocket(NamedTuple):
    """A socket of `server` that may have carried traffic from or to another server.

    Attributes:
        address: The port or the path.
        peer: The other server; None if it may be any server.
    """

    transport: Transport
    server: str
    address: str
    peer: str | None


class _UdpSocket(NamedTuple):
    """`remote_port` is 0 unless it is connected. `received` changes with every datagram."""

    server: str
    port: int
    remote_port: int
    received: bytes


class PeerSocketWatch:
    """Collects the sockets that the servers may have used between the calls of `inspect`.

    Args:
        server_of: Returns the server to which a pid belongs, if any.
        with_udp: False if partitions block UDP, as a firewall does.

    Attributes:
        has_unix_listeners: Whether a server was seen to accept connections on a Unix socket.
    """

    def __init__(self, server_of: Callable[[int], str | None], *, with_udp: bool) -> None:
        self.has_unix_listeners = False
        self._server_of = server_of
        self._with_udp = with_udp
        self._irrelevant: set[int] = set()  # the inodes of other kinds of socket
        self._udp: dict[int, _UdpSocket] = {}  # the latest state, by inode
        self._udp_at_start: dict[int, _UdpSocket] = {}
        self._unix: set[UsedSocket] = set()

    def begin(self, owners: Mapping[int, Owner]) -> None:
        """Note the sockets that exist at the start, whose earlier datagrams do not count."""
        self.inspect(owners, owners)
        self._udp_at_start = dict(self._udp)

    def inspect(self, sockets: Mapping[int, Owner], known: Mapping[int, Owner]) -> None:
        """Record the current state of some of the `known` sockets. Both are by inode."""
        forbidden = {}
        for inode, owner in sockets.items():
            if inode in self._irrelevant:
                continue
            try:
                with borrowed_socket(owner.pid, owner.descriptor) as sock:
                    if sock is not None and os.fstat(sock.fileno()).st_ino == inode:
                        self._inspect_borrowed(inode, owner.server, sock)
            except OSError:
                forbidden[inode] = owner
        if forbidden:
            with contextlib.suppress(OSError):  # the kernel lacks a table
                self._inspect_udp_table(forbidden)
            with contextlib.suppress(OSError):
                self._inspect_unix_table(forbidden, known)

    def used(self) -> set[UsedSocket]:
        found = set(self._unix)
        server_by_port = {each.port: each.server for each in self._udp.values()}
        for inode, each in self._udp.items():
            before = self._udp_at_start.get(inode)
            if each.received == (before.received if before else b""):
                continue
            if not each.remote_port:
                found.add(UsedSocket("udp", each.server, str(each.port), None))
            elif (peer := server_by_port.get(each.remote_port, each.server)) != each.server:
                found.add(UsedSocket("udp", peer, str(each.remote_port), each.server))
        return found

    def _inspect_borrowed(self, inode: int, server: str, sock: socket.socket) -> None:
        try:
            remote = sock.getpeername()
        except OSError:
            remote = None
        if sock.family == socket.AF_UNIX:
            self._inspect_unix(server, sock, remote)
        elif self._with_udp and _is_udp(sock):
            ports = sock.getsockname()[1], remote[1] if remote else 0
            self._udp[inode] = _UdpSocket(server, *ports, _last_datagram(sock))
        else:
            self._irrelevant.add(inode)

    def _inspect_unix(self, server: str, sock: socket.socket, remote: str | bytes | None) -> None:
        name = sock.getsockname()
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) == socket.SOCK_DGRAM:
            if remote is None and _is_chosen_name(name):
                self._unix.add(UsedSocket("unix", server, _printable(name), None))
        elif remote is None:
            self.has_unix_listeners |= bool(name)
        else:
            credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            peer = self._server_of(_CREDENTIALS.unpack(credentials)[0])
            if peer is not None and peer != server:
                listener, caller = (peer, server) if remote else (server, peer)
                self._unix.add(UsedSocket("unix", listener, _printable(remote or name), caller))

    def _inspect_udp_table(self, sockets: Mapping[int, Owner]) -> None:
        for inode, port, remote_port in _udp_table() if self._with_udp else ():
            if inode in sockets:
                server = sockets[inode].server
                self._udp[inode] = _UdpSocket(server, port, remote_port, _machine_datagrams())

    def _inspect_unix_table(self, sockets: Mapping[int, Owner], known: Mapping[int, Owner]) -> None:
        for inode, kind, name, peer_inode in _unix_table():
            owner, peer = known.get(inode), known.get(peer_inode)
            # The accepting end of a connection has the name of the listening socket.
            if owner is None or not name or sockets.keys().isdisjoint((inode, peer_inode)):
                continue
            if kind == socket.SOCK_DGRAM and not peer_inode and _is_chosen_name(name):
                self._unix.add(UsedSocket("unix", owner.server, _printable(name), None))
            elif peer is not None and peer.server != owner.server:
                self._unix.add(UsedSocket("unix", owner.server, _printable(name), peer.server))


def _is_udp(sock: socket.socket) -> bool:
    return sock.family in (socket.AF_INET, socket.AF_INET6) and sock.proto == socket.IPPROTO_UDP


def _last_datagram(sock: socket.socket) -> bytes:
    """Return a value that changes when the socket's owner reads a datagram; empty before the first.

    The first call makes the kernel keep the time, which the owner does not notice.
    """
    if any(sock.getsockopt(socket.SOL_SOCKET, option) for option in _TIMESTAMP_OPTIONS):
        return _machine_datagrams()
    try:
        return fcntl.ioctl(sock, _SIOCGSTAMPNS, bytes(16))
    except FileNotFoundError:
        return b""


def _machine_datagrams() -> bytes:
    """Return the numbers of datagrams that this network namespace received over IPv4 and IPv6."""
    counts = re.findall(rb"^Udp: (\d+)", Path("/proc/net/snmp").read_bytes(), re.MULTILINE)
    with contextlib.suppress(FileNotFoundError):
        counts += re.findall(rb"Udp6InDatagrams\s+(\d+)", Path("/proc/net/snmp6").read_bytes())
    return b" ".join(counts)


def _udp_table() -> Iterator[tuple[int, int, int]]:
    """Yield the inode, the local port and the remote port of each UDP socket."""
    for table in "udp", "udp6":
        for fields in map(str.split, Path("/proc/net", table).read_text().splitlines()[1:]):
            yield int(fields[9]), int(fields[1][-4:], 16), int(fields[2][-4:], 16)


def _unix_table() -> Iterator[tuple[int, int, bytes, int]]:
    """Yield the inode, the type, the name and the peer's inode (or 0) of each Unix socket."""
    for message in diag_messages(_UNIX_REQUEST):
        kind, inode = _UNIX_REPLY.unpack_from(message)
        attributes, at = {}, _UNIX_REPLY.size
        while at < len(message):
            length, number = _ATTRIBUTE.unpack_from(message, at)
            attributes[number] = message[at + _ATTRIBUTE.size : at + length]
            at += max(_ATTRIBUTE.size, (length + 3) & ~3)
        (peer,) = struct.unpack("=I", attributes.get(_UNIX_PEER, bytes(4)))
        yield inode, kind, attributes.get(_UNIX_NAME, b"").rstrip(b"\0"), peer


def _is_chosen_name(name: str | bytes) -> bool:
    """Return whether a peer could know a datagram socket's name in advance.

    A socket that only sends, such as etcd's for the system log, may have a name from the kernel.
    """
    return bool(name) and not re.fullmatch(rb"\0[0-9a-f]{5}", os.fsencode(name))


def _printable(name: str | bytes) -> str:
    """Return a socket's name as `ss` prints it, with @ for the abstract namespace."""
    return os.fsencode(name).replace(b"\0", b"@").decode(errors="replace")
