"""Substitutes variables as Compose does, and reads the files that define them."""

from __future__ import annotations

import io
import re
from collections import ChainMap
from collections.abc import Callable, Mapping
from typing import Final

from dotenv.parser import parse_stream

from harness.errors import UsageError

MAX_CHARS: Final = 2**20  # of one value, since variables may double each other
MAX_NESTING: Final = 20
# Compose substitutes nothing for a variable that is not set. But the user may set it when they
# deploy, as is usual for a password, so this marker keeps its place.
UNSET: Final = re.compile(r"\$\{unset:(\w+)\}")
_REFERENCE: Final = re.compile(
    r"\$(?:(?P<dollar>\$)|(?P<bare>[A-Za-z_]\w*)|\{(?P<name>[A-Za-z_]\w*)(?P<operator>:?[-+?]|\}))",
    re.ASCII,
)
_BRACE: Final = re.compile(r"[{}]")

Lookup = Callable[[str], str | None]


def without_unset(text: str) -> str:
    """Return a text as Compose would have it today."""
    return UNSET.sub("", text)


def interpolate(text: str, lookup: Lookup, depth: int = 0) -> str:
    """Substitute `$NAME`, `${NAME}` and the forms with an operator. Raises ValueError."""
    result, position = "", 0
    while found := _REFERENCE.search(text, position):
        result += text[position : found.start()]
        position, operator, operand = found.end(), found["operator"] or "}", ""
        if operator != "}":
            end = _closing_brace(text, position)
            operand, position = text[position:end], end + 1
        if found["dollar"]:
            result += "$"
            continue
        name = found["bare"] or found["name"]
        value = lookup(name)
        is_missing = value is None or (operator[0] == ":" and not without_unset(value))
        if operator[-1] == ("-" if is_missing else "+"):
            result += interpolate(operand, lookup, depth + 1) if depth < MAX_NESTING else operand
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


def parse_env_file(
    path: str, content: str, outer: Mapping[str, str], earlier: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Return the variables of `.env` or of an `env_file`. Raises `UsageError`.

    Args:
        outer: The variables that its values refer to first.
        earlier: The variables of the preceding files, which this file's lines override.
    """
    found: dict[str, str] = {}
    visible = ChainMap(dict(outer), found, dict(earlier or {}))
    # Compose also accepts the syntax of YAML.
    content = re.sub(r"(?m)^(\w+):(?!\S*=) *", r"\1=", content.removeprefix("\ufeff"))
    for binding in parse_stream(io.StringIO(content)):
        written = binding.original.string
        line = binding.original.line + written[: -len(written.lstrip())].count("\n")
        if binding.error:
            raise UsageError(f"{path}:{line}: expected NAME=VALUE; correct or remove this line")
        if binding.key is None:
            continue
        value = outer.get(binding.key) if binding.value is None else binding.value
        quote = written.partition("=")[2].lstrip()[:1]
        if binding.value is not None and quote != "'":
            escaped = binding.value.replace("\\$", "$$") if quote == '"' else binding.value
            try:
                value = interpolate(escaped, visible.get)
            except ValueError as e:
                raise UsageError(f"{path}:{line}: {e}; correct this line") from e
        if value is not None:
            found[binding.key] = value
    return found
