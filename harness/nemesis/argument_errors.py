"""Describes the values that a fault's parameter accepts, and rejects other values."""

from typing import Any, Final

import msgspec
import msgspec.inspect as types

from harness.errors import UsageError
from harness.registry import did_you_mean

_BOOLEAN_WORDS: Final = {
    **dict.fromkeys(("true", "yes", "on", "1"), "true"),
    **dict.fromkeys(("false", "no", "off", "0"), "false"),
}


def check_argument(name: str, value: Any, hint: Any) -> None:
    """Raise `UsageError`, with the accepted values, unless `value` has the type `hint`."""
    try:
        msgspec.convert(value, hint)
    except msgspec.ValidationError as e:
        kind = types.type_info(hint)
        kind = kind.type if isinstance(kind, types.Metadata) else kind
        advice = _advice(name, value, kind)
        advice = f" ({e})" if advice is None else advice
        raise UsageError(f"{name} must be {describe_type(kind)}, not {value!r}{advice}") from e


def _advice(name: str, value: Any, kind: types.Type) -> str | None:
    """Return the end of the error message; None if `describe_type` omits some constraints."""
    match kind:
        case types.LiteralType():
            return did_you_mean(str(value).lower(), map(str, kind.values))
        case types.BoolType():
            word = _BOOLEAN_WORDS.get(str(value).lower())
            return f" (did you mean {word}?)" if word else ""
        case types.IntType(multiple_of=None) if name == "ms" or name.endswith("_ms"):
            return " (the unit is milliseconds)"
        case types.IntType(multiple_of=None):
            return " (for half, write percent=50)" if name == "percent" else ""
        case _:
            return None


def describe_type(kind: types.Type) -> str:
    """Return the values of a type in words, such as "an integer from 1 up to 100"."""
    match kind:
        case types.IntType():
            lowest = kind.ge if kind.gt is None else kind.gt + 1
            highest = kind.le if kind.lt is None else kind.lt - 1
            lower = "" if lowest is None else f" from {lowest}"
            return f"an integer{lower}" + ("" if highest is None else f" up to {highest}")
        case types.LiteralType():
            return f"one of {', '.join(map(str, kind.values))}"
        case types.BoolType():
            return "true or false"
        case types.FloatType():
            return "a number"
        case types.StrType():
            return "text"
        case types.ListType():
            return f"a list such as [1,2], in which each item is {describe_type(kind.item_type)}"
        case _:
            return "a JSON value"
