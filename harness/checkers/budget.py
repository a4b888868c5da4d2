"""Limits on work, time, memory and detail for checkers."""

import os
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final

POLL_INTERVAL_S: Final = 0.02
REPEAT_INTERRUPT_S: Final = 0.5  # wait before raising again if `BudgetExceeded` was swallowed
# The C++ linearizability search stops by itself at the limit. The timer interrupts a check only at
# this multiple of the limit, which gives the search time to do so.
GRACE_FACTOR: Final = 1.1
MAX_DETAILED_FINDINGS: Final = 20  # violations stored in detail; the rest are only counted
# A hunt raises the limit to compare every violation with the symptoms of an accepted bug.
DETAILED_FINDINGS = ContextVar("detailed findings", default=MAX_DETAILED_FINDINGS)


class BudgetExceeded(BaseException):
    """A check has exceeded its limit. The argument is `time` or `memory`.

    This is a `BaseException` because it may be raised inside a user's model, where `except
    Exception` must not swallow it.
    """


class WorkBudget:
    """A reproducible limit on the work and the memory of all searches of one check.

    Attributes:
        left: The remaining units of work; not positive once the budget is exhausted.
        bytes: The memory for the states of searches.
        used_bytes: The estimated size of the states that may still be in memory.
    """

    def __init__(self, units: int = sys.maxsize, bytes_: int = 1 << 30) -> None:
        self.left, self.bytes = units, bytes_
        self.used_bytes = 0

    def spend(self, units: int) -> None:
        self.left -= units

    def share(self, fraction: float, at_most: int = sys.maxsize) -> BudgetShare:
        """Return a part of the remaining work, so that one step cannot starve the later steps."""
        return BudgetShare(self, max(0, self.left - min(int(self.left * fraction), at_most)))


class BudgetShare:
    """The work that a step may spend until only `reserved` units of the budget remain."""

    def __init__(self, budget: WorkBudget, reserved: int) -> None:
        self._budget, self._reserved = budget, reserved
        self.spend = budget.spend

    @property
    def left(self) -> int:
        return self._budget.left - self._reserved


class Meter:
    """Measures the elapsed time and the growth of resident memory against limits.

    Both are counted from the meter's creation. A limit of None is unlimited.
    """

    def __init__(self, seconds: float | None = None, bytes_: int | None = None) -> None:
        self._began = time.monotonic()
        self._seconds = seconds
        self._bytes = bytes_
        self._initial_resident_bytes = _resident_bytes() if bytes_ is not None else 0
        self._polled_at = 0.0
        self._used_bytes = 0

    def seconds_left(self) -> float | None:
        """Return the time that remains, None if there is no limit."""
        return None if self._seconds is None else self._began + self._seconds - time.monotonic()

    def over(self, grace: float = 1.0) -> str | None:
        """Return `time` or `memory` if that resource exceeds `grace` times its limit, else None."""
        now = time.monotonic()
        if self._seconds is not None and now - self._began > grace * self._seconds:
            return "time"
        if self._bytes is None:
            return None
        if now > self._polled_at + POLL_INTERVAL_S:
            self._polled_at, self._used_bytes = (
                now,
                _resident_bytes() - self._initial_resident_bytes,
            )
        return "memory" if self._used_bytes > grace * self._bytes else None


class enforce_limits:
    """A context manager that raises `BudgetExceeded` in its body soon after a limit is exceeded.

    It uses SIGALRM, so it can interrupt only the main thread. Code in this file, and code called
    from it, is never interrupted: an interrupted `__exit__` would leave the timer running and abort
    later checks.
    """

    def __init__(self, seconds: float | None, bytes_: int | None) -> None:
        self._meter = Meter(seconds, bytes_)
        self._unlimited = seconds is None and bytes_ is None
        self._previous_signal_state: tuple[Any, tuple[float, float], Any] | None = None

    def __enter__(self) -> Meter:
        if not self._unlimited and threading.current_thread() is threading.main_thread():
            previous_hook = sys.unraisablehook
            handler: Any = signal.signal(signal.SIGALRM, self._on_timer)
            timer = signal.setitimer(signal.ITIMER_REAL, POLL_INTERVAL_S, POLL_INTERVAL_S)
            self._previous_signal_state = handler, timer, previous_hook
            sys.unraisablehook = _ignoring_interrupts(previous_hook)
        return self._meter

    def __exit__(self, *_: object) -> None:
        if self._previous_signal_state is not None:
            handler, timer, previous_hook = self._previous_signal_state
            sys.unraisablehook = previous_hook
            signal.setitimer(signal.ITIMER_REAL, *timer)
            signal.signal(signal.SIGALRM, handler)

    def _on_timer(self, number: int, frame: FrameType | None) -> None:
        while frame is not None:
            if frame.f_code.co_filename == __file__:
                return  # the timer fires again soon
            frame = frame.f_back
        if (resource_name := self._meter.over(GRACE_FACTOR)) is not None:
            signal.setitimer(signal.ITIMER_REAL, REPEAT_INTERRUPT_S, REPEAT_INTERRUPT_S)
            raise BudgetExceeded(resource_name)


def _ignoring_interrupts(previous_hook: Callable[[Any], object]) -> Callable[[Any], object]:
    """Return an unraisable hook that ignores `BudgetExceeded`.

    An interrupt that is raised inside a finalizer is swallowed. That needs no report, because the
    timer raises another.
    """

    def ignore(error: Any) -> None:
        if not isinstance(error.exc_value, BudgetExceeded):
            previous_hook(error)

    return ignore


def _resident_bytes() -> int:
    """Return the resident memory in bytes, or the peak on systems without /proc."""
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        # `ru_maxrss` is in bytes on macOS, and in kilobytes elsewhere.
        return peak if sys.platform == "darwin" else peak * 1024
