"""Compares a printed number with an exact value, allowing only for the rounding."""

from collections.abc import Callable

type Rounding = Callable[[str, float], bool]


def _last_digit(text: str) -> float:
    return 10.0 ** -len(text.partition(".")[2])


def _error(text: str, value: float) -> float:
    """Return the difference in units of the last printed digit, without floating-point noise."""
    return round((float(text.replace(",", "")) - value) / _last_digit(text), 6)


def exact(text: str, value: float) -> bool:
    return _error("0" if text in ("no", "none") else text, value) == 0


def nearest(text: str, value: float) -> bool:
    return abs(_error(text, value)) <= 0.5


def up(text: str, value: float) -> bool:
    """An upper bound is rounded up."""
    return 0 <= _error(text, value) < 1


def down(text: str, value: float) -> bool:
    """A share of time is rounded down, so that only a run without failures has 100%."""
    return -1 < _error(text, value) <= 0


def stored(rounding: Rounding, digits: int) -> Rounding:
    """Return the rounding of a figure that is printed from results.json, which has `digits`."""
    return lambda text, value: rounding(text, round(value, digits))
