"""Reserves ports for servers on this machine, and finds the processes that listen on a port.

If possible, reserved ports are outside the ephemeral range, from which the kernel assigns ports to
outgoing connections. A lock keeps other runs from taking a port for as long as this process lives.
On Linux the lock is a Unix socket bound in the abstract namespace, which all users and containers
in one network namespace share; elsewhere it is a locked file.
"""

import asyncio
import contextlib
import fcntl
import os
import signal
import socket
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from harness.errors import EnvironmentFailed

LOOPBACK = "127.0.0.1"
FIRST_PORT, LAST_PORT = 15_000, 61_000
DEFAULT_EPHEMERAL_RANGE = (32_768, 60_999)
_EPHEMERAL_RANGE_FILE = Path("/proc/sys/net/ipv4/ip_local_port_range")
CONNECT_TIMEOUT_S = 0.2
_LISTEN_STATE = "0A"  # the state of a listening socket in /proc/net/tcp


class PortReservations:
    """Reserves local ports against other runs, until `close` is called."""

    def __init__(self) -> None:
        self._locks: dict[int, int] = {}  # file descriptors by port
        self._candidates = _candidate_ports()

    def take(self, port: int | None = None) -> int:
        """Reserve `port`, or any free port if it is None, and return the port's number.

        Raises:
            OSError: The requested port is in use.
            EnvironmentFailed: No port is free.
        """
        if port is not None:
            self._reserve(port, reuse=True)
            return port
        for candidate in self._candidates:
            # An earlier run's connections linger in TIME_WAIT, and fail a server's `bind` unless
            # it sets SO_REUSEADDR.
            with contextlib.suppress(OSError):
                self._reserve(candidate, reuse=False)
                return candidate
        raise EnvironmentFailed(f"no port between {FIRST_PORT} and {LAST_PORT} is free")

    def _reserve(self, port: int, *, reuse: bool) -> None:
        """Lock a port that can be bound, with SO_REUSEADDR if `reuse`. Raises OSError."""
        lock = _lock_port(port)
        try:
            with socket.socket() as s:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, reuse)
                s.bind((LOOPBACK, port))
        except OSError:
            os.close(lock)
            raise
        self._locks[port] = lock

    def close(self) -> None:
        """Unlock all ports."""
        for lock in self._locks.values():
            os.close(lock)
        self._locks.clear()


def _candidate_ports() -> Iterator[int]:
    low, high = _ephemeral_range()
    yield from (p for p in range(FIRST_PORT, LAST_PORT) if not low <= p <= high)
    # Ephemeral ports come last: an outgoing connection could take one while its server is down.
    yield from range(max(low, FIRST_PORT), min(high, LAST_PORT))


def _lock_port(port: int) -> int:
    """Lock a port, and return the lock's file descriptor. Raises OSError if it is taken."""
    if sys.platform == "linux":
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as name:
            name.bind(f"\0harness-port-{port}")
            return name.detach()
    else:
        folder = Path(tempfile.gettempdir()) / f"harness-ports-{os.getuid()}"
        folder.mkdir(mode=0o700, exist_ok=True)
        file = os.open(folder / str(port), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(file)
            raise
        return file


def _ephemeral_range() -> tuple[int, int]:
    """Return the first and the last port of the kernel's ephemeral range."""
    try:
        low, high = _EPHEMERAL_RANGE_FILE.read_text().split()
        return int(low), int(high)
    except OSError, ValueError:
        return DEFAULT_EPHEMERAL_RANGE


async def accepts_connections(port: int) -> bool:
    """Return whether something accepts connections on a port of the loopback interface."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(LOOPBACK, port)
    except OSError, TimeoutError:
        return False
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    return True


async def kill_listeners(port: int, folder: Path) -> None:
    """SIGKILL the processes that listen on `port` and have their working directory in `folder`."""
    if not await accepts_connections(port):
        return
    for pid in listening_pids(port):
        with contextlib.suppress(OSError):
            if _has_cwd_in(pid, folder):
                os.kill(pid, signal.SIGKILL)


def _has_cwd_in(pid: int, folder: Path) -> bool:
    return Path(f"/proc/{pid}/cwd").resolve().is_relative_to(folder.resolve())


def listening_pids(port: int | None = None, among: Iterable[int] | None = None) -> list[int]:
    """Return the pids of this user's processes that listen on a port; empty without /proc.

    Args:
        port: The port; None for any port.
        among: Candidate pids, which must share a network namespace. Their order is preserved.
    """
    if among is None:
        pids, net = sorted(int(path.name) for path in Path("/proc").glob("[0-9]*")), "/proc/net"
    else:
        pids = list(among)
        net = f"/proc/{pids[0] if pids else 'self'}/net"
    inodes = set()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            for line in Path(f"{net}/{table}").read_text().splitlines()[1:]:
                columns = line.split()
                local_port = int(columns[1].rpartition(":")[2], 16)
                if columns[3] == _LISTEN_STATE and port in (None, local_port):
                    inodes.add(f"socket:[{columns[9]}]")
    found = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if any(os.readlink(link) in inodes for link in Path(f"/proc/{pid}/fd").iterdir()):
                found.append(pid)
    return found
