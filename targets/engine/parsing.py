"""Parses numeric command arguments as strictly as Redis does."""

import math

from harness.redis.resp import Error

INT64 = 2**63
NOT_AN_INTEGER = "ERR value is not an integer or out of range"
NOT_A_FLOAT = "ERR value is not a valid float"


def integer(word: bytes, error: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer.

    Raises `Error(error)` for spaces, a plus sign, leading zeros, or a number out of range.
    """
    digits = word[1:] if word[:1] == b"-" else word
    is_canonical = (
        digits.isdigit()
        and len(digits) < 20
        and (digits == b"0" or digits[:1] != b"0")
        and word != b"-0"
    )
    if not is_canonical or not -INT64 <= int(word) < INT64:
        raise Error(error)
    return int(word)


def floating(word: bytes, error: str = NOT_A_FLOAT) -> float:
    """Parse a double: decimal, hexadecimal or infinite.

    Raises `Error(error)` for NaN, spaces, underscores, and numbers that a double cannot represent.
    """
    text = word.decode("latin-1")
    try:
        if not text or text[0].isspace() or text[-1].isspace() or "_" in text:
            raise ValueError
        lower = text.lower().lstrip("+-")
        value = float.fromhex(text) if lower.startswith("0x") else float(text)
    except ValueError, OverflowError:
        raise Error(error) from None
    mantissa = lower.removeprefix("0x").split("p" if "x" in lower else "e")[0]
    underflow = value == 0 and any(digit in "123456789abcdef" for digit in mantissa)
    overflow = abs(value) == math.inf and any(digit.isdigit() for digit in mantissa)
    if value != value or underflow or overflow:
        raise Error(error)
    return value


def quote_for_error(arg: bytes) -> str:
    """Format an argument as error replies quote it: at most 128 bytes, up to the first NUL."""
    return arg[:128].partition(b"\0")[0].decode("utf-8", "surrogateescape")
