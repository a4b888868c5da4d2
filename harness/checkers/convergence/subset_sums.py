"""Decides whether a number is the sum of a subset of amounts, with a bounded amount of work."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cached_property
from math import gcd
from typing import Final

MAX_BITS: Final = 1 << 27  # of the bitset of all sums: 16 MiB
MAX_SHIFTED_BITS: Final = 1 << 33  # to build that bitset
MAX_SUMS: Final = 1 << 17  # listed for each half of the amounts, if the bitset is too large


class SubsetSums:
    """The sums of all subsets of some integers. `least` and `most` are the extremes."""

    def __init__(self, amounts: Iterable[int]) -> None:
        nonzero = [amount for amount in amounts if amount]
        self.least = sum(amount for amount in nonzero if amount < 0)
        self.most = sum(amount for amount in nonzero if amount > 0)
        self._unit = gcd(*nonzero) or 1
        # Counted from `least`, omitting a negative amount is the same as adding its magnitude.
        self._parts = _bundled(Counter(abs(amount) // self._unit for amount in nonzero))
        self._known: dict[int, bool | None] = {}

    def has(self, total: int) -> bool | None:
        """Return whether some subset has this sum; None if deciding that is too expensive."""
        if total in (0, self.least, self.most, self.least + self.most):
            return True
        if not self.least < total < self.most or total % self._unit:
            return False
        if total not in self._known:
            self._known[total] = self._search((total - self.least) // self._unit)
        return self._known[total]

    def _search(self, target: int) -> bool | None:
        if self._bitset is not None:
            return bool(self._bitset >> target & 1)
        (left, left_complete), (right, right_complete) = self._halves
        if any(target - each in right for each in left):
            return True
        return False if left_complete and right_complete else None

    @cached_property
    def _bitset(self) -> int | None:
        """Bit n is set if n is a sum. None if that is too expensive."""
        width = sum(self._parts)
        if width > MAX_BITS or width * len(self._parts) > MAX_SHIFTED_BITS:
            return None
        bits = 1
        for part in self._parts:
            bits |= bits << part
        return bits

    @cached_property
    def _halves(self) -> list[tuple[set[int], bool]]:
        return [_listed(self._parts[::2]), _listed(self._parts[1::2])]


def _bundled(counts: Counter[int]) -> list[int]:
    """Return amounts with the same subset sums, in which n equal amounts became log n bundles."""
    parts = []
    for amount, count in counts.items():
        size, left = 1, count
        while left:
            size = min(size, left)
            parts.append(amount * size)
            left -= size
            size *= 2
    return sorted(parts)


def _listed(parts: Sequence[int]) -> tuple[set[int], bool]:
    """Return subset sums, and whether they are all of them."""
    sums, work = {0}, 0
    for part in parts:
        work += len(sums)
        if work > MAX_SUMS:
            return sums, False
        sums |= {each + part for each in sums}
    return sums, True
