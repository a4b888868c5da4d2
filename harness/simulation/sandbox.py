"""Isolates a simulated run from the real machine.

Functions that bypass the asyncio loop are patched while a simulation runs: clocks and entropy come
from the simulation, threads and blocking calls raise. An audit hook catches the rest: sockets and
subprocesses raise for all code, files for simulated processes only (the harness itself writes its
history). Calls in C can't be intercepted: `datetime.now()`, `os.stat`, `Lock.acquire(timeout=…)`,
or a name bound before (`from time import time`). For our own servers ruff and
tests/repository/test_tidy.py ban such calls; `harness replay` detects them in any target.
"""

import contextlib
import inspect
import linecache
import os
import random
import select
import signal
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from types import CodeType, FrameType
from typing import Any, Final, NoReturn

from harness.native._core import NANOS, Clock
from harness.simulation.loop import SimulatedLoop, SimulationEscape
from harness.simulation.process import PROCESS

# Audit events that raise for all code.
_REFUSED_EVENTS = frozenset(
    {
        "socket.__new__",
        "socket.connect",
        "socket.bind",
        "socket.getaddrinfo",
        "socket.gethostbyname",
        "subprocess.Popen",
        "os.system",
        "os.fork",
        "os.forkpty",
        "os.posix_spawn",
        "os.exec",
        "_thread.start_new_thread",
        "time.sleep",
    }
)
# Audit events that raise for simulated processes only.
_REFUSED_TO_PROCESSES = frozenset(
    {
        "open",
        "os.chmod",
        "os.chown",
        "os.link",
        "os.symlink",
        "os.utime",
        "sqlite3.connect",
        "os.listdir",
        "os.mkdir",
        "os.remove",
        "os.rename",
        "os.rmdir",
        "os.scandir",
        "os.truncate",
        "os.kill",
        "os.chdir",
    }
)
Patch = tuple[Any, str, Any]  # (module or object, attribute name, replacement value)
# What the module `subprocess` needs to wait with a timeout. It has its own reference to the clock.
_REAL_WAITS: list[Patch] = [(time, "sleep", time.sleep)]
_running_loops: list[SimulatedLoop] = []  # the loop of the running simulation, if any
_hooked = False


def _audit_hook(event: str, args: tuple[Any, ...]) -> None:
    if not _running_loops:
        return
    if event in _REFUSED_EVENTS:
        raise SimulationEscape(f"{event}{args!r:.200}")
    if event in _REFUSED_TO_PROCESSES and PROCESS.get() is not None and not _is_reading_source():
        raise SimulationEscape(f"{event}{args!r:.200}: use host.disk for files")


def _is_reading_source() -> bool:
    """Return whether source code is being read for an import, a traceback or coverage.py."""
    frame: Any = sys._getframe(2)
    while frame is not None:
        if "importlib" in frame.f_code.co_filename or frame.f_globals is linecache.__dict__:
            return True
        # Since Python 3.14, coverage.py parses each file when its first branch executes. Its other
        # modules are not exempt, because `coverage run` is at the bottom of every stack.
        if frame.f_globals.get("__name__") == "coverage.sysmon":
            return True
        frame = frame.f_back
    return False


def _refusing_function(name: str) -> Callable[..., NoReturn]:
    def refuse(*args: Any, **kwargs: Any) -> NoReturn:
        raise SimulationEscape(name)

    return refuse


@contextlib.contextmanager
def sandbox(loop: SimulatedLoop, seed: str) -> Iterator[None]:
    """Take time and randomness from the simulation, and block other access to the machine."""
    global _hooked
    # An audit hook cannot be removed, so it is installed once and does nothing between runs.
    if not _hooked:
        sys.addaudithook(_audit_hook)
        _hooked = True
    patches = [*_clock_patches(loop), *_entropy_patches(seed), *_BLOCKING_CALL_PATCHES]
    with _patched(patches), _seeded_global_random(f"{seed}/global"):
        _running_loops.append(loop)
        try:
            yield
        finally:
            _running_loops.remove(loop)


@contextlib.contextmanager
def outside_sandbox() -> Iterator[None]:
    """Permit files, sockets, processes and real waits, for the management of real servers."""
    loops = _running_loops.copy()
    _running_loops.clear()
    try:
        with _patched(_REAL_WAITS):
            yield
    finally:
        _running_loops.extend(loops)


def _clock_patches(loop: SimulatedLoop) -> list[Patch]:
    """Return patches that make `time` read the caller's simulated clock, in UTC."""

    def clock() -> Clock:
        process = PROCESS.get()
        return loop.clock if process is None else process.machine.clock

    def monotonic_ns() -> int:
        return clock().count(loop.events.now)

    def wall() -> int:
        return clock().wall(loop.events.now)

    def gettime_ns(number: int) -> int:
        return wall() if number == time.CLOCK_REALTIME else monotonic_ns()

    gmtime, strftime, asctime = time.gmtime, time.strftime, time.asctime

    def date(seconds: float | None = None) -> time.struct_time:
        return gmtime(wall() / NANOS if seconds is None else seconds)

    patches: list[Patch] = [
        (time, "time", lambda: wall() / NANOS),
        (time, "time_ns", wall),
        (time, "clock_gettime", lambda number: gettime_ns(number) / NANOS),
        (time, "clock_gettime_ns", gettime_ns),
        (time, "gmtime", date),
        (time, "localtime", date),
        (time, "ctime", lambda seconds=None: asctime(date(seconds))),
        (time, "asctime", lambda when=None: asctime(when or date())),
        (time, "strftime", lambda form, when=None: strftime(form, when or date())),
    ]
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        patches.append((time, name, lambda: monotonic_ns() / NANOS))
        patches.append((time, f"{name}_ns", monotonic_ns))
    return patches


def _entropy_patches(seed: str) -> list[Patch]:
    """Return patches that give each process, and the harness, its own seeded entropy."""
    rng = random.Random(f"{seed}/entropy")

    def entropy(size: int, flags: int = 0) -> bytes:
        process = PROCESS.get()
        return (rng if process is None else process.entropy).randbytes(size)

    class SeededRandom(random.Random):
        """A `Random` whose default seed comes from the simulation instead of the machine."""

        def __init__(self, x: Any = None) -> None:
            super().__init__(entropy(32) if x is None else x)

        def seed(self, a: Any = None, version: int = 2) -> None:
            super().seed(entropy(32) if a is None else a, version)

    shared = random.seed

    def reseed(a: Any = None, version: int = 2) -> None:
        shared(entropy(32) if a is None else a, version)

    patches: list[Patch] = [
        (os, "urandom", entropy),
        (random, "_urandom", entropy),  # used by SystemRandom and by the secrets module
        (random, "Random", SeededRandom),
        (random, "seed", reseed),
        (uuid, "_generate_time_safe", None),  # uuid1 would call libuuid
        (uuid, "_node", 0x020000000001),
        (uuid, "_last_timestamp", None),
        (os, "getpid", lambda: 1),
    ]
    if hasattr(os, "getrandom"):
        patches.append((os, "getrandom", entropy))
    return patches


_BLOCKING_CALL_PATCHES: list[Patch] = [
    (owner, name, _refusing_function(f"{where}.{name}"))
    for owner, where, name in (
        (time, "time", "sleep"),
        (threading.Thread, "threading.Thread", "start"),
        (threading.Condition, "threading.Condition", "wait"),
        (select, "select", "select"),
        (select, "select", "poll"),
        (select, "select", "epoll"),
        (socket, "socket", "gethostname"),
    )
    if hasattr(owner, name)
]


@contextlib.contextmanager
def _patched(patches: list[Patch]) -> Iterator[None]:
    saved = [(owner, name, getattr(owner, name)) for owner, name, _ in patches]
    try:
        for owner, name, value in patches:
            setattr(owner, name, value)
        yield
    finally:
        for owner, name, value in saved:
            setattr(owner, name, value)


@contextlib.contextmanager
def _seeded_global_random(seed: str) -> Iterator[None]:
    """Seed the global `random` module within the block, as libraries such as redis-py use it."""
    state = random.getstate()
    random.setstate(random.Random(seed).getstate())
    try:
        yield
    finally:
        random.setstate(state)


# The watchdog stops a simulated process that never returns to the event loop. Virtual time stands
# still meanwhile, so no timeout of the run would fire; a CPU timer does. When it fires depends on
# the machine, but such a run would otherwise never end.

HANG_TIMEOUT_S = 15.0  # CPU time in one callback; detection may take twice as long
_RESUMABLE_CODE_FLAGS: Final = (
    inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
)


@contextlib.contextmanager
def watchdog(loop: CodeType) -> Iterator[None]:
    """Terminate any simulated process whose callback hangs.

    Signals reach only the main thread, so in other threads this does nothing.

    Args:
        loop: The code object of the function that runs the callbacks.
    """
    is_free = signal.getsignal(signal.SIGVTALRM) is signal.SIG_DFL
    if threading.current_thread() is not threading.main_thread() or not is_free:
        yield
        return
    before: FrameType | None = None

    def on_timer(number: int, frame: FrameType | None) -> None:
        nonlocal before
        call, before = before, _step_frame(frame, loop) if PROCESS.get() is not None else None
        # If the timer fires twice within the same event loop callback, that callback has run for a
        # whole timeout.
        if frame is not None and call is not None and call is before:
            raise SystemExit(f"hangs in {frame.f_code.co_qualname}, and was ended")

    signal.signal(signal.SIGVTALRM, on_timer)
    signal.setitimer(signal.ITIMER_VIRTUAL, HANG_TIMEOUT_S, HANG_TIMEOUT_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)


def _step_frame(frame: FrameType | None, loop: CodeType) -> FrameType | None:
    """Return the outermost non-coroutine frame that `loop` called, directly or indirectly.

    That frame identifies one callback of the event loop. A coroutine's frame would not, because it
    lasts for many callbacks.
    """
    found = None
    while frame is not None and frame.f_code is not loop:
        found = found if frame.f_code.co_flags & _RESUMABLE_CODE_FLAGS else frame
        frame = frame.f_back
    return found
