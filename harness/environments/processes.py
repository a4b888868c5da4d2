"""Starts, kills and pauses local processes, and collects their logs and exit codes.

Signals go to all descendants of a process, see `harness.environments.process_tree`. When a server
exits, its remaining descendants are killed, as systemd does: they may hold its port or write to its
files. Linux kills the processes when the harness exits for any reason.
"""

import asyncio
import contextlib
import math
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from pathlib import Path

from harness.environments.commands import require_command_line, start_error
from harness.environments.fork_server import ForkedProcess, ForkServer, can_fork
from harness.environments.ports import listening_pids
from harness.environments.preload.control import STATE_DIR
from harness.environments.process_tree import (
    STOPPED_STATES,
    ProcessTree,
    new_marker,
    prepare_child,
    status,
)
from harness.environments.protocol import Exit, ProcessSpec, damaged_bit, newest_segment
from harness.inputs.known_secrets import redact_evidence, redactors
from harness.inputs.redacted_log import RedactedLog

POLL_S = 0.02
DAEMON_START_TIMEOUT_S = 10.0  # the longest wait for a daemon to listen after its launcher exits
DAEMON_FORK_S = 0.5  # a listening process that exits this soon may have forked the real daemon
KILL_TIMEOUT_S = 10.0
LOG_FLUSH_S = 0.05  # time for a descendant such as `tee` to copy a dead server's last output

_Process = asyncio.subprocess.Process | ForkedProcess


class _ServerInstance:
    """A server's processes, from one start until the last descendant has exited.

    Attributes:
        server_pid: The started process, or the daemon that it launched; None while waiting for a
            daemon to listen.
        exited: Whether the server's exit has been recorded.
        gone: Whether all descendants have exited, so that their pids may be reused.
        killed: Whether the harness killed the server.
        terminated: Whether the harness requested a shutdown of the server.
    """

    def __init__(self, spec: ProcessSpec, process: _Process, marker: int, log: RedactedLog) -> None:
        self.spec = spec
        self.log = log
        self.process = process
        self.tree = ProcessTree(process.pid, marker)
        self.server_pid: int | None = process.pid
        self.exited = self.gone = False
        self.killed = self.terminated = False
        self.watcher: asyncio.Task[None] | None = None


class ProcessManager:
    """Starts and signals the local processes of a run, and reads their logs.

    Args:
        exits: The list to which process exits are appended.
        now: Returns the nanoseconds since the start of the run.
    """

    def __init__(self, run_dir: Path, exits: list[Exit], now: Callable[[], int]) -> None:
        self._run_dir = run_dir
        self._exits = exits
        self._now = now
        self._running: dict[str, _ServerInstance] = {}
        self._fork_servers: dict[Hashable, ForkServer] = {}
        self._fork_servers_lock = asyncio.Lock()
        # Inode and size of each log, when last read.
        self._log_stats: dict[str, tuple[int, int]] = {}

    def __contains__(self, process: str) -> bool:
        return process in self._running

    def names(self) -> list[str]:
        return list(self._running)

    def pid(self, process: str) -> int:
        return self._running[process].process.pid

    def marker(self, process: str) -> int | None:
        return self._running[process].tree.marker

    def trees(self) -> dict[str, ProcessTree]:
        return {name: each.tree for name, each in self._running.items() if not each.gone}

    def data_dir(self, process: str) -> str:
        path = (self._run_dir / "data" / process).absolute()
        path.mkdir(parents=True, exist_ok=True)
        return str(path)

    def wipe(self, process: str) -> None:
        shutil.rmtree(self._run_dir / "data" / process, ignore_errors=True)

    def damage(self, process: str, part: float) -> str | None:
        """Flip a bit in a data file of a dead process; see `CanCorruptFiles`."""
        found = (self._run_dir / "data" / process).rglob("*")
        files = [
            p for p in found if p.is_file() and not p.is_symlink() and "damaged-" not in p.name
        ]
        files = [p for p in files if STATE_DIR not in p.relative_to(self._run_dir).parts]
        size, path = max(((p.stat().st_size, p) for p in files), default=(0, Path()))
        if size and part < 0:
            path = Path(newest_segment(str(path), (str(p) for p in files if p.stat().st_size)))
            size = path.stat().st_size
        if not size:
            return None
        offset, bit = damaged_bit(size, part)
        before = path.stat()
        with path.open("r+b") as file:
            file.seek(offset)
            (byte,) = file.read(1)
            file.seek(offset)
            file.write(bytes([byte ^ bit]))
        # Restore the mtime. Bit rot does not change it, and a new mtime would look like a write
        # that bypassed the LD_PRELOAD library that injects disk faults.
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        return path.name

    async def start(self, spec: ProcessSpec, *prefix: str) -> None:
        """Start a process, wrapped in the command `prefix`. Raises `EnvironmentFailed`."""
        require_command_line(spec)
        # The record of the previous exit includes the log's length, so it must be complete before
        # the new process appends to the log.
        await self._await_exit_recorded(spec.name)
        marker = new_marker()
        logs = self._run_dir / "logs" / spec.node
        logs.mkdir(parents=True, exist_ok=True)
        folder = self.data_dir(spec.name)
        write_files(Path(folder), spec)
        try:
            log = RedactedLog(logs / f"{spec.name}.log", lambda: redactors().live_logs)
            with log as output:
                process = await self._spawn(spec, prefix, folder, output, marker)
        except OSError as e:
            raise start_error(spec, e.strerror) from e
        self._track_log(spec.name, logs / f"{spec.name}.log")
        running = self._running[spec.name] = _ServerInstance(spec, process, marker, log)
        running.watcher = asyncio.create_task(self._watch(running))

    async def _spawn(
        self, spec: ProcessSpec, prefix: Sequence[str], folder: str, log: int, marker: int
    ) -> _Process:
        env = variables_of(spec)
        if not prefix and can_fork(spec):
            server = await self._fork_server(tuple(spec.fork_after_imports), env)
            return await server.fork(spec, folder, log, marker)
        return await asyncio.create_subprocess_exec(
            *prefix,
            *spec.argv,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            cwd=folder,
            env=env,
            start_new_session=True,
            preexec_fn=prepare_child(os.getpid(), marker),
        )

    async def _fork_server(self, modules: tuple[str, ...], env: dict[str, str]) -> ForkServer:
        """Return the fork server for these modules and variables, and start it if necessary.

        Each set of variables needs its own fork server, because Python reads many only at start-up.
        """
        key = modules, frozenset(env.items())
        async with self._fork_servers_lock:
            if key not in self._fork_servers:
                log = self._run_dir / "logs" / "fork-server.log"
                self._fork_servers[key] = await ForkServer.open(modules, env, log)
            return self._fork_servers[key]

    @property
    def fork_server_ended(self) -> bool:
        """Whether a fork server has exited unexpectedly, which kills the processes it forked."""
        return any(server.ended for server in self._fork_servers.values())

    def _track_log(self, process: str, path: Path) -> None:
        with contextlib.suppress(OSError):
            self._log_stats.setdefault(process, (path.stat().st_ino, 0))

    async def _watch(self, running: _ServerInstance) -> None:
        """Record the exit of a server, and kill its remaining descendants."""
        code = await running.process.wait()
        expected = is_expected(code, killed=running.killed, terminated=running.terminated)
        exit = self._describe_exit(running, code, expected=expected)
        self._exits.append(exit)
        if code == 0 and not running.terminated and await _find_daemon(running):
            # The process only launched a daemon, so delete the record of its exit and watch the
            # daemon.
            launcher = exit.process, exit.time
            self._exits[:] = [e for e in self._exits if (e.process, e.time) != launcher]
            await _await_daemon_exit(running)
            # The daemon is not a child of the harness, so its exit code is unavailable.
            expected = running.killed or running.terminated
            exit = self._describe_exit(running, -signal.SIGKILL, expected=expected)
            self._exits.append(replace(exit, code_known=running.killed))
        running.server_pid, running.exited = running.process.pid, True
        if not running.killed and running.tree.members():
            await asyncio.sleep(LOG_FLUSH_S)
        await kill_and_wait(running.tree)
        running.log.finish()
        running.gone = True

    async def _await_exit_recorded(self, process: str) -> None:
        """If a process is dead, wait until its exit is recorded and its descendants are gone."""
        running = self._running.get(process)
        if running is not None and running.watcher is not None and self.state(process) == "dead":
            await asyncio.shield(running.watcher)

    def _describe_exit(self, running: _ServerInstance, code: int, *, expected: bool) -> Exit:
        name = running.spec.name
        log = self.log(name)
        lines = None if log is None else count_lines(log)
        return Exit(process=name, code=code, time=self._now(), expected=expected, log_lines=lines)

    # --- logs

    def tail(self, process: str, lines: int) -> str:
        return tail(self.log(process) or "", lines)

    async def logs(self) -> dict[str, str | None]:
        """Return the log of each process, after waiting for pending exits to be recorded."""
        for process in self.names():
            await self._await_exit_recorded(process)
        return {process: self.log(process) for process in self.names()}

    def log(self, process: str) -> str | None:
        """Return the real log of a process; None if its file was removed, replaced or truncated."""
        running = self._running[process]
        path = self._run_dir / "logs" / running.spec.node / f"{process}.log"
        try:
            text = running.log.read()
            found = path.stat()
        except OSError:
            return None
        before = self._log_stats.get(process, (found.st_ino, 0))
        if found.st_ino != before[0] or found.st_size < before[1]:
            return None
        self._log_stats[process] = found.st_ino, found.st_size
        return text

    # --- signals

    async def kill(self, process: str) -> int:
        """SIGKILL a process and its descendants; return its pid, once all have exited."""
        running = self._running[process]
        await self._kill(running)
        return running.process.pid

    async def _kill(self, running: _ServerInstance) -> None:
        if running.gone:
            return
        # A server that has already crashed must not count as killed by the harness.
        if running.server_pid is None or status(running.server_pid) is not None:
            running.killed = True
        await kill_and_wait(running.tree)
        if running.watcher is not None:
            await asyncio.shield(running.watcher)

    def terminate(self, process: str) -> None:
        """Send SIGTERM to a server, which must stop its descendants itself."""
        running = self._running[process]
        pid = running.server_pid
        # A server that has already crashed must not count as terminated by the harness.
        if pid is not None and not running.exited and status(pid) is not None:
            running.terminated = True
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGTERM)

    def expect_exit(self, process: str, *, expected: bool) -> None:
        self._running[process].terminated = expected

    async def pause(self, process: str) -> None:
        self._signal(process, signal.SIGSTOP)
        for _ in range(200):  # SIGSTOP is asynchronous, so poll for up to a second
            if self.state(process) != "running":
                return
            await asyncio.sleep(0.005)

    def resume(self, process: str) -> None:
        self._signal(process, signal.SIGCONT)

    def _signal(self, process: str, number: signal.Signals) -> None:
        running = self._running[process]
        if not running.gone:
            running.tree.signal(number)

    def state(self, process: str) -> str:
        running = self._running.get(process)
        if running is None or running.gone:
            return "dead"
        if running.server_pid is None:
            return "paused" if running.tree.is_stopped() else "running"
        server = status(running.server_pid)
        if server is None:
            # Until `_watch` has recorded the exit, the dead process may be a launcher whose daemon
            # is still running.
            undecided = not running.killed and not running.exited
            return "running" if undecided and running.tree.members() else "dead"
        return (
            "paused" if server.state in STOPPED_STATES and running.tree.is_stopped() else "running"
        )

    async def stop_all(self) -> None:
        """SIGKILL every process and its descendants."""
        await asyncio.gather(*map(self._kill, self._running.values()), return_exceptions=True)
        while self._fork_servers:
            await self._fork_servers.popitem()[1].close()


def local_trees(env: object) -> dict[str, ProcessTree]:
    """Return the live servers of an environment; none unless they are children of the harness."""
    return env.process_trees() if hasattr(env, "process_trees") else {}


async def kill_and_wait(tree: ProcessTree) -> None:
    """SIGKILL all members of a tree, and wait until they have released their files and ports."""
    deadline = time.monotonic() + KILL_TIMEOUT_S
    for pid in tree.signal(signal.SIGKILL):
        await _await_exit(pid, deadline, 0.002)


async def _await_exit(pid: int, deadline: float, poll_s: float) -> None:
    """Poll until a process exits or `time.monotonic()` reaches `deadline`.

    The process need not be a child of the harness.
    """
    while time.monotonic() < deadline:
        if status(pid) is None:
            return
        await asyncio.sleep(poll_s)


async def _find_daemon(running: _ServerInstance) -> bool:
    """Wait for a descendant of an exited launcher to listen, and treat it as the server.

    Returns whether such a daemon was found. Other descendants do not count, because a server that
    shuts down may leave some behind.
    """
    running.server_pid = None
    deadline = time.monotonic() + DAEMON_START_TIMEOUT_S
    while (members := running.tree.members()) and time.monotonic() < deadline:
        running.server_pid = next(iter(listening_pids(among=members)), None)
        if running.server_pid is not None:
            return True
        await asyncio.sleep(POLL_S)
    return False


async def _await_daemon_exit(running: _ServerInstance) -> None:
    """Wait until a daemon exits. If it listens before its second fork, follow it to its child."""
    deadline = time.monotonic() + DAEMON_FORK_S
    while running.server_pid is not None:
        await _await_exit(running.server_pid, math.inf, POLL_S)
        if running.killed or running.terminated or time.monotonic() > deadline:
            return
        running.server_pid = next(iter(listening_pids(among=running.tree.members())), None)


def was_killed(code: int) -> bool:
    """Return whether an exit code means SIGKILL, as the kernel or a shell reports it.

    With any other code, a process that the harness tried to kill had already exited.
    """
    return code in (-9, 128 + 9)


def is_expected(code: int, *, killed: bool, terminated: bool) -> bool:
    """Return whether the harness's SIGKILL or SIGTERM explains an exit code.

    After SIGTERM, any code other than success or that signal means that the shutdown failed.
    """
    return (killed and was_killed(code)) or (terminated and code in (0, -15, 128 + 15))


def count_lines(log: str) -> int:
    """Return the number of lines for `Exit.log_lines`; an unfinished last line counts."""
    return log.count("\n") + (bool(log) and not log.endswith("\n"))


def variables_of(spec: ProcessSpec) -> dict[str, str]:
    """Return all environment variables of a local process."""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(spec.unset_prefixes)}
    return {**inherited, **spec.env}


def write_files(folder: Path, spec: ProcessSpec) -> None:
    """Write the files of a `ProcessSpec`, readable only by their owner."""
    for name, content in spec.files.items():
        file = folder / name
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        file.touch(mode=0o600)
        file.write_bytes(content)


def tail(text: str, lines: int) -> str:
    """Return the last lines of a log, without warnings and without Redis's line prefixes."""
    shown = [line for line in redact_evidence(text).strip().splitlines() if "WARNING" not in line]
    return " | ".join(line.partition("# ")[2] or line for line in shown[-lines:])
