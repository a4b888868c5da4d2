"""Finds the errors that a server logs when it cannot apply a command or load a snapshot."""

import re
from typing import Final

from harness.history.server_logs.crash_reports import normalize_log_line

_FAILED_COMMAND: Final = re.compile(
    r"is sending an error to its [\w-]+: '-?(.*?)\s*' after processing the command '(.*?)'"
)
_FAILED_LOAD: Final = re.compile(r"Internal error in RDB reading.*")
_BEFORE_COMMAND: Final = " for "  # runs and hunts store it, and group failures by it


def load_errors(log: str) -> list[str]:
    """Return the reasons for rejected snapshots, in the same form as the causes of crashes."""
    return [normalize_log_line(line) for line in _FAILED_LOAD.findall(log)]


def logged_errors(log: str) -> list[str]:
    """Return texts such as `'EXEC without MULTI' for EXEC`, without the numbers that vary."""
    return [
        f"'{normalize_log_line(error.partition('. ')[0])}'{_BEFORE_COMMAND}{command.upper()}"
        for error, command in _FAILED_COMMAND.findall(log.replace("restore-asking", "restore"))
    ]


def in_transaction(error: str) -> str:
    """Return one of the `logged_errors` as it is logged in a transaction, which blames EXEC."""
    return f"{error.rpartition(_BEFORE_COMMAND)[0]}{_BEFORE_COMMAND}EXEC"
