"""Makes an application's connection attempts hang during a partition, and records them.

The kernel completes a handshake without involving the proxy, so the listening socket must drop the
SYN. The client's kernel then retransmits it with backoff, and an attempt can outlast the partition.
Two sources show the attempts, both without privileges: the table of sockets lists those that are
waiting, and the listener's count of dropped packets reveals those that ended between two polls.
"""

import asyncio
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Final

from harness.environments.ports import LOOPBACK
from harness.environments.tcp_sockets import TcpSocket, sockets_in
from harness.native._core import Traffic
from harness.plugins.applications.proxy import HANGING
from harness.plugins.applications.proxy.links import ApplicationPort, dropped_packets, set_dropping

POLL_S: Final = 0.1
PROBE_S: Final = 0.02  # ample for a packet on the loopback interface
SYN_SENT: Final = 2  # from <netinet/tcp.h>


class HangingConnects:
    """Drops the connection attempts to the processes that partitions have isolated.

    Args:
        ports: Returns the applications' ports, each with the process that it currently leads to.
    """

    def __init__(
        self, traffic: Traffic, ports: Callable[[], Iterable[tuple[str, ApplicationPort]]]
    ) -> None:
        self._traffic, self._ports = traffic, ports
        self._partitions: dict[int, Sequence[str]] = {}  # the isolated processes
        self._dropped: Counter[int] = Counter()  # SYN packets, by partition
        self._waiting: dict[int, int] = {}  # when each attempt was first seen, by inode
        self._polling: asyncio.Task[None] | None = None

    def start(self, partition: int, processes: Sequence[str]) -> None:
        self._partitions[partition] = processes
        self._update()
        if self._polling is None or self._polling.done():
            self._polling = asyncio.create_task(self._poll())

    def stop(self, partition: int) -> int:
        """End a partition, and return the number of SYN packets that it dropped."""
        self._update()
        self._partitions.pop(partition, None)
        self._update()
        return self._dropped.pop(partition, 0)

    async def _poll(self) -> None:
        while self._partitions or self._waiting:
            await asyncio.sleep(POLL_S)
            self._update()

    def _update(self) -> None:
        """Record the attempts since the last call, and follow ports that reopened or moved."""
        now, before, self._waiting = time.monotonic_ns(), self._waiting, {}
        try:
            sockets = list(connecting_sockets())
        except OSError:  # out of file descriptors
            sockets = None
        for process, port in self._ports():
            partitions = [n for n, isolated in self._partitions.items() if process in isolated]
            if (sockets is None or port.refusals.remote) and (partitions or before):
                self._traffic.record_unobserved(process)
            dropped = port.drop_attempts(bool(partitions))
            self._dropped.update(dict.fromkeys(partitions, dropped))
            waiting = {
                each.inode: before.get(each.inode, now)
                for each in sockets or ()
                if (str(each.remote.ip), each.remote.port) == (port.host, port.number)
                and (partitions or dropped or each.inode in before)
            }
            self._waiting |= waiting
            if waiting or dropped:
                waited_ns = now - min(waiting.values(), default=now)
                self._traffic.record_refused(f"{process}{HANGING}{waited_ns}", 1)


def connecting_sockets() -> Iterator[TcpSocket]:
    """Yield the TCP sockets that are waiting for the reply to a SYN. Raises OSError."""
    return sockets_in(1 << SYN_SENT)


@cache
def can_hang() -> bool:
    """Return whether this kernel drops and reports an attempt. Sandboxes may only pretend to."""
    if sys.platform != "linux":
        return False
    try:
        with socket.create_server((LOOPBACK, 0)) as listener, socket.socket() as client:
            set_dropping(listener, True)
            client.settimeout(PROBE_S)
            client.connect_ex(listener.getsockname())
            ports = [each.remote.port for each in connecting_sockets()]
            return dropped_packets(listener) > 0 and listener.getsockname()[1] in ports
    except OSError:
        return False
