"""Recovers the end times of operations whose durations are differences of floats.

A recorder in Python writes `start=t1, duration=t2-t1`, and its next operation may start at `t2`.
Each number is printed with the fewest digits that identify its float, so the exact sum of the
printed numbers can miss the printed `t2` by 0.2 microseconds. The operations would then overlap,
or be ordered although they are concurrent. The sum of the floats does equal `t2`, so an end is
moved to the start that has the same float. `Translator` in C++ does the same.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import Final

from harness.formats.record_fields import Row
from harness.formats.scalars import DURATION_PLACES, EXACT, Time

_MAX_EXACT_FLOAT: Final = 1 << 53


class FloatDurations:
    """The starts of all rows by their floats, if some duration is a difference of floats."""

    def __init__(self, rows: Sequence[Row]) -> None:
        self._starts: dict[float, Time] = {}
        if not _has_float_durations(rows):
            return
        for row in rows:
            as_float, start = _start_as_float(row), row.time("start")
            if as_float is not None and start is not None:
                self._starts[as_float] = max(start, self._starts.get(as_float, start))

    def end_of(self, row: Row, exact_end: Time) -> Time:
        """Return the end of an operation, given the exact sum of its start and its duration."""
        if not self._starts or row.value("end") is not None:
            return exact_end
        start, duration = _start_as_float(row), row.recorded_time("duration")
        if start is None or duration is None:
            return exact_end
        units = row.fields.units
        in_unit_of_start = EXACT.divide(
            EXACT.multiply(duration, units.get("duration", 1)), units.get("start", 1)
        )
        return self._starts.get(start + float(in_unit_of_start), exact_end)


def _has_float_durations(rows: Sequence[Row]) -> bool:
    """Return whether some duration has more decimal places than a clock would supply.

    That is more than `DURATION_PLACES`, or more than any start in the same unit. The difference of
    two floats needs more places than the shortest text that identifies either float.
    """
    timed = [row for row in rows if row.value("end") is None and row.value("duration") is not None]
    longest = max((_places(row, "duration") for row in timed), default=0)
    if longest == 0 or longest > DURATION_PLACES:
        return longest > 0
    units = timed[0].fields.units
    is_same_unit = units.get("start", 1) == units.get("duration", 1)
    return is_same_unit and longest > max(_places(row, "start") for row in timed)


def _places(row: Row, role: str) -> int:
    time = row.recorded_time(role)
    return -int(EXACT.normalize(time).as_tuple().exponent) if isinstance(time, Decimal) else 0


def _start_as_float(row: Row) -> float | None:
    start = row.recorded_time("start")
    if start is None or row.is_date("start") or start >= _MAX_EXACT_FLOAT:
        return None
    return float(start)
