"""Distinguishes real timestamps in a history from placeholders."""

from collections.abc import Iterable
from typing import Final

from harness.history.operations import Op

# Every real run lasts longer than this; made-up timestamps such as 10 and 20 stay below it.
_MIN_REAL_TIME_NS: Final = 100_000


def has_real_timestamps(operations: Iterable[Op]) -> bool:
    """Return whether the times come from a clock. If not, only the order is meaningful."""
    return any(op.time >= _MIN_REAL_TIME_NS and op.time != op.index for op in operations)
