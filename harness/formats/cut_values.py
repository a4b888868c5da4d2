"""Represents a value of which only the beginning is legible, as a pattern.

The cut text is closed with a marker, so that the format's own parser can read it. For example,
`["x", 12` becomes `["x", "12<marker>"]`, which agrees with ["x", 12] and with ["x", 125, 7].
"""

import re
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from harness.formats.tables import NIL
from harness.history.columns import freeze
from harness.history.values.strict_bool import Truth

ANY: Final = "\U0010fffd"  # the marker, a private-use character; alone, it agrees with every value
_UNORDERED: Final = ANY * 2  # an extra element of a cut set, whose parser sorts the elements
_NUMBER: Final = re.compile(r"\+?(?P<mantissa>-?\d+\.?\d*)(?P<exponent>[eE][+-]?\d*)?[MN]?")
_CLOSERS: Final = {"[": "]", "{": "}", "(": ")"}
_TOKEN: Final = re.compile(
    r'"(?:[^"\\]|\\.)*"|"(?P<string>(?:[^"\\]|\\u[^Dd]\w{3}|\\[^u])*).*'
    r'|(?P<atom>[^\s,:"\[\]{}()]+)|(?P<bracket>[\[\]{}()])'
)


def parse_cut(text: str, parse: Callable[[str], Any], *, is_edn: bool = False) -> Any:
    """Return the pattern of a cut JSON or EDN text, or `ANY` if `parse` cannot read it."""
    closers, head, prefix = [], text, ""
    for token in _TOKEN.finditer(text):
        if is_edn and text.endswith("#{", 0, token.end()) and token["bracket"]:
            closers.append(f' "{_UNORDERED}"}}')
        elif token["bracket"] in _CLOSERS:
            closers.append(_CLOSERS[token["bracket"]])
        elif token["bracket"]:
            del closers[-1:]
        elif token.lastgroup and token.end() == len(text):
            head, prefix = text[: token.start()], token[token.lastgroup]
            prefix = "" if token["atom"] == "#" else prefix
    # The marker may stand for an element, for the value of a field, or for the name of a field.
    head, no_value = (head.removesuffix(":") + " ", " nil") if is_edn else (head, ":null")
    for before in ("", ",", ":"):
        for after in ("", no_value):
            with suppress(ValueError, RecursionError):
                return parse(f'{head}{before}"{prefix}{ANY}"{after}{"".join(reversed(closers))}')
    return ANY


def is_cut(pattern: Any) -> bool:
    """Return whether a pattern has an illegible part."""
    if isinstance(pattern, dict):
        return any(map(is_cut, (*pattern, *pattern.values())))
    if isinstance(pattern, list):
        return any(map(is_cut, pattern))
    return isinstance(pattern, str) and ANY in pattern


def agrees(pattern: Any, value: Any) -> bool:
    """Return whether a value may be the one whose legible part is `pattern`."""
    if not is_cut(pattern):
        return bool(freeze(pattern) == freeze(value))
    if isinstance(pattern, list) and _UNORDERED in pattern:
        return isinstance(value, list) and all(
            any(agrees(part, each) for each in value) for part in pattern if part != _UNORDERED
        )
    if isinstance(pattern, list):
        return isinstance(value, list) and all(map(agrees, pattern, value, strict=False))
    if isinstance(pattern, dict):
        return isinstance(value, dict)
    prefix = pattern.partition(ANY)[0]
    if value is None:
        return any(word.startswith(prefix.lower()) for word in NIL)
    if isinstance(value, (bool, Truth)):
        return str(bool(value)).lower().startswith(prefix.lower())
    if isinstance(value, (int, float, Decimal)) and (number := _NUMBER.fullmatch(prefix)):
        return _may_spell(number["mantissa"], bool(number["exponent"]), Decimal(str(value)))
    return str(value).startswith(prefix)


def _may_spell(mantissa: str, has_exponent: bool, value: Decimal) -> bool:
    """Return whether a number, in plain or exponent notation, may begin with `mantissa`."""
    if not value.is_finite():
        return False
    sign, digits = "-" * value.is_signed(), "".join(map(str, value.as_tuple().digits))
    if has_exponent:
        legible = mantissa.lstrip("-").replace(".", "")
        return mantissa.startswith("-") == bool(sign) and legible.strip("0") == digits.strip("0")
    plain = f"{value:f}"
    spellings = plain if "." in plain else f"{plain}.", f"{sign}{digits[0]}.{digits[1:]}"
    # A recorder may print more digits than a float holds, or pad the number with zeros.
    return (float(mantissa) == float(value) and "." in mantissa) or any(
        each.ljust(len(mantissa), "0").startswith(mantissa) for each in spellings
    )
