"""Prints untrusted text safely. All output goes through this module.

Keys, values, file names and server replies may contain line breaks, terminal escape sequences,
bidirectional controls, or CI commands such as `::error::`. These are escaped as in Python and
shells. Letters, CJK and emoji are unchanged, so that they can be copied.

Escaping at each of the hundreds of call sites would be easy to forget, and a filter on the stream
could not distinguish our own colours and line breaks from those in a value. `echo` therefore takes
a line in parts, and adds the colours and the line break itself.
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

# Control characters (C0, DEL, C1), line separators, bidirectional controls, surrogates and
# noncharacters. Zero-width joiners stay, because emoji and Persian need them.
_NOT_SHOWN: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff]"
)
# GitHub obeys `::name::` at the start of a line, and like Azure and TeamCity `##[name]` within it.
_COMMAND: Final = re.compile(r"^((?:\s|\x1b\[[\d;]*m)*):(?=:[a-z])|#(?=#(?:vso|teamcity)?\[)", re.I)


class Styled(NamedTuple):
    """Text with a colour or bold style, which applies if the terminal supports it."""

    text: str
    colour: str | None = None
    bold: bool = False


def as_shown(text: str) -> str:
    """Escape line breaks, control characters and other invisible characters."""
    return _NOT_SHOWN.sub(lambda found: _escape(found[0]), text)


def _escape(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # a byte of a file name that is not in UTF-8
        return f"\\x{code - 0xDC00:02x}"
    return character.encode("unicode_escape").decode()


def as_line(*parts: str | Styled) -> str:
    """Join parts into one styled line, escaping control characters and CI log commands."""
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
    """Format a command for pasting into a shell. Arguments with unprintable characters use the
    `$'…'` quoting of bash and zsh.
    """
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
    """Print a line of JSON or EDN with unsafe characters as Unicode escapes. They occur only in
    strings, so the parsed value is unchanged.
    """
    line = _NOT_SHOWN.sub(lambda found: f"\\u{ord(found[0]):04x}", line)
    click.echo(re.sub(r"#(?=#(?:vso|teamcity)?\[)", r"\\u0023", line))


def echo_json(document: Any) -> None:
    """Print a document as a line of JSON. Its texts may be file names that are not in UTF-8, which
    `msgspec.json` refuses."""
    plain = msgspec.to_builtins(document)
    echo_data(json.dumps(plain, ensure_ascii=False, separators=(",", ":")))
