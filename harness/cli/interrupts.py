"""Ctrl-C during a run: the first ends the run and leads to a verdict, the second stops at once."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

# `timeout` and `uv run` deliver one interruption twice: to the process and to its group.
SAME_PRESS_S: Final = 0.1


class Interrupts:
    """Counts SIGINTs. This context manager restores the previous signal handler at its end.

    asyncio and the simulator install their handlers, which cancel the run, only if they find
    Python's default handler. The counting handler must therefore be installed from within the run,
    in front of theirs: pass `listen` to the run as a listener.

    Attributes:
        count: The number of times that Ctrl-C was pressed.
    """

    def __init__(self, on_first: Callable[[], None]) -> None:
        """`on_first` is called in the signal handler, so it must not print or take a lock."""
        self.count = 0
        self._on_first = on_first
        self._first_at = 0.0
        self._original = signal.getsignal(signal.SIGINT)
        self._next: Callable[[int, FrameType | None], Any] | None = None
        self._enabled = (
            threading.current_thread() is threading.main_thread()
            and self._original is signal.default_int_handler
        )
        self._listening = self._enabled

    def __enter__(self) -> Interrupts:
        return self

    def __exit__(self, *error: object) -> None:
        if self._enabled:
            signal.signal(signal.SIGINT, self._original)

    def listen(self, event: object) -> None:
        """At the first event of the run, begin to count the signals that cancel it."""
        if self._listening:
            self._listening = False
            handler = signal.getsignal(signal.SIGINT)
            if callable(handler):
                self._next = handler
                signal.signal(signal.SIGINT, self._handle)

    def before_checking(self) -> None:
        """Let the checks finish despite a first Ctrl-C. Raises `KeyboardInterrupt` if there has
        been a second one."""
        if self._enabled:
            self._next = None
            signal.signal(signal.SIGINT, self._handle)
        if self.count > 1:
            raise KeyboardInterrupt

    def _handle(self, number: int, frame: FrameType | None) -> None:
        now = os.times().elapsed  # a simulation replaces the clocks of the module `time`
        if self.count == 1 and now - self._first_at < SAME_PRESS_S:
            return
        self.count += 1
        if self.count > 1:
            raise KeyboardInterrupt
        self._first_at = now
        self._on_first()
        if self._next is not None:
            self._next(number, frame)
