"""Prints untrusted text safely. All output goes through this module.

Keys, values, file names and server replies may contain line breaks, terminal escape sequences,
bidirectional controls, or CI commands such as `::error::`. These are escaped as in Python and
shells. Letters, CJK and emoji are unchanged, so that they can be copied. Known secrets are removed.

Escaping at each of the hundreds of call sites would be easy to forget, and a filter on the stream
could not distinguish our own colours and line breaks from those in a value. `echo` therefore takes
a line in parts, and adds the colours and the line break itself.
"""

import re
import shlex
from collections.abc import Iterable
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple

import click
import msgspec

from harness.errors import hide_url_passwords
from harness.inputs.known_secrets import conceal, map_strings

COLOUR: Final = {"valid": "green", "invalid": "red", "unknown": "yellow"}  # by verdict
LINES_PER_WRITE: Final = 1000

# The two patterns are slow to compile and rarely needed, so `re` compiles them on first use.
# Control characters (C0, DEL, C1), line separators, bidirectional controls, surrogates and
# noncharacters. Zero-width joiners stay, because emoji and Persian need them.
_UNPRINTABLE: Final = (
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff]"
)
# GitHub Actions interprets `::name::` at the start of a log line as a command. GitHub, Azure
# Pipelines and TeamCity also interpret `##[`, `##vso[` and `##teamcity[` anywhere in a line.
_CI_COMMAND: Final = r"(?i)^((?:\s|\x1b\[[\d;]*m)*):(?=:[a-z])|#(?=#(?:vso|teamcity)?\[)"


class Styled(NamedTuple):
    """Text with a colour or bold style, which applies if the terminal supports it."""

    text: str
    colour: str | None = None
    bold: bool = False


def escape_unprintable(text: str) -> str:
    """Escape line breaks, control characters and other invisible characters."""
    if text.isprintable():
        return text
    return re.sub(_UNPRINTABLE, lambda found: _escape_character(found[0]), text)


def _escape_character(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # a byte of a file name that is not in UTF-8
        return f"\\x{code - 0xDC00:02x}"
    return character.encode("unicode_escape").decode()


def _safe(text: str) -> str:
    return escape_unprintable(conceal(text))


def format_safe_line(*parts: str | Styled) -> str:
    """Join parts into one styled line, escaping control characters and CI log commands."""
    line = "".join(
        _safe(part)
        if isinstance(part, str)
        else click.style(_safe(part.text), fg=part.colour, bold=part.bold or None)
        for part in parts
    )
    if "::" not in line and "##" not in line:
        return line
    return re.sub(_CI_COMMAND, lambda found: f"{found[1] or ''}\\x{ord(found[0][-1]):02x}", line)


def display_path(path: Path) -> str:
    """Return a path relative to the working directory, if it is inside it."""
    try:
        return str(path.resolve().relative_to(Path.cwd()))
    except ValueError:
        return str(path)


def command_line(words: Iterable[str]) -> str:
    """Format a command for pasting into a shell. Arguments with unprintable characters use the
    `$'…'` quoting of bash and zsh.
    """
    return " ".join(map(_quote_shell_arg, words))


def _quote_shell_arg(arg: str) -> str:
    if escape_unprintable(arg) == arg:
        return shlex.quote(arg)
    escaped = arg.replace("\\", "\\\\").replace("'", "\\'")
    return f"$'{escape_unprintable(escaped)}'"


def echo(*parts: str | Styled, err: bool = False) -> None:
    """Print one line from plain and styled parts, with unsafe characters escaped."""
    line = format_safe_line(*parts)
    click.echo(hide_url_passwords(line) if err else line, err=err)


def echo_data(line: str, *, with_login: bool = False) -> None:
    """Print a line of JSON or EDN, with unsafe characters as Unicode escapes.

    Such characters occur only inside strings, so the parsed value is unchanged.

    Args:
        with_login: The user has asked for the database's login, so secrets stay.
    """
    click.echo(_escape_data(line if with_login else conceal(line)))


def echo_data_lines(lines: Iterable[str]) -> None:
    """Like `echo_data` for each line, but with one write for many lines."""
    remaining = iter(lines)
    while batch := list(islice(remaining, LINES_PER_WRITE)):
        text = "\n".join(batch)
        if conceal(text) != text:
            batch = list(map(conceal, batch))
        click.echo("\n".join(map(_escape_data, batch)))


def _escape_data(line: str) -> str:
    if not line.isprintable():
        line = re.sub(_UNPRINTABLE, lambda found: f"\\u{ord(found[0]):04x}", line)
    return re.sub(r"#(?=#(?:vso|teamcity)?\[)", r"\\u0023", line) if "##" in line else line


def echo_json(document: Any, *, with_login: bool = False) -> None:
    """Print a document as one line of JSON. For `with_login`, see `echo_data`."""
    import json

    plain = msgspec.to_builtins(document)
    # Use `json`, because `msgspec.json` rejects file names that are not valid UTF-8.
    line = json.dumps(plain, ensure_ascii=False, separators=(",", ":"))
    if not with_login and conceal(line) != line:  # only strings may change
        line = json.dumps(map_strings(plain, conceal), ensure_ascii=False, separators=(",", ":"))
    echo_data(line, with_login=with_login)
