"""Formats an application's commands, keys and replies for messages."""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal
from harness.plugins.applications.history.script_events import strip_call_numbers
from harness.redis.command_table import DATABASE_WRITES, SCRIPTS
from harness.redis.history.recorded_commands import Arguments, command_of
from harness.wording.names import CONNECTION_NUMBER_MODULUS

# The display limit for a command's key, and separately for its remaining arguments.
MAX_ARGUMENT_CHARS: Final = 48
MAX_REPLY_CHARS: Final = 80
MAX_KEYS_IN_COUNTEREXAMPLE: Final = 100
MAX_NESTED_COMMANDS: Final = 3  # maximum commands displayed for a transaction or script
# Matches a long value that the recorder shortened to its beginning, its size and its hash.
_SHORTENED_VALUE: Final = re.compile(r"(.*)… \((\d+) bytes, sha256 [0-9a-f]+\)", re.DOTALL)
# Returns the writes that a script call executed.
WritesOf = Callable[[Arguments], Sequence[Arguments]]


def connection_of(pair: Pair) -> int:
    return int(pair.invoke.process) % CONNECTION_NUMBER_MODULUS


def connection_label(pair: Pair) -> str:
    return f"connection {connection_of(pair)}"


def key_text(key: bytes) -> str:
    return key.decode("utf-8", "backslashreplace")


def command_name(pair: Pair) -> str:
    return conceal(command_of(pair).name).upper()  # a token is not recognized in upper case


def is_error(reply: Any) -> bool:
    """Return whether a reply from a history is an error, which is stored as `[["error", code]]`."""
    match reply:
        case [["error", _]]:
            return True
    return False


def describe_command(pair: Pair, writes_of: WritesOf = lambda args: ()) -> str:
    """Return an operation's command, abbreviated for a message by `command_text`."""
    return command_text(command_of(pair).args, writes_of)


def command_text(args: Arguments, writes_of: WritesOf = lambda args: ()) -> str:
    """Format a command for a message: abbreviated, and with binary values replaced by their size.

    A script is described by the writes that it executed, or by its first key if those are not
    known.
    """
    name = str(args[0]).upper()
    if name == "EXEC":
        return f"MULTI {_join_commands([command_text(each, writes_of) for each in args[2]])} EXEC"
    # The recorder inserts a serial number (`#n`) into these commands.
    if name in DATABASE_WRITES and args[1:] and str(args[1]).startswith("#"):
        return _format_plain_command([args[0], *args[2:]])
    if name not in SCRIPTS or len(args) < 3:
        return _format_plain_command(args)
    script = (
        "a script"
        if name.startswith("EVAL")
        else f"FCALL {_format_value(strip_call_numbers(args)[1])}"
    )
    if writes := dict.fromkeys(
        _format_plain_command([str(each[0]).upper(), *each[1:2]]) for each in writes_of(args)
    ):
        return f"{script} ({_join_commands([*writes])})"
    has_keys = len(args) > 3 and args[2] != "0"
    return (
        f"{script} on {_truncate(_format_value(args[3]), MAX_ARGUMENT_CHARS)}"
        if has_keys
        else script
    )


def describe_reply(pair: Pair) -> str:
    """Return an operation's reply, abbreviated for a message by `reply_text`."""
    return reply_text(command_of(pair).reply)


def reply_text(reply: Any) -> str:
    """Format a reply for a message: abbreviated, and with binary values replaced by their size."""
    return "nothing" if reply in ([], ()) else _truncate(_format_reply(reply), MAX_REPLY_CHARS)


def _format_reply(reply: Any) -> str:
    if is_error(reply):
        return f"the error {reply[0][1]}"
    if isinstance(reply, list | tuple):
        return f"[{', '.join(map(_format_reply, reply[:MAX_REPLY_CHARS]))}]"
    return (
        "nil" if reply is None else _format_value(reply) if isinstance(reply, str) else str(reply)
    )


def _format_plain_command(args: Arguments) -> str:
    name, *arguments = map(_format_value, args[: MAX_ARGUMENT_CHARS + 2])
    parts = "".join(arguments[:1]), " ".join(arguments[1:])
    return " ".join([name, *(_truncate(part, MAX_ARGUMENT_CHARS) for part in parts if part)])


def _format_value(arg: Any) -> str:
    """Format a command's argument, or a string in a reply, for a message.

    Histories store an argument that is not UTF-8 as a list of one Latin-1 string, and a long value
    as its beginning followed by a digest.
    """
    is_text = isinstance(arg, str)
    text = arg if is_text else str(arg[0])
    digest = _SHORTENED_VALUE.fullmatch(text)
    start = " ".join((digest[1] if digest else text).split())
    if is_text and start.isprintable():
        return f"{start}…" if digest else start or '""'
    return f"<{digest[2] if digest else len(text)} bytes>"


def _join_commands(commands: Sequence[str]) -> str:
    return "; ".join(
        [*commands[:MAX_NESTED_COMMANDS], *(["…"] if commands[MAX_NESTED_COMMANDS:] else [])]
    )


def _truncate(text: str, max_chars: int) -> str:
    if len(text) > max_chars:
        text = conceal(text)  # a part of a secret may not be recognized later
    return text if len(text) <= max_chars else f"{text[:max_chars]}…"


def describe_with_reply(pair: Pair, describe: Callable[[Pair], str], recorded: Recorded) -> str:
    is_final = recorded.final_index is not None and pair.invoke.index > recorded.final_index
    subject = f"the final read {describe(pair)}" if is_final else describe(pair)
    return f"{subject} returned {describe_reply(pair)}"


def counterexample_keys(keys: Iterable[bytes]) -> list[str]:
    """Return the key names to store in a counterexample, sorted and limited in number.

    The names must be stored because the history labels an operation only with the group of related
    keys that is checked together, not with its own keys.
    """
    return sorted(map(key_text, keys))[:MAX_KEYS_IN_COUNTEREXAMPLE]
