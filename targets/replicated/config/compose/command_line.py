"""Splits a `command` or `entrypoint` that is written as a string, as Compose does.

The grammar only resembles a shell's. It has no comments and no line continuation, a backslash also
escapes within double quotes, and the first unquoted operator ends the command.
"""

import re
from typing import Final, NamedTuple

from targets.replicated.config.compose.variables import without_unset

OPERATOR: Final = re.compile(r"[&;|<>]")
_UNSET: Final = r"(?:\$\{unset:\w+\})*+"  # Compose sees no text in the place of these markers
_ESCAPE: Final = re.compile(rf"\\({_UNSET})(.)", re.DOTALL)
_ESCAPED: Final = rf"\\{_UNSET}."
_PART: Final = re.compile(
    rf"""(?P<space>[ \t\r\n]+)|'(?P<single>[^']*+)'|"(?P<double>(?:{_ESCAPED}|[^"\\])*+)"|"""
    rf"""(?P<escaped>{_ESCAPED})|(?P<parentheses>\((?:{_ESCAPED}|[^()\\])*+\))|"""
    rf"""`(?:{_ESCAPED}|[^`\\])*+`|[^ \t\r\n'"`()\\&;|<>]+""",
    re.DOTALL,
)


class CommandLine(NamedTuple):
    """The words that the container receives, and the text from the operator on, which is lost."""

    words: list[str]
    lost: str


def split_command(text: str) -> CommandLine:
    """Split a command. Raises ValueError if Compose refuses it."""
    words: list[list[str]] = []  # the parts of each word
    position, is_in_word = 0, False
    while position < len(text) and not OPERATOR.match(text, position):
        part = _PART.match(text, position)
        if part is None or (
            part["parentheses"] and not (is_in_word and _ends_in_dollar(words[-1]))
        ):
            raise ValueError(
                "the command has unbalanced quotes, an unquoted parenthesis or a final backslash"
            )
        if not part["space"]:
            words += [] if is_in_word else [[]]
            words[-1].append(_unquoted(part))
        position, is_in_word = part.end(), not part["space"]
    joined = ["".join(parts) for parts in words]
    is_redirected = is_in_word and text.startswith(">", position)
    if is_redirected and re.fullmatch("[0-9]+", without_unset(joined[-1])):
        joined.pop()  # Compose takes it for a file descriptor, as in `2>`
    return CommandLine(joined, text[position:])


def _ends_in_dollar(parts: list[str]) -> bool:
    """Return whether a parenthesis may follow. Compose keeps `$(…)` as it is, unlike `\\$(…)`."""
    word = without_unset("".join(parts[-3:]))
    return word.endswith("$") and not word.endswith("\\$")


def _unquoted(part: re.Match[str]) -> str:
    if part.lastgroup in ("double", "escaped"):
        controls = {"n": "\n", "t": "\t"}
        return _ESCAPE.sub(lambda e: e[1] + controls.get(e[2], e[2]), part[part.lastgroup])
    return part[part.lastgroup or 0]
