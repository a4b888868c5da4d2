"""Commands of an application, their answers, and failovers in words."""

from __future__ import annotations

from typing import Any, Final

from harness.checkers.claims.findings import answered_by, ended
from harness.history.operations import Pair
from harness.history.script_events import as_sent

CONNECTIONS: Final = 1_000_000  # processes with the same remainder are of one connection
WORDS: Final = 48  # characters of a command, after its name and key
ANSWER: Final = 80


def connection_of(pair: Pair) -> int:
    return int(pair.invoke.process) % CONNECTIONS


def connection(pair: Pair) -> str:
    return f"connection {connection_of(pair)}"


def key_text(key: bytes) -> str:
    return key.decode("utf-8", "backslashreplace")


def command_name(pair: Pair) -> str:
    return str(pair.value[1][0][0]).upper()


def is_error(reply: Any) -> bool:
    """Return whether a reply, in the form that histories have, is an error."""
    match reply:
        case [["error", _]]:
            return True
    return False


def told(pair: Pair) -> str:
    """Return a command as the application sent it, shortened."""
    words = as_sent(pair.value[1][0])
    if words[0] == "EXEC":
        inside = "; ".join(_command(each) for each in words[2][:3])
        return f"MULTI {inside}{'; …' if len(words[2]) > 3 else ''} EXEC"
    return _command(words)


def _command(words: Any) -> str:
    texts = [word if isinstance(word, str) else repr(word[0])[1:-1] for word in words]
    first, rest = " ".join(texts[:2]), " ".join(texts[2:])
    if len(rest) > WORDS:
        rest = f"{rest[:WORDS]}…"
    return f"{first[:WORDS]} {rest}".rstrip()


def answer(pair: Pair) -> str:
    """Return what an operation was answered."""
    seen = pair.value[1][1]
    if seen is None:
        return "nil"
    if seen in ([], ()):
        return "nothing"
    text = str(seen)
    return text if len(text) <= ANSWER else f"{text[:ANSWER]}…"


def acknowledged(pair: Pair) -> str:
    return f"acknowledged at {ended(pair)}{answered_by(pair)}"
