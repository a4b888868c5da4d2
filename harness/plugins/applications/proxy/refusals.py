"""Records the connection attempts that a closed port of the fault proxy refuses.

The kernel refuses them without involving the proxy. Accepting and resetting them would be easy to
record, but clients treat ECONNRESET differently from ECONNREFUSED. So the proxy observes the kernel
instead, on Linux, with a socket filter that selects only the closed port:

- With CAP_NET_RAW, a raw socket receives the RST packet that answers each attempt.
- Otherwise sock_diag(7) reports each destroyed socket that never connected to the port. This misses
  a blocking `connect`, after which the kernel forgets the destination.

Unless every attempt is observed, the recording marks when the port closes and reopens.
"""

import asyncio
import contextlib
import ctypes
import socket
import struct
import sys
from collections.abc import Callable, Sequence
from ipaddress import IPv4Address
from typing import Final

from harness.environments.ports import LOOPBACK
from harness.environments.tcp_sockets import SOCK_DIAG, byte_counts
from harness.native._core import Traffic
from harness.plugins.applications.proxy import REOPENED

SO_ATTACH_FILTER: Final = 26
# From <linux/sock_diag.h> and <linux/inet_diag.h>.
DESTROYED_TCP_SOCKETS: Final = 1  # a multicast group
DESTINATION_PORT_OFFSET, DESTINATION_OFFSET = 22, 40  # in a message
# Instructions of classic BPF, from <linux/filter.h>. X holds the size of the IP header.
LOAD_X, LOAD_WORD, LOAD_HALF, JUMP_IF_EQUAL, RETURN = 0xB1, 0x20, 0x28, 0x15, 0x06
LOAD_WORD_AFTER_X, LOAD_HALF_AFTER_X, LOAD_BYTE_AFTER_X = 0x40, 0x48, 0x50
RST_AND_ACK: Final = 0x14
IP_SOURCE_OFFSET: Final = 12
MAX_MESSAGE_BYTES: Final = 4096
MAX_MESSAGES_PER_READ: Final = 1024  # a client in a tight loop must not starve the event loop
Condition = tuple[int, int, int]  # a load instruction, its offset, and the required value


class RefusalRecorder:
    """Records the refused connection attempts on one port for applications.

    Args:
        node: The process that the port leads to.
        shared: Whether nodes use the port too. Their attempts cannot be told apart from those of
            applications, so none is recorded.
        remote: Whether the clients are in other network namespaces, which cannot be observed.
        endpoint: Whether the port is the endpoint. It marks no unobserved intervals: the node's
            own port does, and stays closed when the endpoint moves on.

    Attributes:
        has_applications: Whether applications know the port. They rarely know a shared port.
    """

    def __init__(
        self,
        traffic: Traffic,
        node: str,
        *,
        shared: bool = False,
        remote: bool = False,
        endpoint: bool = False,
    ) -> None:
        self.remote, self._is_endpoint = remote, endpoint
        self._traffic, self._node, self.shared = traffic, node, shared
        self._observer: socket.socket | None = None
        self._is_attempt: Callable[[bytes], bool] = bool
        self._is_blind = False
        self.has_applications = not shared

    def copy(self) -> RefusalRecorder:
        """Return a recorder for another port of the same node."""
        return RefusalRecorder(self._traffic, self._node, shared=self.shared, remote=self.remote)

    def lead_to(self, node: str) -> None:
        """Attribute further attempts to another node."""
        if self._observer is not None:
            self._record()
        self._node = node

    def start(self, port: int, host: str = LOOPBACK) -> None:
        """Begin to record, because the port has been closed."""
        if not self.has_applications:
            return
        observable = sys.platform == "linux" and not (self.shared or self.remote)
        if observable:
            self._observer, self._is_attempt = _observe_resets(port, host), bool
        if self._observer is None:
            if not self._is_endpoint:
                self._is_blind = True
                self._traffic.record_unobserved(self._node)
            if observable:
                self._observer, self._is_attempt = _observe_sockets(port, host), never_connected
        if self._observer is not None:
            asyncio.get_running_loop().add_reader(self._observer, self._record)

    def stop(self) -> None:
        if self._is_blind:
            self._is_blind = False
            self._traffic.record_unobserved(self._node + REOPENED)
        if self._observer is not None:
            self._record()
            asyncio.get_running_loop().remove_reader(self._observer)
            self._observer.close()
            self._observer = None

    def _record(self) -> None:
        assert self._observer is not None
        attempts = 0
        with contextlib.suppress(OSError):  # no further message, or the buffer has overflowed
            for _ in range(MAX_MESSAGES_PER_READ):
                attempts += self._is_attempt(self._observer.recv(MAX_MESSAGE_BYTES))
        if attempts:
            self._traffic.record_refused(self._node, attempts)


def _observe_resets(port: int, host: str = LOOPBACK) -> socket.socket | None:
    """Return a socket that receives the port's refusals, or None without the privilege."""
    # Only the RST that answers a SYN has the sequence number 0.
    refusal = [
        (LOAD_WORD, IP_SOURCE_OFFSET, int(IPv4Address(host))),
        (LOAD_HALF_AFTER_X, 0, port),
        (LOAD_WORD_AFTER_X, 4, 0),
        (LOAD_BYTE_AFTER_X, 13, RST_AND_ACK),
    ]
    return _filtered_socket(
        (socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP), refusal, (LOOPBACK, 0)
    )


def _observe_sockets(port: int, host: str = LOOPBACK) -> socket.socket | None:
    """Return a socket that reports the destroyed clients of the port, or None if unsupported."""
    return _filtered_socket(
        (socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG),
        [
            (LOAD_HALF, DESTINATION_PORT_OFFSET, port),
            (LOAD_WORD, DESTINATION_OFFSET, int(IPv4Address(host))),
        ],
        (0, DESTROYED_TCP_SOCKETS),
    )


def never_connected(message: bytes) -> bool:
    """Return whether a message is about a client whose SYN was not acknowledged."""
    sent, _ = byte_counts(message) or (None, None)
    return sent == 0


def _filtered_socket(
    kind: tuple[int, int, int], conditions: Sequence[Condition], address: tuple[str | int, int]
) -> socket.socket | None:
    """Return a bound socket that receives only messages that meet all conditions, or None."""
    program = [(LOAD_X, 0, 0, 0)]
    for index, (load, offset, value) in enumerate(conditions):
        to_rejection = 2 * (len(conditions) - index) - 1
        program += [(load, 0, 0, offset), (JUMP_IF_EQUAL, 0, to_rejection, value)]
    program += [(RETURN, 0, 0, MAX_MESSAGE_BYTES), (RETURN, 0, 0, 0)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in program))
    try:
        sock = socket.socket(*kind)
    except OSError:
        return None
    try:
        header = struct.pack("HP", len(program), ctypes.addressof(code))
        sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, header)
        sock.bind(address)
    except OSError:
        sock.close()
        return None
    sock.setblocking(False)
    with contextlib.suppress(OSError):  # discard what arrived before the filter was attached
        for _ in range(MAX_MESSAGES_PER_READ):
            sock.recv(1)
    return sock
