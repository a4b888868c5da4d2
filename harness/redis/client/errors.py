"""The one table that maps an error of a server to fail or info.

`fail` says that the operation was certainly not executed. If that is wrong, a right database is
accused as soon as somebody reads the value; a needless `info` only lets more histories pass. So an
error that is not in the table is `info`, and marked as unclassified. The same code may mean either:
a script that ends with WRONGTYPE may have written before.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

import redis.exceptions as rx

from harness.errors import reason
from harness.history.operations import OpType, unclassified, wrong_reply
from harness.redis.client.replies import WrongReply

# How an operation reaches the server, and the error codes that mean "not executed" then. A script
# may fail after it wrote; an error of EXEC is definite only if the whole transaction was refused.
# What depends on the server's state and not on data is looked at before a script's first write. But
# any script may return such an error itself: a plain one is known not to.
Form = Literal["command", "script", "plain-script", "exec"]
# A cluster looks at all keys before it begins: it says nothing of the kind in the middle.
REROUTED = frozenset({"MOVED", "ASK", "CLUSTERDOWN", "CROSSSLOT", "TRYAGAIN"})
UNABLE = frozenset({"READONLY", "LOADING", "MASTERDOWN", "NOREPLICAS", "OOM", "MISCONF", "NOAUTH"})
DEFINITE_CODES: Final[Mapping[Form, frozenset[str]]] = {
    "command": frozenset(
        {
            *REROUTED,
            *UNABLE,
            "NOSCRIPT",
            "NOPERM",
            "BUSY",
            "UNBLOCKED",
            "WRONGTYPE",
            "EXECABORT",  # of a command that was sent as a transaction of its own
        }
    ),
    "script": frozenset({"NOSCRIPT", "BUSY", *REROUTED}),
    "plain-script": frozenset({"NOSCRIPT", "BUSY", *REROUTED, *UNABLE}),
    "exec": frozenset({"EXECABORT", *REROUTED}),
}
_KNOWN_CODES: Final = frozenset().union(*DEFINITE_CODES.values())
MAX_CODE_LENGTH: Final = 64  # the code is recorded, and a history line has a size limit
# redis-py strips codes that it has a class for.
_CODE_BY_CLASS: tuple[tuple[type[Exception], str], ...] = (
    (rx.ReadOnlyError, "READONLY"),
    (rx.NoScriptError, "NOSCRIPT"),
    (rx.BusyLoadingError, "LOADING"),
    (rx.OutOfMemoryError, "OOM"),
    (rx.NoPermissionError, "NOPERM"),
    (rx.AuthenticationError, "NOAUTH"),
    (rx.ExecAbortError, "EXECABORT"),
    (rx.MovedError, "MOVED"),
    (rx.AskError, "ASK"),  # which the former is a kind of
    (rx.TryAgainError, "TRYAGAIN"),
    (rx.MasterDownError, "MASTERDOWN"),
    (rx.ClusterDownError, "CLUSTERDOWN"),  # likewise
    (rx.ClusterCrossSlotError, "CROSSSLOT"),
)


def error_code(error: Exception) -> str | None:
    """Return the server's error code (`READONLY`), or None if the server sent no error."""
    for kind, code in _CODE_BY_CLASS:
        if isinstance(error, kind):
            return code
    if not isinstance(error, rx.ResponseError):
        return None
    if error.status_code:
        return str(error.status_code)
    first = str(error).split(" ", 1)[0]
    return first if first.isupper() and len(first) <= MAX_CODE_LENGTH else "ERR"


def outcome_of(error: Exception, *, read: bool, form: Form = "command") -> tuple[OpType, str]:
    """Return (`fail` or `info`, the text to record) for an error of an invocation that was sent.

    `read`: the operation can't have written.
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
        arity = "wrong number of arguments" in text
        demoted = "EXEC aborted" in text  # Redis 5 and 6.0, of writes on a new replica
        definite = code in DEFINITE_CODES[form] or (arity and form == "command") or demoted
        if code not in _KNOWN_CODES and not arity and not demoted:
            label = unclassified(label)
    elif isinstance(error, rx.ConnectionError | OSError | EOFError):
        label = f"connection: {text}"
    else:
        label = unclassified(text or reason(error))
    return ("fail" if read or definite else "info"), label
