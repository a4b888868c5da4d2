"""Separates the differences between two binaries from the variation between instances of one.

A property of a reply differs only if it is constant on each side. No rule names a command: random
choices, hash order and clocks are recognized because they vary. If both sides run the same binary,
a property that n instances of each have returned differs with a probability of at most 2 / 4^n.
"""

import math
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Literal, NamedTuple

from harness.plugins.fuzzers.differential.reply_rules import NOTE, parts_of
from harness.redis.resp import Tree

Property = Literal["type", "value", "notation", "length", "order", "presence"]
ABSENT: Final[Tree] = (NOTE, b"no such field")
_INTEGER: Final = ord(":")
_FIELD_NAME: Final = re.compile(rb"[a-z][a-z0-9_.-]+")
_FRACTION: Final = re.compile(rb"[.e]|^-0$")


class Deviation(NamedTuple):
    """A property in which replies are not all equal.

    Attributes:
        field: The innermost named field that contains the property, if any.
        varies: Whether instances of one binary also disagree.
    """

    property: Property
    field: str
    expected: Tree
    actual: Tree
    varies: bool = False


class Samples(NamedTuple):
    """The same part of a reply from each instance of two binaries."""

    expected: Sequence[Tree]
    actual: Sequence[Tree]
    field: str = ""

    def deviations(self) -> Iterator[Deviation]:
        first = self.expected[0]
        if all(each == first for each in (*self.expected, *self.actual)):
            return
        if found := self._in("type", lambda each: (each[0], each[1] is None)):
            yield found
        elif isinstance(first[1], list):
            yield from self._in_fields() or self._in_elements()
        elif found := self._in("value", lambda each: each):
            if found.varies and first[0] == _INTEGER and self._are_far_apart():
                found = found._replace(varies=False)
            elif _is_same_number(found.expected, found.actual):
                found = found._replace(property="notation")
            yield found

    def _in(self, name: Property, measure: Callable[[Tree], object]) -> Deviation | None:
        sides = [list(map(measure, side)) for side in (self.expected, self.actual)]
        varies = any(each != side[0] for side in sides for each in side)
        if not varies and sides[0][0] == sides[1][0]:
            return None
        return Deviation(name, self.field, self.expected[0], self.actual[0], varies)

    def _are_far_apart(self) -> bool:
        """Return whether two ranges of numbers, such as TTLs, differ by more than they vary."""
        sides = self.expected, self.actual
        low, high = sorted(sorted(map(_number, side)) for side in sides)
        return high[0] - low[-1] > 2 * (low[-1] - low[0] + high[-1] - high[0])

    def _in_fields(self) -> list[Deviation]:
        """Compare records by name, so that an added field hides no other field."""
        sides = [list(map(_fields, side)) for side in (self.expected, self.actual)]
        found: list[Deviation] = []
        for name in sides[0][0] | sides[1][0] if all(map(all, sides)) else ():
            expected, actual = ([each.get(name, ABSENT) for each in side] for side in sides)
            field = Samples(expected, actual, name.decode())
            presence = field._in("presence", lambda each: each is ABSENT)
            found += [presence] if presence else field.deviations()
        return found

    def _in_elements(self) -> Iterator[Deviation]:
        if length := self._in("length", lambda each: len(parts_of(each))):
            yield length
            return
        order = self._in("order", lambda each: each)
        assert order is not None
        for content in (self._in("value", _sorted_pairs), self._in("value", _sorted)):
            if content is None:
                yield order
                return
            if order.varies and not content.varies:
                yield content
                return
        expected, actual = (zip(*map(parts_of, side), strict=True) for side in self[:2])
        for one, other in zip(expected, actual, strict=True):
            yield from Samples(one, other, self.field).deviations()


def _sorted(reply: Tree) -> list[str]:
    return sorted(map(repr, parts_of(reply)))


def _sorted_pairs(reply: Tree) -> list[str]:
    """Return the content of a hash, whose fields keep their values in any order."""
    parts = parts_of(reply)
    return sorted(repr(parts[at : at + 2]) for at in range(0, len(parts), 2))


def _fields(reply: Tree) -> dict[bytes, Tree]:
    """Return the fields of a record, as from XINFO. Unlike stored data, a record has integers."""
    parts = parts_of(reply)
    if not any(kind == _INTEGER for kind, _ in parts[1::2]):
        return {}
    pairs = zip(parts[::2], parts[1::2], strict=False)
    fields = {n: value for (_, n), value in pairs if type(n) is bytes and _FIELD_NAME.fullmatch(n)}
    return fields if 2 * len(fields) == len(parts) > 4 else {}


def _number(reply: Tree) -> float:
    try:
        return float(reply[1]) if isinstance(reply[1], bytes) else math.nan
    except ValueError:
        return math.nan


def _is_same_number(one: Tree, other: Tree) -> bool:
    """Return whether two texts denote one fraction. Long integers only seem equal as floats."""
    texts = (text for _, text in (one, other) if isinstance(text, bytes))
    return any(map(_FRACTION.search, texts)) and _number(one) == _number(other)
