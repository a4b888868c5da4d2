"""`python -m targets.memorydb_py`: a node, an AZ of the log, a snapshotter, or an object store.

Startup problems, such as a read-only directory, a full disk or a port in use, exit immediately with
one line that names the option. Later failures are handled by the components, which wait for the
disk or the object store to recover.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import os
import resource
import signal
import ssl
import sys
import tempfile
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

from harness.host import Host, RealHost, run_real
from targets.bugs import BugHitLogger, enable_bug
from targets.memorydb_py.arguments import is_loopback, parse_arguments
from targets.memorydb_py.processes import Parts

if TYPE_CHECKING:
    from targets.memorydb_py.node.context import ResourceUsage
    from targets.memorydb_py.snapshots.object_store import ObjectStore

PROBE_BYTES = 4096
# The threshold of the youngest GC generation. It is high, so that the objects of a batch of
# commands are freed before a collection starts.
GC_THRESHOLD_OBJECTS = 20_000
GC_FREEZE_OBJECTS = 100_000  # a collection scans this many in about 35 ms
BACKLOG = 511  # Redis's default tcp-backlog


def resource_usage() -> ResourceUsage:
    """Return the resource usage of this process."""
    from targets.memorydb_py.node.context import ResourceUsage

    used = resource.getrusage(resource.RUSAGE_SELF)
    # ru_maxrss is in bytes on macOS, and in kilobytes on Linux.
    peak = used.ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    memory = peak
    with contextlib.suppress(OSError):  # /proc is not available everywhere
        pages = int(Path("/proc/self/statm").read_text().split()[1])
        memory = pages * resource.getpagesize()
    return ResourceUsage(os.getpid(), memory, max(peak, memory), used.ru_utime, used.ru_stime)


class ServerProcessHost(RealHost):
    """A server's access to the real network, disk and clocks, with optional TLS.

    Exits with a one-line message if it cannot listen.
    """

    tls: ssl.SSLContext | None = None

    async def serve(self, factory: Callable[[], asyncio.Protocol]) -> asyncio.AbstractServer:
        try:
            loop = asyncio.get_running_loop()
            return await loop.create_server(factory, *self._listen, ssl=self.tls, backlog=BACKLOG)
        except OSError as e:
            host, port = self._listen
            reason = str(e.strerror).rpartition(": ")[2]  # asyncio repeats the address
            raise SystemExit(f"--listen {host}:{port}: {reason}") from e


def ensure_directory(option: str, folder: Path, *, writes: bool) -> None:
    """Create a directory if it is missing; exit with a one-line message if it is unusable."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        if writes:
            with tempfile.TemporaryFile(dir=folder) as file:
                file.write(bytes(PROBE_BYTES))
                file.flush()
                os.fsync(file.fileno())
        else:
            os.listdir(folder)
    except FileExistsError as e:
        raise SystemExit(f"{option} {folder}: not a directory") from e
    except OSError as e:
        raise SystemExit(f"{option} {folder}: {e.strerror}") from e


def freeze_long_lived_objects(phase: str, info: dict[str, int]) -> None:
    """Exclude the oldest generation from garbage collection once it is large. A GC callback.

    Scanning a million hashes would block a primary for half its lease. Values have no reference
    cycles, so deleting a frozen value still frees it. Cycles among the other frozen objects leak,
    but objects are frozen only while the data grows.
    """
    if phase == "stop" and info["generation"] and len(gc.get_objects(2)) > GC_FREEZE_OBJECTS:
        gc.freeze()


def main(parts: Parts | None = None) -> None:
    """Run one server process. `parts` is the factory for its engine, log and node."""
    gc.set_threshold(GC_THRESHOLD_OBJECTS)
    given = parse_arguments()
    parts = parts or Parts()
    if given.settings is not None:
        parts.thresholds = given.settings.thresholds
    parts.secret = given.secret.encode(errors="surrogateescape")
    ensure_directory("--dir", given.dir, writes=given.role == "az")  # only an AZ writes there
    if given.snapshots is not None:
        ensure_directory("--snapshots", given.snapshots, writes=given.role != "node")
    host = ServerProcessHost(given.name, given.listen, given.azs, given.dir)
    host.tls = given.tls
    if given.bug is not None:
        from targets.memorydb_py.bugs import BUGS  # imports the components of every role

        enable_bug(BUGS[given.bug], BugHitLogger(given.bug, host.log))
    gc.freeze()  # exclude imported objects from garbage collection
    gc.callbacks.append(freeze_long_lived_objects)
    run(role_coroutine(given, parts, host), given.dial_from)


def role_coroutine(
    given: argparse.Namespace, parts: Parts, host: Host
) -> Coroutine[Any, Any, None]:
    """Return the main coroutine for the process's role."""
    azs = list(given.azs)
    if given.role == "az":
        folder = str(given.dir.resolve())
        return parts.az(host, sorted(azs), given.shard, create=given.create, folder=folder)
    # These modules import the engine, which an AZ does not need.
    from targets.memorydb_py.snapshots.object_store import (
        DirectoryObjectStore,
        RemoteObjectStore,
        serve_objects,
    )

    objects: ObjectStore | None = None
    if given.snapshots is not None:
        objects = DirectoryObjectStore(given.snapshots)
    elif given.objects is not None:
        objects = RemoteObjectStore(lambda: given.objects, parts.secret, parts.thresholds)
    if given.role == "node":
        return run_node(given, parts, host, objects)
    assert objects is not None
    if given.role == "objects":
        return serve_objects(host, objects, parts.secret)
    from targets.memorydb_py.snapshots.snapshotter import SnapshotSettings

    settings = SnapshotSettings(
        every=given.every,
        throttled=given.throttled,
        version=given.settings.engine_version,
        thresholds=parts.thresholds,
    )
    return parts.snapshotter(host, azs, given.shard, objects, settings)


async def run_node(
    given: argparse.Namespace, parts: Parts, host: Host, objects: ObjectStore | None
) -> None:
    from targets.memorydb_py.node.context import NodeContext
    from targets.memorydb_py.snapshots.object_store import ShardObjectStore

    shard = given.shard[0]
    context = NodeContext(
        nodes=given.nodes,
        shard=shard,
        slots=given.slots,
        usage=resource_usage,
        users=given.users,
        has_sockets=given.tls is None,
        read_users=given.acl_file.read_bytes if given.acl_file and not given.no_acl_load else None,
        is_exposed=not is_loopback(given.listen[0]),
        objects=None if objects is None else ShardObjectStore(objects, shard),
    )
    node = parts.node(host, list(given.azs), given.settings, context)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, node.shut_down)
    await node.run()


def run(main: Coroutine[Any, Any, None], dials: tuple[int, int] | None) -> None:
    """Run a server's main coroutine on this machine, as `run_real` does.

    Suppresses asyncio's traceback when a task exits the process.
    """

    def handle_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if not isinstance(context.get("exception"), SystemExit):
            loop.default_exception_handler(context)

    async def main_with_handler() -> None:
        asyncio.get_running_loop().set_exception_handler(handle_exception)
        await main

    run_real(main_with_handler(), dials)


if __name__ == "__main__":
    main()
