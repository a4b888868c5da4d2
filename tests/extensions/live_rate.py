"""A listener that prints the number of operations per second as a bar."""

import sys
from typing import TextIO

from harness.history.operations import Op
from harness.running.events import Event, PhaseBegan

SECOND = 10**9


class LiveRate:
    """Prints a line for each second of the history, with a `#` for every 20 operations."""

    def __init__(self, out: TextIO = sys.stderr) -> None:
        self._out = out
        self._second = self._done = 0

    def __call__(self, event: Event) -> None:
        if isinstance(event, PhaseBegan):
            print(f"-- {event.phase}", file=self._out)
        elif isinstance(event, Op) and isinstance(event.process, int) and event.type != "invoke":
            while event.time >= (self._second + 1) * SECOND:
                self._draw()
            self._done += 1

    def _draw(self) -> None:
        print(f"{self._second:4} s {self._done:6} {'#' * (self._done // 20)}", file=self._out)
        self._second, self._done = self._second + 1, 0
