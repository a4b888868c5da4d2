"""Failures that occur while a database works, and so are no sign of an outage.

Histories store these texts, so they never change.
"""

from typing import Final

from harness.history.operations import LOGIN_REFUSED, Op

WATCH_ABORT: Final = "WATCH abort"
LOST_RACE: Final = "another element was there first"
NOT_SENT: Final = "not sent"  # begins the error of an operation that the workload skipped
# The variant of a transaction that contains an invalid command on purpose, and the expected error.
EXEC_ABORT: Final = "EXECABORT"
# The variant of a pop whose destination sometimes has the wrong type on purpose. A server that
# replies WRONGTYPE has executed the command, so the reply never shows an outage.
_BLMOVE: Final = "BLMOVE"
# The errors of PostgreSQL, and the documented error for users' clients.
_OTHER_CONFLICTS: Final = ("could not serialize access", "deadlock detected", "conflict")
_REDIRECTIONS: Final = ("MOVED ", "ASK ", "REDIRECT ")
# A conflict needs a winner, so this many conflicts without a successful write are an outage.
CONFLICTS_IN_OUTAGE: Final = 10


def is_conflict(op: Op) -> bool:
    """Return whether an operation was aborted in favour of another operation."""
    error = op.error or ""
    return op.type == "fail" and error.startswith((WATCH_ABORT, LOST_RACE, *_OTHER_CONFLICTS))


def is_declined(op: Op) -> bool:
    """Return whether a working server may have declined an operation.

    That is a conflict, a redirection, or a failure without an error, such as a lock that was held.
    """
    is_answer = not op.error or op.error.startswith(_REDIRECTIONS)
    return is_conflict(op) or (op.type == "fail" and is_answer)


def is_routine_failure(op: Op) -> bool:
    """Return whether an operation was not sent, was meant to fail, or had nothing to write."""
    if op.type != "fail":
        return False
    if not op.error:
        return op.f.startswith("cas")  # the comparison found another value
    if LOGIN_REFUSED in op.error:
        return True
    if op.how == EXEC_ABORT:
        return op.error.startswith(EXEC_ABORT)
    if op.how == _BLMOVE and op.error.startswith("WRONGTYPE"):
        return True
    return op.error.startswith(NOT_SENT)
