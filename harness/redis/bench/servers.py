"""Starts servers side by side on this machine, without a proxy in front of them."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import redis
import redis.exceptions as rx

from harness.db import TARGETS
from harness.environments.ports import PortReservations
from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.search_path import python_command
from harness.lifeline import group_killed_at_exit
from harness.redis.binaries import find_server, version_of
from harness.registry import load

REFERENCE = "memorydb"
NAMES = (REFERENCE, "redis", "valkey")
STARTUP_TIMEOUT_S = 20.0
# Without replicas, the reference MemoryDB needs no short leadership lease, and a long lease
# survives a busy machine. A node starts serving only after a backoff, in which any earlier lease
# expires. All processes share one clock here, so the backoff only needs to exceed the lease
# slightly.
LEASE = {"lease-ms": "8000", "backoff-ms": "8200", "drift-percent": "1"}


@dataclass
class Server:
    """A server under test, with its processes.

    Attributes:
        folder: The folder for the processes' data and logs.
        commands: The command line of each process, by name.
        ports: Keeps the ports of the processes reserved, also while a process is down.
        azs: For the reference MemoryDB, the `--az` options with the addresses of the log's
            replicas.
        processes: The processes that have been started.
    """

    name: str
    version: str
    port: int
    folder: Path
    commands: Mapping[str, Sequence[str]]
    ports: PortReservations
    azs: Sequence[str] = ()
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def start(self) -> None:
        for name, argv in self.commands.items():
            self.processes.append(self.run(name, argv))

    def run(self, name: str, argv: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start a process in its own session, so that the terminal's Ctrl-C does not reach it."""
        with (self.folder / f"{name}.log").open("ab") as log:
            return subprocess.Popen(
                argv, stdout=log, stderr=log, cwd=self.folder, start_new_session=True
            )

    def client(self) -> redis.Redis:
        return redis.Redis(port=self.port, protocol=2, socket_timeout=60)

    def check(self) -> None:
        """Raise `EnvironmentFailed` if one of the server's processes has exited."""
        if any(process.poll() is not None for process in self.processes):
            texts = [log.read_text(errors="replace") for log in sorted(self.folder.glob("*.log"))]
            last = [text.strip().splitlines()[-1] for text in texts if text.strip()]
            raise EnvironmentFailed(
                f"{self.name} exited unexpectedly: {' | '.join(last) or 'no output'}"
            )

    def memory_bytes(self) -> int:
        """Return the total resident memory of the server's processes; 0 if it is unknown."""
        total = 0
        for process in self.processes:
            with contextlib.suppress(OSError):
                pages = int(Path(f"/proc/{process.pid}/statm").read_text().split()[1])
                total += pages * os.sysconf("SC_PAGESIZE")
        return total


def parse_server_names(text: str) -> list[str]:
    """Parse a comma-separated list of server names. Raises `UsageError` if a server cannot be
    run."""
    names = [name.strip() for name in text.split(",") if name.strip()]
    for name in names:
        if name not in NAMES:
            raise UsageError(f"--servers: unknown server {name!r}; available: {', '.join(NAMES)}")
        if name != REFERENCE:
            find_server(name)
    if not names:
        raise UsageError("--servers: expected at least one server name")
    return list(dict.fromkeys(names))


@contextlib.contextmanager
def running(
    names: Sequence[str], where: Path, options: Sequence[str] = (), python: str | None = None
) -> Iterator[list[Server]]:
    """Start empty servers, and kill them when the block ends or this process is killed.

    Args:
        names: The servers to start.
        where: The folder in which each server gets a subfolder.
        options: Options for the node of the reference MemoryDB, as `name=value`.
        python: The interpreter for the reference MemoryDB; by default, the current interpreter.

    Raises:
        UsageError: A server's binary was not found.
        EnvironmentFailed: A server did not start.
    """
    servers: list[Server] = []
    lifelines, ports = contextlib.ExitStack(), PortReservations()
    try:
        for name in names:
            folder = where / name
            folder.mkdir(parents=True)
            server = (
                _configure_memorydb(folder, ports, options)
                if name == REFERENCE
                else _configure_redis_or_valkey(name, folder, ports)
            )
            if python is not None and name == REFERENCE:
                server.commands = {n: [python, *argv[1:]] for n, argv in server.commands.items()}
            servers.append(server)
            server.start()
            for process in server.processes:
                lifelines.enter_context(group_killed_at_exit(process.pid))
        for server in servers:
            _await_primary(server)
        yield servers
    finally:
        with contextlib.closing(ports), lifelines:
            for process in [p for server in servers for p in server.processes]:
                _kill_group(process)


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    """Kill a process together with its children, such as the child that BGSAVE forks."""
    if process.poll() is None:
        # macOS reports EPERM for a group whose processes have just exited.
        with contextlib.suppress(PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _configure_redis_or_valkey(name: str, folder: Path, ports: PortReservations) -> Server:
    binary = find_server(name)
    port = ports.take()
    argv = [
        str(binary),
        "--bind",
        "127.0.0.1",
        "--port",
        str(port),
        "--save",
        "",
        "--dir",
        str(folder),
    ]
    return Server(name, version_of(binary), port, folder, {name: argv}, ports)


def _memorydb_command_line(role: str, name: str, port: int, azs: Sequence[str]) -> list[str]:
    program = python_command("targets.memorydb_py", role, "--name", name)
    return [*program, "--listen", f"127.0.0.1:{port}", "--dir", name, *azs]


def _configure_memorydb(folder: Path, ports: PortReservations, options: Sequence[str]) -> Server:
    """Return a reference MemoryDB, not yet started: one node and three transaction log replicas."""
    port = ports.take()
    az_ports = {f"az{i + 1}": ports.take() for i in range(3)}
    addresses = [f"{name}=127.0.0.1:{p}" for name, p in az_ports.items()]
    azs = [arg for address in addresses for arg in ("--az", address)]
    commands = {
        name: [*_memorydb_command_line("az", name, p, azs), "--create"]
        for name, p in az_ports.items()
    }
    options = [*(f"{name}={ms}" for name, ms in LEASE.items()), *options]
    node = _memorydb_command_line("node", "n1", port, azs)
    commands["n1"] = [*node, "--node", f"n1=127.0.0.1:{port}"]
    commands["n1"] += [arg for option in options for arg in ("--option", option)]
    version = load(TARGETS, REFERENCE).version
    return Server(REFERENCE, version, port, folder, commands, ports, azs)


def is_primary_serving(port: int) -> bool:
    """Return whether a primary serves at this port."""
    with contextlib.suppress(rx.RedisError, OSError), redis.Redis(port=port, protocol=2) as client:
        return bool(client.role()[0] == b"master")
    return False


def _await_primary(server: Server) -> None:
    deadline = time.monotonic() + STARTUP_TIMEOUT_S
    while time.monotonic() < deadline:
        server.check()
        if is_primary_serving(server.port):
            return
        time.sleep(0.05)
    raise EnvironmentFailed(
        f"{server.name} was not ready to serve requests within {STARTUP_TIMEOUT_S:.0f} s"
    )


@contextlib.contextmanager
def snapshot(server: Server) -> Iterator[None]:
    """Start a snapshot, and clean up when the block ends.

    Redis and Valkey fork (BGSAVE). For the reference MemoryDB, a snapshotter process is started. In
    production that process would run on another machine. So here it has the lowest priority, and
    its object store is in memory if possible, so that it does not compete with the log for the
    disk.
    """
    if server.name != REFERENCE:
        with server.client() as client:
            client.bgsave()
        yield
        return
    port = server.ports.take()
    # Each process reads the log from the first AZ in its list. Reversing the list keeps the
    # snapshotter away from the AZ that the node uses.
    azs = [w for az in reversed(server.azs[1::2]) for w in ("--az", az)]
    store = _snapshot_store_path(server)
    argv = _memorydb_command_line("snapshotter", "s1", port, azs)
    process = server.run("s1", [*argv, "--snapshots", str(store), "--every", "1"])
    server.processes.append(process)
    try:
        if hasattr(os, "SCHED_IDLE"):
            os.sched_setscheduler(process.pid, os.SCHED_IDLE, os.sched_param(0))
        else:
            os.setpriority(os.PRIO_PROCESS, process.pid, 19)
        with group_killed_at_exit(process.pid):
            yield
    finally:
        _kill_group(process)
        server.processes.remove(process)
        shutil.rmtree(store, ignore_errors=True)


def _snapshot_store_path(server: Server) -> Path:
    memory = Path("/dev/shm")
    return memory / server.folder.parent.name if memory.is_dir() else server.folder / "snapshots"


def snapshot_done(server: Server) -> bool:
    """Return whether the snapshot is complete. Raises `EnvironmentFailed` if a process exited."""
    server.check()
    if server.name != REFERENCE:
        with server.client() as client:
            return not client.info("persistence")["rdb_bgsave_in_progress"]
    return any(_snapshot_store_path(server).glob("*snapshot-*.rdb"))
