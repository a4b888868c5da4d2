"""Keeps the harness and the simulated servers on one CPU.

Only one of them runs at a time, and waking a process on another CPU costs more than a typical turn.
Runs in parallel must not stay on the same CPU, so the choice is regularly left to the kernel again.
"""

import contextlib
import ctypes
import os
from typing import Final

TURNS_PER_CHOICE: Final = 2000


class SharedCpu:
    """Pins the calling thread to a CPU, and tells the servers which one to follow it to."""

    def __init__(self) -> None:
        self._current_cpu = ctypes.CDLL(None).sched_getcpu
        self._allowed = os.sched_getaffinity(0)
        self._cpu = -1
        self._turns = 0

    def for_next_turn(self) -> int:
        """Return the CPU on which the server should take its next turn, or -1 for any."""
        self._turns += 1
        phase = self._turns % TURNS_PER_CHOICE
        if phase == 0:
            self.release()  # when this turn ends, the kernel wakes this thread on an idle CPU
        elif phase == 1:
            self._cpu = self._current_cpu()
            with contextlib.suppress(OSError, ValueError):  # only the speed depends on it
                os.sched_setaffinity(0, {self._cpu})
        return self._cpu

    def release(self) -> None:
        with contextlib.suppress(OSError):
            os.sched_setaffinity(0, self._allowed)
