"""How soon a write could be durable, as far as the faults of a run tell."""

from __future__ import annotations

from typing import Final

from harness.history.recorded import Recorded
from harness.violations import TYPES

EARLY: Final = TYPES["visible-before-durable"]
SYNC: Final = "fsync_ms"  # what a fault that slows down all disks tells of itself


class SlowSyncs:
    """The times in which each sync of every disk took at least so long. A write that is sent then
    needs a sync that begins after it. `faults`: the numbers of those that say so. `longest`: the
    most that any of them says, in ns."""

    def __init__(self, recorded: Recorded) -> None:
        slow = [
            (began, ended)
            for began, ended in recorded.events.faults()
            if began.happened and began.ended is not None and SYNC in began.what.did
        ]
        self.faults = {began.what.number for began, _ in slow}
        # Each one that begins or ends sets all disks anew.
        turns = sorted((each.index, each.time) for both in slow for each in both if each)
        self._times = [
            (
                began.ended or began.time,
                next((time for index, time in turns if index > began.index), began.time),
                began.what.did[SYNC] * 1_000_000,
            )
            for began, _ in slow
        ]
        self.longest: int = max((sync for _, _, sync in self._times), default=0)

    def durable(self, sent: int) -> int:
        """Return the earliest time at which a write is durable that was sent at a time, in ns."""
        for begin, end, sync in self._times:
            if begin < sent < end:
                return min(sent + sync, end)
        return sent
