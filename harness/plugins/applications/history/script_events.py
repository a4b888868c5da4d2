"""The history format of individual calls of Redis scripts and functions.

A recorded call has `#<n>` after its SHA-1 or function name, as in `FCALL order#7 1 orders`. The
entry `#7` of `TrafficSeen.scripts` then holds a `ScriptCall` as JSON.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

SCRIPT_CALL_COMMANDS: Final = frozenset({"EVALSHA", "EVALSHA_RO", "FCALL", "FCALL_RO"})
# Pseudo database number for function libraries, which belong to no database and survive FLUSHALL.
LIBRARIES_DATABASE: Final = -1
LIBRARIES_KEY: Final = b"(functions)"  # the pseudo key that holds the function libraries
# Error prefix for a script call whose outcome is unknown: the server may have refused the call, or
# the script may have run and returned the error itself.
AMBIGUOUS_ERROR: Final = "an error that may be a refusal or the script's own"


class ScriptCall(msgspec.Struct, omit_defaults=True, gc=False):
    """A call of a script or function.

    Attributes:
        trace: The commands that it executed, as MONITOR showed them; None if not observed.
        library: The SHA-1 of a function's library in `TrafficSeen.scripts`; None if unknown.
        shortened: The positions of the commands in `trace` whose long values were removed.
    """

    trace: Sequence[Sequence[Any]] | None = None
    library: str | None = None
    shortened: Sequence[int] = ()


def encoded_call(call: ScriptCall) -> str:
    return msgspec.json.encode(call).decode()


def decoded_call(text: str) -> ScriptCall:
    """Decode a stored script call. Malformed JSON yields a call without a trace."""
    try:
        return msgspec.json.decode(text, type=ScriptCall)
    except msgspec.MsgspecError:
        return ScriptCall()


def call_number(command: Sequence[Any]) -> int | None:
    """Return the number `n` in a recorded script call such as `FCALL order#7`.

    Returns None for a call without `#<n>`, and for other commands.
    """
    if command[0] not in SCRIPT_CALL_COMMANDS or len(command) < 2 or type(command[1]) is not str:
        return None
    _, mark, number = command[1].rpartition("#")
    return int(number) if mark and number.isdecimal() else None


def may_raise(code: bytes, sources: Iterable[bytes], arguments: Iterable[bytes]) -> bool:
    """Return whether a script itself could have raised an error with this error code.

    That is assumed if one of its string literals or arguments begins with the code.
    """
    code_pattern = rb"-?%b\b" % re.escape(code)
    return any(re.search(rb"""["'\[]""" + code_pattern, source) for source in sources) or any(
        re.match(code_pattern, argument) for argument in arguments
    )


def strip_call_numbers(words: Sequence[Any]) -> Sequence[Any]:
    """Return a command or transaction without the `#<n>` that numbers each script call."""
    if words[0] == "EXEC" and len(words) == 3:
        return [*words[:2], [*map(strip_call_numbers, words[2])]]
    if call_number(words) is None:
        return words
    return [words[0], words[1].rpartition("#")[0], *words[2:]]
