"""Substitutes variables as Compose does."""

import re
from collections.abc import Callable
from typing import Final

MAX_CHARS: Final = 2**20  # of one value, since variables may double each other
MAX_NESTING: Final = 20
# Compose substitutes nothing for a variable that is not set. But the user may set it when they
# deploy, as is usual for a password, so this marker keeps its place.
UNSET: Final = re.compile(r"\$\{unset:(\w+)\}")
UNNAMED: Final = "${unset:0}"  # the marker for a variable whose name must not be shown
_REFERENCE: Final = re.compile(
    r"\$(?:(?P<dollar>\$)|(?P<bare>[A-Za-z_]\w*)|\{(?P<name>[A-Za-z_]\w*)(?P<operator>:?[-+?]|\})"
    r"|(?P<malformed>\{))",
    re.ASCII,
)
_BRACE: Final = re.compile(r"[{}]")

Lookup = Callable[[str], str | None]


def without_unset(text: str) -> str:
    """Return a text as Compose would have it today."""
    return UNSET.sub("", text)


def interpolate(text: str, lookup: Lookup, depth: int = 0, *, is_strict: bool = False) -> str:
    """Substitute `$NAME`, `${NAME}` and the forms with an operator. Raises ValueError.

    Args:
        is_strict: Whether to refuse other forms, as Compose does. A shell has more of them.
    """
    result, position = "", 0
    while found := _REFERENCE.search(text, position):
        result += text[position : found.start()]
        position, operator, operand = found.end(), found["operator"] or "}", ""
        if operator != "}":
            end = _closing_brace(text, position)
            operand, position = text[position:end], end + 1
        if is_strict and (found["malformed"] or "\n" in operand):
            raise ValueError("a variable is malformed (a literal dollar sign must be doubled)")
        if found["dollar"] or found["malformed"]:
            result += "$" if found["dollar"] else found[0]
            continue
        name = found["bare"] or found["name"]
        value = lookup(name)
        is_missing = value is None or (operator[0] == ":" and not without_unset(value))
        if operator[-1] == ("-" if is_missing else "+"):
            if depth < MAX_NESTING:
                operand = interpolate(operand, lookup, depth + 1, is_strict=is_strict)
            result += operand
        elif operator[-1] != "+":
            result += f"${{unset:{name}}}" if is_missing else value or ""
        if len(result) > MAX_CHARS:
            raise ValueError("its variables expand to more than 1 MiB")
    return result + text[position:]


def _closing_brace(text: str, start: int) -> int:
    depth = 1
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if not depth:
            return brace.start()
    raise ValueError("a variable lacks its closing brace")
