"""Converts the lists and tables of test files, pytest markers and fixtures to command-line text."""

from collections.abc import Iterable, Mapping
from typing import Any

from harness.errors import UsageError
from harness.inputs.fault_parameters import format_nemesis, parameter_text, parse_nemesis


def nemesis_text(faults: Iterable[object], parameters: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the value of --nemesis. Parameters inside `faults` win. Raises `UsageError`."""
    names, inline = parse_nemesis(",".join(map(str, faults)) or "none")
    merged = {
        name: {k.replace("-", "_"): parameter_text(v) for k, v in parameters.get(name, {}).items()}
        | inline.get(name, {})
        for name in names.split(",")
    }
    return format_nemesis(names, merged)


def entry_text(flag: str, name: str, value: object) -> str:
    """Return the value of one entry in the table of a flag. Raises `UsageError`."""
    if flag == "--fault-command" and isinstance(value, Mapping):
        return ";".join(f"{part}={command}" for part, command in value.items())
    if value is None or isinstance(value, Mapping | list | tuple) or "=" in name:
        raise UsageError(f"{name} must be a string, a number, true or false")
    # Redis writes booleans as yes and no.
    words = ("no", "yes") if flag == "--option" else ("false", "true")
    return words[value] if isinstance(value, bool) else str(value)
