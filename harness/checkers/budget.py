"""The time and the memory that a check may take."""

from __future__ import annotations

import os
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

LOOKS_S: Final = 0.02  # between two looks at the memory
AGAIN_S: Final = 0.5  # between two interruptions
GRACE: Final = 1.1  # what a search of the native core, which ends by itself, may take more


class Spent(BaseException):
    """What was given for a check is used up: `time` or `memory`. As it may be raised in a model of
    the user's, `except Exception` must not swallow it."""


class Meter:
    """Tells whether this process has used more than it was given since the meter was made. None: no
    limit. Memory is the resident set."""

    def __init__(self, seconds: float | None = None, bytes_: int | None = None) -> None:
        self._began = time.monotonic()
        self._seconds = seconds
        self._bytes = bytes_
        self._before = _resident() if bytes_ is not None else 0
        self._looked = 0.0
        self._used = 0

    def seconds_left(self) -> float | None:
        """Return the time that remains, None if there is no limit."""
        return None if self._seconds is None else self._began + self._seconds - time.monotonic()

    def over(self, grace: float = 1.0) -> str | None:
        """Return `time` or `memory` if more than `grace` times that is used, else None."""
        now = time.monotonic()
        if self._seconds is not None and now - self._began > grace * self._seconds:
            return "time"
        if self._bytes is None:
            return None
        if now > self._looked + LOOKS_S:
            self._looked, self._used = now, _resident() - self._before
        return "memory" if self._used > grace * self._bytes else None


class limited:
    """A context that raises `Spent` in the code inside soon after it has used more than it was
    given. Only the main thread can be interrupted.

    Code of this file, and what it calls, is never interrupted: else the limit of one check might
    stand for ever, and end others.
    """

    def __init__(self, seconds: float | None, bytes_: int | None) -> None:
        self._meter = Meter(seconds, bytes_)
        self._unlimited = seconds is None and bytes_ is None
        self._before: tuple[Any, tuple[float, float], Any] | None = None

    def __enter__(self) -> Meter:
        if not self._unlimited and threading.current_thread() is threading.main_thread():
            told = sys.unraisablehook
            handler: Any = signal.signal(signal.SIGALRM, self._look)
            timer = signal.setitimer(signal.ITIMER_REAL, LOOKS_S, LOOKS_S)
            self._before = handler, timer, told
            sys.unraisablehook = _ignoring(told)
        return self._meter

    def __exit__(self, *_: object) -> None:
        if self._before is not None:
            handler, timer, told = self._before
            sys.unraisablehook = told
            signal.setitimer(signal.ITIMER_REAL, *timer)
            signal.signal(signal.SIGALRM, handler)

    def _look(self, number: int, frame: FrameType | None) -> None:
        while frame is not None:
            if frame.f_code.co_filename == __file__:
                return  # it looks again soon
            frame = frame.f_back
        if (what := self._meter.over(GRACE)) is not None:
            signal.setitimer(signal.ITIMER_REAL, AGAIN_S, AGAIN_S)  # if this one is swallowed
            raise Spent(what)


def _ignoring(told: Callable[[Any], object]) -> Callable[[Any], object]:
    """Return a hook that says nothing of an interruption that met a finalizer, which swallows it:
    another comes."""

    def ignore(error: Any) -> None:
        if not isinstance(error.exc_value, Spent):
            told(error)

    return ignore


def _resident() -> int:
    """Return the resident memory in bytes; where only the most so far is known, that."""
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return most if sys.platform == "darwin" else most * 1024
