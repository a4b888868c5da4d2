"""Processes of this machine: started in a folder of their own, killed, paused, and their output.

Signals go to the whole group of a process, as a server that ends may leave a child that holds its
port. Linux kills the processes when the harness ends, however it does.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from harness.environments.preload.orders import OWN
from harness.environments.protocol import Exit, ProcessSpec, damaged_bit
from harness.errors import EnvironmentFailed

_PR_SET_PDEATHSIG = 1


def _dies_with(parent: int) -> Callable[[], None]:
    """Return a function for the child to call: Linux kills it when the harness (`parent`) ends,
    and it exits if the harness already has."""

    def ask_the_kernel() -> None:
        if sys.platform == "linux":
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != parent:
                os._exit(1)

    return ask_the_kernel


class _Running:
    def __init__(self, spec: ProcessSpec, process: asyncio.subprocess.Process) -> None:
        self.spec = spec
        self.process = process
        self.killed = False
        self.watcher: asyncio.Task[None] | None = None


class Processes:
    """The real processes of a run. `now`: the time of the run, in nanoseconds."""

    def __init__(self, run_dir: Path, exits: list[Exit], now: Callable[[], int]) -> None:
        self._run_dir = run_dir
        self._exits = exits
        self._now = now
        self._running: dict[str, _Running] = {}
        self._logged: dict[str, tuple[int, int]] = {}  # inode and size of each log, when last read

    def __contains__(self, process: str) -> bool:
        return process in self._running

    def names(self) -> list[str]:
        return list(self._running)

    def pid(self, process: str) -> int:
        return self._running[process].process.pid

    def data_dir(self, process: str) -> str:
        path = (self._run_dir / "data" / process).absolute()
        path.mkdir(parents=True, exist_ok=True)
        return str(path)

    def wipe(self, process: str) -> None:
        shutil.rmtree(self._run_dir / "data" / process, ignore_errors=True)

    def damage(self, process: str, part: float) -> str | None:
        """Flip a bit of the data of a dead process, see `CanDamage`."""
        found = (self._run_dir / "data" / process).rglob("*")
        files = [p for p in found if p.is_file() and "damaged-" not in p.name]
        files = [p for p in files if OWN not in p.relative_to(self._run_dir).parts]
        size, path = max(((p.stat().st_size, p) for p in files), default=(0, Path()))
        if not size:
            return None
        place, bit = damaged_bit(size, part)
        with path.open("r+b") as file:
            file.seek(place)
            (byte,) = file.read(1)
            file.seek(place)
            file.write(bytes([byte ^ bit]))
        return path.name

    async def start(self, spec: ProcessSpec, *prefix: str) -> None:
        """Start a process. `prefix`: the command before its own. Raises `EnvironmentFailed`."""
        if not spec.argv:
            raise EnvironmentFailed(f"{spec.name} can't run as a real process")
        logs = self._run_dir / "logs" / spec.node
        logs.mkdir(parents=True, exist_ok=True)
        folder = self.data_dir(spec.name)
        write_files(Path(folder), spec)
        try:
            with (logs / f"{spec.name}.log").open("ab") as log:
                process = await asyncio.create_subprocess_exec(
                    *prefix,
                    *spec.argv,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=subprocess.STDOUT,
                    cwd=folder,
                    env={**os.environ, **spec.env},
                    start_new_session=True,
                    preexec_fn=_dies_with(os.getpid()),
                )
        except OSError as e:
            raise EnvironmentFailed(f"{spec.name}: can't run {spec.argv[0]}: {e.strerror}") from e
        self._log_began(spec.name, logs / f"{spec.name}.log")
        running = self._running[spec.name] = _Running(spec, process)
        running.watcher = asyncio.create_task(self._watch(running))

    def _log_began(self, process: str, path: Path) -> None:
        with contextlib.suppress(OSError):
            self._logged.setdefault(process, (path.stat().st_ino, 0))

    async def _watch(self, running: _Running) -> None:
        code = await running.process.wait()
        self._exits.append(
            Exit(process=running.spec.name, code=code, time=self._now(), expected=running.killed)
        )

    # --- what they print

    def tail(self, process: str, lines: int) -> str:
        return tail(self.log(process) or "", lines)

    def log(self, process: str) -> str | None:
        """Return what a process has logged; None if its file is gone, or was cut short."""
        running = self._running[process]
        path = self._run_dir / "logs" / running.spec.node / f"{process}.log"
        try:
            found = path.stat()
            text = path.read_text(errors="replace")
        except OSError:
            return None
        before = self._logged.get(process, (found.st_ino, 0))
        if found.st_ino != before[0] or found.st_size < before[1]:
            return None
        self._logged[process] = found.st_ino, found.st_size
        return text

    # --- signals

    async def kill(self, process: str) -> int:
        """SIGKILL the process group; return its id, once its leader has ended."""
        running = self._running[process]
        running.killed = True
        self._signal(running, signal.SIGKILL)
        if running.watcher is not None:
            await running.watcher
        return running.process.pid

    async def pause(self, process: str) -> None:
        self._signal(self._running[process], signal.SIGSTOP)
        for _ in range(200):  # a stop takes effect with a short delay
            if self.state(process) != "running":
                return
            await asyncio.sleep(0.005)

    def resume(self, process: str) -> None:
        self._signal(self._running[process], signal.SIGCONT)

    @staticmethod
    def _signal(running: _Running, number: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(running.process.pid, number)

    def state(self, process: str) -> str:
        running = self._running.get(process)
        if running is None or running.process.returncode is not None:
            return "dead"
        state = _process_state(running.process.pid)
        if state in ("", "Z"):
            return "dead"
        return "paused" if state in ("T", "t") else "running"

    async def stop_all(self) -> None:
        """SIGKILL every process group, also of leaders that have ended."""
        for running in self._running.values():
            running.killed = running.killed or running.process.returncode is None
            self._signal(running, signal.SIGKILL)  # a dead server may have left a child
        watchers = [r.watcher for r in self._running.values() if r.watcher is not None]
        await asyncio.gather(*watchers, return_exceptions=True)


def write_files(folder: Path, spec: ProcessSpec) -> None:
    """Write the files of a process, which its owner alone may read."""
    for name, content in spec.files.items():
        file = folder / name
        file.touch(mode=0o600)
        file.write_bytes(content)


def tail(text: str, lines: int) -> str:
    """Return the last lines of a log, without warnings and the heads that Redis gives them."""
    shown = [line for line in text.strip().splitlines() if "WARNING" not in line]
    return " | ".join(line.partition("# ")[2] or line for line in shown[-lines:])


def _process_state(pid: int) -> str:
    """Return the kernel's state letter of a process; "" if it does not exist."""
    if Path("/proc/self/stat").exists():
        try:
            return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
        except OSError:  # it ended before or while it was read
            return ""
    ps = ["ps", "-o", "stat=", "-p", str(pid)]
    return subprocess.run(ps, capture_output=True, text=True, check=False).stdout.strip()[:1]
