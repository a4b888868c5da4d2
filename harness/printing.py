"""Printing. Text of others is shown, never obeyed: the one way by which text leaves the program.

Keys, values, file names and what servers answer may hold anything: line breaks that begin a line
like ours, sequences by which a terminal hides what follows, letters that turn the reading
direction, `::error::`, which a CI system takes for a command. All of it is text, so `as_shown`
replaces what a reader could not see by escapes, as Python and shells write them, and leaves every
letter, CJK and emoji as they are, so that they can be copied.

Cleaning each value where it is put into a sentence was rejected: there are hundreds of such places,
and one forgotten is a hole. So is cleaning the stream: there, colours and line breaks of our own
can't be told from those of a value. `echo` therefore takes a line in parts and adds both itself.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
import msgspec

COLOUR: Final = {"valid": "green", "invalid": "red", "unknown": "yellow"}  # of each verdict

# Controls (C0, DEL, C1), separators of lines, marks of direction, halves of characters, and what
# is no character at all. The joiners of emoji and of Persian words stay.
_NOT_SHOWN: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff]"
)
# GitHub obeys `::name::` at the start of a line, and like Azure and TeamCity `##[name]` within it.
_COMMAND: Final = re.compile(r"^((?:\s|\x1b\[[\d;]*m)*):(?=:[a-z])|#(?=#(?:vso|teamcity)?\[)", re.I)


class Styled(NamedTuple):
    """Text in a colour, or in bold, where there are colours."""

    text: str
    colour: str | None = None
    bold: bool = False


def as_shown(text: str) -> str:
    """Return text in which each character can be seen, in one line."""
    return _NOT_SHOWN.sub(lambda found: _escape(found[0]), text)


def _escape(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # a byte of a file name that is not in UTF-8
        return f"\\x{code - 0xDC00:02x}"
    return character.encode("unicode_escape").decode()


def as_line(*parts: str | Styled) -> str:
    """Return a line to print: no part of it ends the line, or is a command to who reads it."""
    line = "".join(
        as_shown(part)
        if isinstance(part, str)
        else click.style(as_shown(part.text), fg=part.colour, bold=part.bold or None)
        for part in parts
    )
    return _COMMAND.sub(lambda found: f"{found[1] or ''}\\x{ord(found[0][-1]):02x}", line)


def shown(path: Path) -> str:
    """Return a path relative to the working directory, if it is inside it."""
    try:
        return str(path.resolve().relative_to(Path.cwd()))
    except ValueError:
        return str(path)


def command_line(words: Iterable[str]) -> str:
    """Return a command to paste into a shell, in which each character can be seen: a word with
    others is `$'…'`, as bash and zsh have it."""
    return " ".join(map(_word, words))


def _word(word: str) -> str:
    if as_shown(word) == word:
        return shlex.quote(word)
    escaped = word.replace("\\", "\\\\").replace("'", "\\'")
    return f"$'{as_shown(escaped)}'"


def echo(*parts: str | Styled, err: bool = False) -> None:
    """Print a line, given in parts."""
    click.echo(as_line(*parts), err=err)


def echo_data(line: str) -> None:
    """Print a line of JSON or EDN. Its value stays: the escapes are those of its strings, the only
    places where such characters stand."""
    line = _NOT_SHOWN.sub(lambda found: f"\\u{ord(found[0]):04x}", line)
    click.echo(re.sub(r"#(?=#(?:vso|teamcity)?\[)", r"\\u0023", line))


def echo_json(document: Any) -> None:
    """Print a document as a line of JSON. Its texts may be file names that are not in UTF-8, which
    `msgspec.json` refuses."""
    plain = msgspec.to_builtins(document)
    echo_data(json.dumps(plain, ensure_ascii=False, separators=(",", ":")))
