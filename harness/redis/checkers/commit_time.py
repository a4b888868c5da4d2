"""Computes the earliest time at which a write can be durable while faults slow down fsync."""

from typing import Final

from harness.account.faults import Faults
from harness.history.recorded import Recorded
from harness.violations import TYPES

VISIBLE_BEFORE_DURABLE: Final = TYPES["visible-before-durable"]
# The field in a fault's recorded details that has the delay of fsync on all disks.
FSYNC_DELAY_FIELD: Final = "fsync_ms"


class SlowFsyncIntervals:
    """The intervals in which fsync had a known minimum duration on every disk.

    A write sent in such an interval needs an fsync that starts after it was sent.

    Attributes:
        faults: The numbers of the faults that slowed fsync.
        longest: The largest of their minimum durations, in ns.
    """

    def __init__(self, recorded: Recorded) -> None:
        slow = Faults.of(recorded).injected().where(lambda f: FSYNC_DELAY_FIELD in f.details)
        self.faults = {each.number for each in slow}
        # The start or end of any slow-fsync fault resets the delay on all disks, and so ends the
        # current interval of slow fsync.
        resets = [(each.index, each.began) for each in slow]
        resets += [(f.healing_index, f.healing) for f in slow if f.healing_index and f.healing]
        resets.sort()
        self._intervals = [
            (
                each.injected,
                next((time for index, time in resets if index > each.index), each.began),
                each.details[FSYNC_DELAY_FIELD] * 1_000_000,
            )
            for each in slow
        ]
        self.longest: int = max((sync for _, _, sync in self._intervals), default=0)

    def earliest_durable_time(self, sent: int) -> int:
        """Return the earliest time at which a write sent at `sent` can be durable, in ns."""
        for begin, end, sync in self._intervals:
            if begin < sent < end:
                # After the interval, fsync may be fast again.
                return min(sent + sync, end)
        return sent
