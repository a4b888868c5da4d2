"""Counts the lines of each log when a fault begins, so that a story can quote what followed."""

import contextlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from harness.environments.protocol import Exit
from harness.history.event_types.log_positions import ExitPosition, LogPositions

CHUNK_BYTES: Final = 1 << 20


class LogCounter:
    """Reads each log only once, however many faults there are."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._offsets: dict[str, int] = {}
        self._lines: dict[str, int] = {}
        self._at_faults: list[tuple[int, dict[str, int]]] = []

    def count_before_fault(self, number: int) -> None:
        for path in sorted(self._run_dir.glob("logs/*/*.log")):
            process = path.stem
            self._lines.setdefault(process, 0)
            with contextlib.suppress(OSError), path.open("rb") as file:
                file.seek(self._offsets.get(process, 0))
                while True:  # a short chunk ends this, even if the process keeps logging
                    chunk = file.read(CHUNK_BYTES)
                    self._lines[process] += chunk.count(b"\n")
                    if len(chunk) < CHUNK_BYTES:
                        break
                self._offsets[process] = file.tell()
        self._at_faults.append((number, dict(self._lines)))

    def positions(
        self, exits: Iterable[Exit], since_begin: Callable[[int], int]
    ) -> LogPositions | None:
        """Return the event of the run; None if it had no fault and no exit."""
        ends = [
            ExitPosition(
                process=each.process,
                time=max(0, since_begin(each.time)),
                lines=each.log_lines,
                unexpected=not each.expected,
            )
            for each in exits
            if each.log_lines is not None
        ]
        return LogPositions(faults=self._at_faults, exits=ends) if self._at_faults or ends else None
