"""Classifies a server's errors as `fail` or `info`.

`fail` means that the operation definitely was not executed. A wrong `fail` causes a false positive
as soon as a client reads the value, whereas a needless `info` only lets more histories pass. So an
error that is not in `DEFINITE_CODES` is `info`, and an unknown code is marked as unclassified. The
outcome also depends on how the operation was sent: a script that ends with WRONGTYPE may already
have written.
"""

from collections.abc import Mapping
from typing import Final, Literal

import redis.exceptions as rx

from harness.client import WrongReply
from harness.errors import error_reason
from harness.history.operations import OpType, unclassified, wrong_reply

# How an operation is sent, which determines the error codes that mean "not executed". A script may
# fail after it has written. An error of EXEC is definite only if the whole transaction was refused.
# The server checks its own state (STATE_CODES) before a script's first write, but a script may also
# return such an error itself. A "plain-script" is a script that is known not to do that.
Form = Literal["command", "script", "plain-script", "exec"]
# A cluster checks all keys before it executes anything, so these errors never occur partway through
# an operation.
ROUTING_CODES = frozenset({"MOVED", "ASK", "CLUSTERDOWN", "CROSSSLOT", "TRYAGAIN"})
STATE_CODES = frozenset(
    {"READONLY", "LOADING", "MASTERDOWN", "NOREPLICAS", "OOM", "MISCONF", "NOAUTH"}
)
DEFINITE_CODES: Final[Mapping[Form, frozenset[str]]] = {
    "command": frozenset(
        {
            *ROUTING_CODES,
            *STATE_CODES,
            "NOSCRIPT",
            "NOPERM",
            "BUSY",
            "UNBLOCKED",
            "WRONGTYPE",
            "EXECABORT",  # for a command that was wrapped in its own transaction
        }
    ),
    "script": frozenset({"NOSCRIPT", "BUSY", *ROUTING_CODES}),
    "plain-script": frozenset({"NOSCRIPT", "BUSY", *ROUTING_CODES, *STATE_CODES}),
    "exec": frozenset({"EXECABORT", *ROUTING_CODES}),
}
_KNOWN_CODES: Final = frozenset().union(*DEFINITE_CODES.values())
MAX_CODE_LENGTH: Final = 64  # the code is recorded, and a history line has a size limit
# redis-py strips the error code from the message if it has an exception class for that code.
_CODE_BY_CLASS: tuple[tuple[type[Exception], str], ...] = (
    (rx.ReadOnlyError, "READONLY"),
    (rx.NoScriptError, "NOSCRIPT"),
    (rx.BusyLoadingError, "LOADING"),
    (rx.OutOfMemoryError, "OOM"),
    (rx.NoPermissionError, "NOPERM"),
    (rx.AuthenticationError, "NOAUTH"),
    (rx.ExecAbortError, "EXECABORT"),
    (rx.MovedError, "MOVED"),
    (rx.AskError, "ASK"),  # the base class of MovedError, so it must be tested after MovedError
    (rx.TryAgainError, "TRYAGAIN"),
    (rx.MasterDownError, "MASTERDOWN"),
    (rx.ClusterDownError, "CLUSTERDOWN"),  # the base class of MasterDownError
    (rx.ClusterCrossSlotError, "CROSSSLOT"),
)


def error_code(error: Exception) -> str | None:
    """Return the server's error code, such as `READONLY`, or None if the server sent no error."""
    for kind, code in _CODE_BY_CLASS:
        if isinstance(error, kind):
            return code
    if not isinstance(error, rx.ResponseError):
        return None
    if error.status_code:
        return str(error.status_code)
    first = str(error).split(" ", 1)[0]
    return first if first.isupper() and len(first) <= MAX_CODE_LENGTH else "ERR"


def outcome_of(
    error: Exception, *, read: bool, form: Form = "command", declared: bool = False
) -> tuple[OpType, str]:
    """Return the outcome (`fail` or `info`) and the text to record for an error after sending.

    Args:
        read: The operation cannot have written, so any error makes it `fail`.
        form: How the operation was sent.
        declared: The database declares that this error reply means "not executed".
    """
    code = error_code(error)
    text = " ".join(str(error).split())[:160]
    definite = False
    if isinstance(error, WrongReply):
        label = wrong_reply(text)
    elif isinstance(error, TimeoutError | rx.TimeoutError):
        label = "timeout"
    elif code is not None:
        label = text if text.startswith(code) else f"{code} {text}"
        is_arity_error = "wrong number of arguments" in text
        # Redis 5 and 6.0 report this for queued writes on a primary that was demoted before EXEC.
        is_demotion_abort = "EXEC aborted" in text
        definite = (
            declared
            or code in DEFINITE_CODES[form]
            or (is_arity_error and form == "command")
            or is_demotion_abort
        )
        if code not in _KNOWN_CODES and not is_arity_error and not definite:
            label = unclassified(label)
    elif isinstance(error, rx.ConnectionError | OSError | EOFError):
        label = f"connection: {text}"
    else:
        label = unclassified(text or error_reason(error))
    return ("fail" if read or definite else "info"), label
