"""Failures that occur while a database works, and so are no sign of an outage.

Histories store these texts, so they never change.
"""

from __future__ import annotations

from typing import Final

from harness.history.operations import Op

WATCH_ABORT: Final = "WATCH abort"
LOST_RACE: Final = "another element was there first"
NOT_SENT: Final = "not sent"  # begins the error of an operation that the workload skipped
# The variant of a transaction that contains an invalid command on purpose, and the expected error.
EXEC_ABORT: Final = "EXECABORT"
_SQL_CONFLICTS: Final = ("could not serialize access", "deadlock detected")


def is_routine_failure(op: Op) -> bool:
    """Return whether an operation lost a conflict, was skipped, or was meant to fail."""
    if op.type != "fail":
        return False
    if not op.error:
        return op.f.startswith("cas")  # the comparison found another value
    if op.how == EXEC_ABORT:
        return op.error.startswith(EXEC_ABORT)
    return op.error.startswith((WATCH_ABORT, LOST_RACE, NOT_SENT, *_SQL_CONFLICTS))
