"""Options of a server, as fields of a dataclass with a description."""

import difflib
from collections.abc import Collection
from dataclasses import field, fields
from typing import Any


def option(default: Any, text: str) -> Any:
    """Return a dataclass field for an option, with `text` as its description."""
    return field(default=default, metadata={"text": text})


def describe_options(settings: type[Any]) -> dict[str, str]:
    """Return the options by name, each with its description and default."""
    descriptions = {}
    for each in fields(settings):
        if "text" in each.metadata:
            descriptions[each.name.replace("_", "-")] = (
                f"{each.metadata['text']} [{_format_default(each.default)}]"
            )
    return descriptions


def _format_default(default: Any) -> str:
    if isinstance(default, bool):
        return "yes" if default else "no"
    return f"{default:g}" if isinstance(default, float) else str(default) or "none"


def parse_integer(name: str, text: str, low: int, high: int) -> int:
    """Parse the value of the option `name`. Raises ValueError unless it is within the bounds."""
    if not text.removeprefix("-").isdecimal() or len(text) > 20 or not low <= int(text) <= high:
        raise ValueError(f"{name}={text}: expected a whole number between {low} and {high}")
    return int(text)


def choices_hint(name: str, known: Collection[str], unlisted: Collection[str] = ()) -> str:
    """Suggest the options nearest to an unknown name, or list `known` if none is near."""
    near = difflib.get_close_matches(name, [*known, *unlisted])
    return f"did you mean {' or '.join(near)}?" if near else f"choose from: {', '.join(known)}"
