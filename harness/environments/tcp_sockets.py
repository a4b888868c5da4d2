"""Queries this network namespace's TCP sockets with sock_diag(7), which needs no privileges."""

import contextlib
import ctypes
import errno
import os
import socket
import struct
from collections.abc import Container, Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

from harness.host import Address

# Constants from <linux/netlink.h>, <linux/sock_diag.h> and <linux/inet_diag.h>.
SOCK_DIAG, _BY_FAMILY, _SINGLE_REQUEST, _DUMP_REQUEST, _INFO = 4, 20, 1, 0x301, 2
_ANY_STATE, _ANY_COOKIE = 0xFFFFFFFF, b"\xff" * 8
_ESTABLISHED, _FIN_WAIT1, _FIN_WAIT2, _CLOSE_WAIT, _LISTEN = 1, 4, 5, 8, 10
_STATES: Final = sum(1 << s for s in (_ESTABLISHED, _FIN_WAIT1, _FIN_WAIT2, _CLOSE_WAIT, _LISTEN))
_REQUEST: Final = struct.Struct("=IHH8x")  # nlmsghdr
_QUERY: Final = struct.Struct("=BBBxI48s")  # inet_diag_req_v2
_SOCKET_ID: Final = struct.Struct("!HH16s16s4x8s")  # both ports, both addresses and a cookie
_HEADER: Final = struct.Struct("=IH")  # the length and the type of a message
_ENDS: Final = struct.Struct("!16xBB2xHH16s16s")  # family, state, both ports and both addresses
_INODE: Final = struct.Struct("=84xI")  # the last field before the attributes
_ATTRIBUTE: Final = struct.Struct("=HH")  # length and type
_BYTE_COUNTS: Final = struct.Struct("=124xQQ")  # tcpi_bytes_acked and tcpi_bytes_received
_PIDFD_OPEN, _PIDFD_GETFD = 434, 438  # system call numbers
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Endpoint(NamedTuple):
    ip: IPv4Address | IPv6Address
    port: int


class TcpSocket(NamedTuple):
    """A listening or connected socket. `sent` and `received` count bytes."""

    inode: int
    listens: bool
    local: Endpoint
    remote: Endpoint
    sent: int
    received: int


def tcp_sockets(inodes: Container[int]) -> Iterator[TcpSocket]:
    """Yield the TCP sockets that have one of these inodes. Raises OSError."""
    return sockets_in(_STATES, inodes)


def inode_of(local: Address, remote: Address) -> int | None:
    """Return the inode of an IPv4 socket; 0 if it is closed, and None if it is not reported."""
    ips = socket.inet_aton(local[0]), socket.inet_aton(remote[0])
    socket_id = _SOCKET_ID.pack(local[1], remote[1], *ips, _ANY_COOKIE)
    try:
        (reply,) = _query(socket.AF_INET, _ANY_STATE, socket_id)
    except OSError, ValueError:
        return None
    _, kind = _HEADER.unpack_from(reply)
    return int(_INODE.unpack_from(reply)[0]) if kind == _BY_FAMILY else None


def sockets_in(states: int, inodes: Container[int] | None = None) -> Iterator[TcpSocket]:
    """Yield the TCP sockets whose state is in the bit mask `states`. Raises OSError."""
    # Parse only after both dumps, so that a short connection has less time to close.
    for message in _split([*_query(socket.AF_INET, states), *_query(socket.AF_INET6, states)]):
        inode = _INODE.unpack_from(message)[0]
        if inodes is None or inode in inodes:
            yield _parse(inode, message)


def connection_of(pid: int, descriptor: int) -> TcpSocket | None:
    """Return a process's TCP connection, without byte counts; None if the descriptor is not one.

    This takes microseconds, whereas `tcp_sockets` scans a table for about 2 ms. Raises OSError
    before Linux 5.6, and where ptrace(2) is restricted.
    """
    with borrowed_socket(pid, descriptor) as sock:
        try:
            return None if sock is None else _describe(sock)
        except OSError:  # it is not connected
            return None


@contextlib.contextmanager
def borrowed_socket(pid: int, descriptor: int) -> Iterator[socket.socket | None]:
    """Yield a copy of a process's socket, or None if it is gone. Raises OSError if forbidden."""
    copy = process = _LIBC.syscall(_PIDFD_OPEN, pid, 0)
    if process >= 0:
        copy = _LIBC.syscall(_PIDFD_GETFD, process, descriptor, 0)
        os.close(process)
    if copy < 0:
        if (code := ctypes.get_errno()) not in (errno.EBADF, errno.ESRCH):
            raise OSError(code, os.strerror(code))
        yield None
        return
    try:
        # With SOCK_NONBLOCK, Python never changes the blocking mode, which the owner shares.
        sock = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=copy)
    except OSError:  # the descriptor was reused for a file
        os.close(copy)
        yield None
        return
    with sock:
        yield sock


def _describe(sock: socket.socket) -> TcpSocket | None:
    if sock.family not in (socket.AF_INET, socket.AF_INET6) or sock.proto != socket.IPPROTO_TCP:
        return None
    remote, local = (
        Endpoint(_ip_address(sock.family, socket.inet_pton(sock.family, ip)), port)
        for ip, port, *_ in (sock.getpeername(), sock.getsockname())
    )
    return TcpSocket(os.fstat(sock.fileno()).st_ino, False, local, remote, 0, 0)


def diag_messages(query: bytes) -> Iterator[bytes]:
    """Yield a message for each socket that a query of any family selects. Raises OSError."""
    return _split(_exchange(query, _DUMP_REQUEST))


def _split(batches: Iterable[bytes]) -> Iterator[bytes]:
    for batch in batches:
        at = 0
        while at < len(batch):
            length, kind = _HEADER.unpack_from(batch, at)
            if kind == _BY_FAMILY:
                yield batch[at : at + length]
            at += _aligned(length)


def _query(family: int, states: int, socket_id: bytes = b"") -> Iterator[bytes]:
    """Yield the kernel's batches of messages, each of which describes one socket."""
    query = _QUERY.pack(family, socket.IPPROTO_TCP, 1 << (_INFO - 1), states, socket_id)
    return _exchange(query, _SINGLE_REQUEST if socket_id else _DUMP_REQUEST)


def _exchange(query: bytes, flags: int) -> Iterator[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(_REQUEST.size + len(query), _BY_FAMILY, flags) + query)
        while True:
            try:
                yield kernel.recv(1 << 15, socket.MSG_DONTWAIT)
            except BlockingIOError:  # each call queues the next batch, so the dump is complete
                return


def _parse(inode: int, message: bytes) -> TcpSocket:
    family, state, local_port, remote_port, local_ip, remote_ip = _ENDS.unpack_from(message)
    sent, received = byte_counts(message) or (0, 0)
    local = Endpoint(_ip_address(family, local_ip), local_port)
    remote = Endpoint(_ip_address(family, remote_ip), remote_port)
    return TcpSocket(inode, state == _LISTEN, local, remote, sent, received)


def byte_counts(message: bytes) -> tuple[int, ...] | None:
    """Return the acknowledged and the received bytes, if the message has them."""
    at = _INODE.size
    while at + _BYTE_COUNTS.size <= len(message):
        length, kind = _ATTRIBUTE.unpack_from(message, at)
        if kind == _INFO and length >= _BYTE_COUNTS.size:
            return _BYTE_COUNTS.unpack_from(message, at)
        at += max(_ATTRIBUTE.size, _aligned(length))
    return None


def _ip_address(family: int, packed: bytes) -> IPv4Address | IPv6Address:
    if family == socket.AF_INET:
        return IPv4Address(packed[:4])
    address = IPv6Address(packed)
    return address.ipv4_mapped or address  # Java uses IPv6 sockets for IPv4 too


def _aligned(length: int) -> int:
    return (length + 3) & ~3
