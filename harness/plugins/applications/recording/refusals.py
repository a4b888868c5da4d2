"""Decides from its reply whether the server refused a command, so that it had no effect.

An error alone does not prove that. A script may write and then fail with any error, MIGRATE may
move some of its keys, and the behavior of a module's command is unknown.
"""

import re
from collections.abc import Sequence
from typing import Final

from harness.plugins.applications.history.script_events import may_raise
from harness.plugins.applications.recording.command_classes import SCRIPT_CALLS
from harness.plugins.applications.recording.reply_matching import Trace
from harness.plugins.applications.recording.scripts import FUNCTION_CALLS, ScriptRegistry
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command, error_text, split_array

# Error codes with which a command rejects its arguments or the data that it finds.
RESULT_ERROR_CODES: Final = frozenset(
    {"ERR", "WRONGTYPE", "NOGROUP", "BUSYGROUP", "BUSYKEY", "INVALIDOBJ"}
)
# Errors with which even an unknown command has changed nothing.
_BAD_CALLS: Final = (
    "ERR wrong number of arguments",
    "ERR syntax error",
    "ERR unknown command",
    "ERR unknown subcommand",
)
_MAY_FAIL_HALFWAY: Final = frozenset({b"DEBUG", b"MIGRATE"})
_NO_FUNCTION: Final = "ERR Function not found"
_NOT_STARTED: Final = ("NOSCRIPT", "ERR Error compiling script", _NO_FUNCTION)
_KEY_COUNT: Final = re.compile(rb"0|[1-9]\d{0,17}")


def refusal_of(
    args: Command, reply: bytes | None, trace: Trace | None, scripts: ScriptRegistry
) -> str | None:
    """Return the error with which the server rejected a command; None if it may have written.

    `reply` is the command's own reply, also in a transaction. Errors that depend on the server's
    state, such as READONLY, are left to `outcomes`.
    """
    if reply is None or reply[0] not in b"-!" or trace:
        return None
    name, error = args[0].upper(), error_text(reply) or ""
    if name in SCRIPT_CALLS:
        return error if _never_started(args, error, scripts) else None
    if error.startswith(_BAD_CALLS):
        return error
    is_builtin = name.decode("latin-1") in COMMANDS and b"." not in name
    is_atomic = is_builtin and name not in _MAY_FAIL_HALFWAY
    return error if is_atomic and error.partition(" ")[0] in RESULT_ERROR_CODES else None


def results_if_any_failed(reply: bytes | None, count: int) -> Sequence[bytes | None]:
    """Return the reply to each of a transaction's commands, or None for each if none is an error.

    They are also None if the reply to EXEC cannot be matched with the commands.
    """
    if reply is not None and (b"\r\n-" in reply or b"\r\n!" in reply):
        results = split_array(reply)
        if len(results) == count and not any(each[0] in b">" for each in results):
            return results
    return [None] * count


def _never_started(args: Command, error: str, scripts: ScriptRegistry) -> bool:
    """Return whether a script call's error cannot be the script's own."""
    if len(args) < 3 or not _KEY_COUNT.fullmatch(args[2]) or int(args[2]) > len(args) - 3:
        return True
    start = next(filter(error.startswith, _NOT_STARTED), None)
    if start is None:
        return False
    texts = start.encode(), start.removeprefix("ERR ").encode()
    if any(may_raise(text, scripts.sources(args), args[3:]) for text in texts):
        return False
    # The model checks the call of a function that the application has loaded.
    return args[0].upper() not in FUNCTION_CALLS or not any(
        load.functions is None or args[1].lower() in load.functions for load in scripts.loads
    )
