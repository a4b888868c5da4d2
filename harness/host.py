"""The interface of a server to its machine: the same code runs as a real process and simulated.

Sleep, timeouts, tasks and client connections are plain asyncio on the running loop. Everything
else goes through `Host`: clocks, randomness, the disk, addresses, and the port to serve on.

The disk interface is deliberately small, so that the simulator can produce every outcome of a power
cut. Files can only be appended to or truncated, because overwrites can be lost in many more ways.
Killing a process never exposes a missing fsync, since the kernel retains the written data.
"""

import asyncio
import contextlib
import errno
import itertools
import os
import queue
import random
import socket
import threading
import time
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Protocol

Address = tuple[str, int]
FSYNC_THREADS_PER_DISK = 2
BACKGROUND_REMOVAL_BYTES = 1 << 20  # the size above which a thread frees a removed file's blocks
# Unlike CLOCK_MONOTONIC on Linux, CLOCK_BOOTTIME keeps running while the machine is suspended, so a
# lease cannot outlast its duration because of a suspend.
_LEASE_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
# The file descriptor, the caller's loop and the result.
_FsyncRequest = tuple[int, asyncio.AbstractEventLoop, "asyncio.Future[None]"]


class Disk(Protocol):
    """A directory of files without subdirectories. Failures raise OSError with a suitable errno.

    Writes go to a cache that survives a process crash, but not a power cut. File contents are
    durable after `fsync`. Creations, renames and removals are durable after `fsync_dir`. Until
    then, a power cut preserves only a prefix of the changes, and the last append may be torn or end
    with zeros. After a failed fsync, the changes that it covered must be considered lost.
    """

    def names(self) -> list[str]:
        """Return the names of the files, sorted."""
        ...

    def size(self, name: str) -> int: ...

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Return `length` bytes from `offset` (None: all), fewer at the end of the file."""
        ...

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, created if missing. After an error a prefix may have been written."""
        ...

    def truncate(self, name: str, size: int) -> None:
        """Shorten a file to `size` bytes; raises OSError (EINVAL) if that is beyond its end."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing any file called `new`."""
        ...

    def remove(self, name: str) -> None: ...

    async def fsync(self, name: str) -> None:
        """Make the contents that were written before the call durable."""
        ...

    async def fsync_dir(self) -> None:
        """Make all earlier file creations, renames and removals durable."""
        ...


class Host(Protocol):
    """The machine, as one process sees it.

    Attributes:
        name: The name of the process.
        rng: The process's own random stream.
        disk: The process's data directory.
    """

    @property
    def name(self) -> str: ...

    @property
    def rng(self) -> random.Random: ...

    @property
    def disk(self) -> Disk: ...

    def wall_ns(self) -> int:
        """Return the nanoseconds since 1970 on the machine's wall clock, which may jump."""
        ...

    def lease_ns(self) -> int:
        """Return nanoseconds on a monotonic clock that also runs during a machine suspend."""
        ...

    def address(self, process: str) -> Address:
        """Return the address of another process; raises KeyError if the process is unknown."""
        ...

    async def serve(self, factory: Callable[[], asyncio.Protocol]) -> asyncio.AbstractServer:
        """Accept connections at the process' own address."""
        ...

    def charge(self, commands: int) -> None:
        """Account for the CPU time of `commands` commands. Only a simulation uses this."""
        ...

    def spent_ns(self) -> int:
        """Return a reading of a clock for timing short pieces of work, in nanoseconds.

        In a simulation it advances by the time that `charge` accounts for.
        """
        ...

    def log(self, text: str) -> None:
        """Write a line to the log of the process."""
        ...


def require_flat_name(name: str) -> str:
    """Return `name` if it is a plain file name without a directory; otherwise raise ValueError."""
    if name in ("", ".", "..") or "/" in name or "\0" in name or len(name.encode()) > 255:
        raise ValueError(f"{name!r} is not a valid file name without a directory")
    return name


def check_range(name: str, start: int, length: int | None = None) -> None:
    """Raise OSError (EINVAL) for a negative position or length."""
    if start < 0 or (length is not None and length < 0):
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), name)


def _fsync_worker(requests: queue.SimpleQueue[_FsyncRequest | None]) -> None:
    """Execute the queued fsyncs, until None is queued."""
    while (request := requests.get()) is not None:
        file, loop, done = request
        error = None
        try:
            os.fsync(file)
        except OSError as e:
            error = e
        os.close(file)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_complete_fsync, done, error)


def _complete_fsync(done: asyncio.Future[None], error: OSError | None) -> None:
    if not done.done():
        if error is None:
            done.set_result(None)
        else:
            done.set_exception(error)


def _free_blocks(file: int) -> None:
    """Close the last descriptor of a removed file, and then leave the disk to other work.

    Freeing blocks, especially with `discard`, also delays the fsyncs of other files. The pause
    keeps the delays of several removals from adding up to more than a lease.
    """
    began = time.monotonic()
    os.close(file)
    time.sleep(min(4 * (time.monotonic() - began), 1.0))


class RealDisk:
    """A `Disk` backed by a local directory. Threads run its fsyncs and free its large files."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._descriptors: dict[str, int] = {}
        self._fsync_requests: queue.SimpleQueue[_FsyncRequest | None] = queue.SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._remover: ThreadPoolExecutor | None = None

    def names(self) -> list[str]:
        return sorted(p.name for p in self._folder.iterdir() if p.is_file())

    def size(self, name: str) -> int:
        return os.fstat(self._get_descriptor(name)).st_size

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        file = self._get_descriptor(name)
        check_range(name, offset, length)
        end = self.size(name)
        if length is not None:
            end = min(end, offset + length)
        parts = []
        while offset < end:
            part = os.pread(file, end - offset, offset)
            if not part:
                break
            parts.append(part)
            offset += len(part)
        return b"".join(parts)

    def append(self, name: str, data: bytes) -> None:
        file = self._get_descriptor(name, os.O_CREAT)
        remaining = memoryview(data)
        while remaining:
            remaining = remaining[os.write(file, remaining) :]

    def truncate(self, name: str, size: int) -> None:
        check_range(name, size)
        if size > self.size(name):
            raise OSError(errno.EINVAL, "cannot truncate beyond the end of the file", name)
        os.ftruncate(self._get_descriptor(name), size)

    def rename(self, old: str, new: str) -> None:
        file = self._get_descriptor(old)
        if old == new:
            return
        (self._folder / old).replace(self._folder / require_flat_name(new))
        self._close_descriptor(new)
        self._descriptors[new] = file
        del self._descriptors[old]

    def remove(self, name: str) -> None:
        (self._folder / require_flat_name(name)).unlink()
        if name in self._descriptors and self.size(name) > BACKGROUND_REMOVAL_BYTES:
            self._remover = self._remover or ThreadPoolExecutor(1, "remove")
            self._remover.submit(_free_blocks, self._descriptors.pop(name))
        else:
            self._close_descriptor(name)

    async def fsync(self, name: str) -> None:
        # Duplicate the descriptor, because the file may be replaced or removed during the fsync.
        await self._fsync_and_close(os.dup(self._get_descriptor(name)))

    async def fsync_dir(self) -> None:
        await self._fsync_and_close(os.open(self._folder, os.O_RDONLY))

    def close(self) -> None:
        for _ in self._threads:
            self._fsync_requests.put(None)
        for thread in self._threads:
            thread.join()
        self._threads.clear()
        if self._remover is not None:
            self._remover.shutdown()
            self._remover = None
        for name in list(self._descriptors):
            self._close_descriptor(name)

    async def _fsync_and_close(self, file: int) -> None:
        """fsync a descriptor and close it, in a worker thread.

        This uses dedicated threads, because an executor's overhead exceeds a fast disk's fsync
        time.
        """
        if not self._threads:
            for i in range(FSYNC_THREADS_PER_DISK):
                self._threads.append(
                    threading.Thread(
                        target=_fsync_worker,
                        args=(self._fsync_requests,),
                        name=f"fsync-{i}",
                        daemon=True,
                    )
                )
                self._threads[-1].start()
        loop = asyncio.get_running_loop()
        done: asyncio.Future[None] = loop.create_future()
        self._fsync_requests.put((file, loop, done))
        await done

    def _get_descriptor(self, name: str, flags: int = 0) -> int:
        file = self._descriptors.get(name)
        if file is None:
            path = self._folder / require_flat_name(name)
            file = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CLOEXEC | flags, 0o644)
            self._descriptors[name] = file
        return file

    def _close_descriptor(self, name: str) -> None:
        file = self._descriptors.pop(name, None)
        if file is not None:
            os.close(file)


class RealHost:
    """The `Host` of a real process on the local machine."""

    wall_ns = staticmethod(time.time_ns)
    spent_ns = staticmethod(time.perf_counter_ns)

    def __init__(
        self,
        name: str,
        listen: Address,
        peers: Mapping[str, Address],
        folder: Path,
        seed: str | None = None,
    ) -> None:
        """Create the host of a real process.

        Args:
            name: The name of the process.
            listen: The address to serve on.
            peers: The addresses of the other processes.
            folder: The data directory.
            seed: The seed of `rng`, or None to use the machine's entropy.
        """
        self.name = name
        self.rng: random.Random = random.SystemRandom() if seed is None else random.Random(seed)
        self.disk = RealDisk(folder)
        self._listen = listen
        self._peers = dict(peers)

    def lease_ns(self) -> int:
        return time.clock_gettime_ns(_LEASE_CLOCK)

    def address(self, process: str) -> Address:
        return self._peers[process]

    async def serve(self, factory: Callable[[], asyncio.Protocol]) -> asyncio.AbstractServer:
        host, port = self._listen
        return await asyncio.get_running_loop().create_server(factory, host, port)

    def charge(self, commands: int) -> None:
        return None

    def log(self, text: str) -> None:
        print(f"{self.wall_ns() / 1e9:.6f} {self.name} {text}", flush=True)


def run_real(main: Coroutine[Any, Any, None], dials: tuple[int, int] | None = None) -> None:
    """Run a server's main coroutine on this machine, with uvloop if it is installed.

    `dials` is the inclusive range of source ports for the server's outgoing connections.
    """
    factory: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop
    with contextlib.suppress(ImportError):
        import uvloop

        factory = uvloop.new_event_loop
    with asyncio.Runner(loop_factory=factory) as runner:
        if dials is not None:
            restrict_source_ports(runner.get_loop(), *dials)
        runner.run(main)


def restrict_source_ports(loop: asyncio.AbstractEventLoop, low: int, high: int) -> None:
    """Make all outgoing connections of `loop` use source ports from `low` to `high`.

    The processes on this machine share one address, so network faults identify them by port.
    """
    ports = itertools.cycle(range(low, high + 1))

    async def create_connection(
        factory: Any, host: str | None = None, port: int | None = None, **options: Any
    ) -> Any:
        if host is None or port is None:
            return await original(factory, host, port, **options)  # type: ignore[arg-type]
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        family, _, _, _, address = found[0]
        for _ in range(low, high + 1):
            sock = socket.socket(family, socket.SOCK_STREAM)
            sock.setblocking(False)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                sock.bind(("", next(ports)))
                await loop.sock_connect(sock, address)
                return await original(factory, sock=sock, **options)
            except OSError as e:
                sock.close()
                # Skip a port that is still in use, and try the next one in the range.
                if e.errno not in (errno.EADDRINUSE, errno.EADDRNOTAVAIL):
                    raise
            except BaseException:
                sock.close()
                raise
        raise OSError(errno.EADDRINUSE, f"all ports from {low} to {high} are in use")

    original = loop.create_connection
    loop.create_connection = create_connection  # type: ignore[method-assign,assignment]
