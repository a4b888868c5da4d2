"""Handles Ctrl-C during a run.

The first Ctrl-C ends the run early but still produces a verdict. The second stops the harness
immediately. Checking a recording can take minutes, and a CI runner sends only one signal, so the
first Ctrl-C aborts that check unless it is about to finish.
"""

import os
import signal
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

from harness.running.events import PhaseBegan

# `timeout` and `uv run` deliver one Ctrl-C twice, to the process and to its process group. Two
# signals within this time count as one.
DUPLICATE_SIGINT_WINDOW_S: Final = 0.1
CHECK_GRACE_S: Final = 0.5  # for the check of a recording to finish after the first Ctrl-C


class Interrupts:
    """Counts SIGINTs during a run, and restores the previous signal handler on exit.

    asyncio and the simulator install their handlers, which cancel the run, only if they find
    Python's default handler. The counting handler must therefore be installed from within the run,
    in front of their handlers: pass `listen` to the run as a listener.

    Attributes:
        count: The number of times that Ctrl-C was pressed.
    """

    def __init__(self, on_first: Callable[[], None]) -> None:
        """Prepare to count SIGINTs.

        Args:
            on_first: Called at the first Ctrl-C. It runs in the signal handler, so it must not
                print or take a lock.
        """
        self.count = 0
        self._on_first = on_first
        self._first_at = 0.0
        self._original = signal.getsignal(signal.SIGINT)
        self._chained_handler: Callable[[int, FrameType | None], Any] | None = None
        # Only the main thread may set signal handlers, and a custom handler is left in place.
        self._enabled = (
            threading.current_thread() is threading.main_thread()
            and self._original is signal.default_int_handler
        )
        self._listening = self._enabled
        self._has_recording = self._is_checking_recording = self._must_abort_check = False
        self._abort_timer: threading.Timer | None = None

    def __enter__(self) -> Interrupts:
        return self

    def __exit__(self, *error: object) -> None:
        self._set_checking(False)
        if self._enabled:
            signal.signal(signal.SIGINT, self._original)

    def listen(self, event: object) -> None:
        """Install the counting SIGINT handler when the run emits its first event."""
        if isinstance(event, PhaseBegan):
            self._has_recording |= event.phase == "read-traffic"
            self._set_checking(event.phase == "parse-traffic")
        if self._listening:
            self._listening = False
            handler = signal.getsignal(signal.SIGINT)
            if callable(handler):
                self._chained_handler = handler
                signal.signal(signal.SIGINT, self._handle_sigint)

    def before_checking(self) -> None:
        """Let the checks start after the first Ctrl-C.

        Raises `KeyboardInterrupt` if Ctrl-C has already been pressed twice.
        """
        if self._enabled:
            self._chained_handler = None
            signal.signal(signal.SIGINT, self._handle_sigint)
        if self.count > 1:
            raise KeyboardInterrupt
        self._set_checking(self._has_recording)

    def _set_checking(self, is_checking: bool) -> None:
        """Schedule or cancel the abort, which must not interrupt the stopping of the servers."""
        self._is_checking_recording = is_checking
        if self._abort_timer is not None:
            self._abort_timer.cancel()
        if is_checking and self._must_abort_check and self.count == 1:
            arguments = threading.get_ident(), signal.SIGINT
            self._abort_timer = threading.Timer(CHECK_GRACE_S, signal.pthread_kill, arguments)
            self._abort_timer.start()

    def _handle_sigint(self, number: int, frame: FrameType | None) -> None:
        now = os.times().elapsed  # the simulator replaces the clocks of the `time` module
        if self.count == 1 and now - self._first_at < DUPLICATE_SIGINT_WINDOW_S:
            return
        self.count += 1
        self._must_abort_check = self._has_recording
        self._set_checking(self._is_checking_recording)
        if self.count > 1:
            raise KeyboardInterrupt
        self._first_at = now
        self._on_first()
        if self._chained_handler is not None:
            self._chained_handler(number, frame)
