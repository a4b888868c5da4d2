"""Ends a simulated process that never returns to the event loop.

Virtual time stands still meanwhile, so no time-out of the run would end it. The processor's own
timer does. When that happens depends on the machine, but a run that gets there has no other end.
"""

from __future__ import annotations

import contextlib
import inspect
import signal
import threading
from collections.abc import Iterator
from types import CodeType, FrameType
from typing import Final

from harness.simulation.process import PROCESS

HANGS_S = 15.0  # of processor time in one call; twice that may pass until it is noticed
_RESUMED: Final = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR


@contextlib.contextmanager
def watchdog(loop: CodeType) -> Iterator[None]:
    """Within the block, end a process whose call hangs. `loop`: the function that makes the calls.
    Signals reach only the main thread, so in others nothing is done."""
    is_free = signal.getsignal(signal.SIGVTALRM) is signal.SIG_DFL
    if threading.current_thread() is not threading.main_thread() or not is_free:
        yield
        return
    before: FrameType | None = None

    def look(number: int, frame: FrameType | None) -> None:
        nonlocal before
        call, before = before, _call(frame, loop) if PROCESS.get() is not None else None
        if frame is not None and call is not None and call is before:
            raise SystemExit(f"hangs in {frame.f_code.co_qualname}, and was ended")

    signal.signal(signal.SIGVTALRM, look)
    signal.setitimer(signal.ITIMER_VIRTUAL, HANGS_S, HANGS_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)


def _call(frame: FrameType | None, loop: CodeType) -> FrameType | None:
    """Return the outermost frame below the loop that ends with the step; a coroutine has the same
    frame in many steps."""
    found = None
    while frame is not None and frame.f_code is not loop:
        found = found if frame.f_code.co_flags & _RESUMED else frame
        frame = frame.f_back
    return found
