"""The syntax of --nemesis: fault names, each with optional parameters.

    slow:delay_ms=50:victim=primary,kill

A comma may separate parameters too, as in `slow:delay_ms=50,victim=primary`. The name of a user's
fault contains a colon itself (`module:Class`), so the parameters begin at the first part that has
an equals sign. Values stay text here, because only the fault knows their types.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from harness.errors import UsageError
from harness.inputs.files import parse_nested

FaultParameters = dict[str, dict[str, str]]  # by fault, the text of each parameter
_QUOTED: Final = r'"(?:[^"\\]|\\.)*"'
_TOKEN: Final = re.compile(rf"{_QUOTED}|.", re.DOTALL)
_ASSIGNMENT: Final = re.compile(r"\s*([A-Za-z_][\w-]*)\s*=(.*)", re.DOTALL)


def parse_nemesis(text: str) -> tuple[str, FaultParameters]:
    """Split a value of --nemesis into comma-separated names and the faults' parameters.

    Raises `UsageError` for a malformed or repeated parameter.
    """
    names: list[str] = []
    parameters: FaultParameters = {}
    for item in _split(text, ",") if "=" in text else text.split(","):
        parts = list(_split(item, ":"))
        first = next((i for i, part in enumerate(parts) if _ASSIGNMENT.match(part)), len(parts))
        if first > 0:
            names.append(":".join(parts[:first]).strip())
        for part in parts[first:]:
            assignment = _ASSIGNMENT.match(part)
            if assignment is None or not names:
                raise UsageError(
                    f"--nemesis {text}: expected FAULT:NAME=VALUE, such as slow:delay_ms=50; put "
                    "a value that contains a colon or a comma in double quotes"
                )
            values, name = parameters.setdefault(names[-1], {}), assignment[1].replace("-", "_")
            if name in values:
                raise UsageError(f"--nemesis {text}: {name} is set twice for {names[-1]}")
            values[name] = _unquoted(assignment[2].strip())
    return ",".join(names), parameters


def format_nemesis(names: str, parameters: Mapping[str, Mapping[str, str]]) -> str:
    """Return the value of --nemesis that `parse_nemesis` splits into these two arguments."""
    return ",".join(
        name + "".join(f":{key}={_quoted(text)}" for key, text in parameters.get(name, {}).items())
        for name in names.split(",")
    )


def is_failover_request(command: str) -> bool:
    """Return whether the value of a --fault-command has the form `request=…`.

    In a value that has `begin=`, the text `;request=` assigns a shell variable.
    """
    return set(re.findall(r"(?:^|;)\s*(begin|request)=", command)) == {"request"}


def parameter_text(value: Any) -> str:
    """Return a parameter's value as it is written on the command line."""
    return (
        value if isinstance(value, str) else json.dumps(value, separators=(",", ":"), default=str)
    )


def _split(text: str, separator: str) -> Iterator[str]:
    """Split text at the separators that are outside brackets, braces and double quotes."""
    depth = start = 0
    for token in _TOKEN.finditer(text):
        depth += (token[0] in ("[", "{")) - (token[0] in ("]", "}"))
        if token[0] == separator and depth == 0:
            yield text[start : token.start()]
            start = token.end()
    yield text[start:]


def _unquoted(text: str) -> str:
    try:
        return str(json.loads(text)) if text.startswith('"') else text
    except ValueError:
        raise UsageError(f"--nemesis: the value {text} has unbalanced quotes") from None


def _quoted(text: str) -> str:
    """Quote a value, unless it is a plain word, or a JSON list or object."""
    if re.fullmatch(r"[\w.*/-]+( [\w.*/-]+)*", text):
        return text
    try:
        is_container = text == text.strip() and isinstance(
            parse_nested(json.loads, text), list | dict
        )
    except ValueError:
        is_container = False
    return text if is_container else json.dumps(text, ensure_ascii=False)
