"""Checks an eventually consistent counter with increments and decrements.

A final read must equal the sum of all acknowledged adds, plus the sum of some subset of the adds
with unknown outcome. For example, if +5 was acknowledged, and +2 and -1 timed out, a final read may
return 4, 5, 6 or 7. This is a subset-sum problem, which is solved with a bounded amount of work.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from math import gcd
from operator import attrgetter
from typing import Final

from harness.checkers.convergence.key_history import (
    Call,
    ConvergenceViolation,
    KeyHistory,
    KeyResult,
    unsupported,
)
from harness.wording.sentences import format_count

MAX_BITSET_BITS: Final = 1 << 27  # size limit of the bitset of all subset sums: 16 MiB
MAX_SHIFTED_BITS: Final = 1 << 33  # limits the work to build the bitset of all subset sums
# If the bitset of all subset sums is too large, a meet-in-the-middle search lists at most this many
# sums for each half of the counter's adds.
MAX_ENUMERATED_SUMS: Final = 1 << 17


class SubsetSums:
    """The sums of all subsets of some integers.

    Attributes:
        least: The smallest sum.
        most: The largest sum.
    """

    def __init__(self, amounts: Iterable[int]) -> None:
        nonzero = [amount for amount in amounts if amount]
        self.least = sum(amount for amount in nonzero if amount < 0)
        self.most = sum(amount for amount in nonzero if amount > 0)
        self._unit = gcd(*nonzero) or 1
        # Sums are offsets from the smallest sum, `least`, which includes every negative amount.
        # Omitting a negative amount is then the same as adding its magnitude.
        self._parts = _bundle_equal_amounts(
            Counter(abs(amount) // self._unit for amount in nonzero)
        )
        self._known: dict[int, bool | None] = {}

    def has(self, total: int) -> bool | None:
        """Return whether some subset has this sum; None if deciding that is too expensive."""
        if total in (0, self.least, self.most, self.least + self.most):
            return True
        if not self.least < total < self.most or total % self._unit:
            return False
        if total not in self._known:
            self._known[total] = self._search_sum((total - self.least) // self._unit)
        return self._known[total]

    def _search_sum(self, target: int) -> bool | None:
        if self._bitset is not None:
            return bool(self._bitset >> target & 1)
        # Meet in the middle: look for a sum from each half that together make the target.
        (left, left_complete), (right, right_complete) = self._sums_of_halves
        if any(target - each in right for each in left):
            return True
        return False if left_complete and right_complete else None

    @cached_property
    def _bitset(self) -> int | None:
        """A bitset in which bit n is set if n is a subset sum; None if it is too expensive."""
        width = sum(self._parts)
        if width > MAX_BITSET_BITS or width * len(self._parts) > MAX_SHIFTED_BITS:
            return None
        bits = 1
        for part in self._parts:
            bits |= bits << part
        return bits

    @cached_property
    def _sums_of_halves(self) -> list[tuple[set[int], bool]]:
        return [_enumerate_sums(self._parts[::2]), _enumerate_sums(self._parts[1::2])]


def _bundle_equal_amounts(counts: Counter[int]) -> list[int]:
    """Replace n equal amounts by about log n bundles that have the same subset sums."""
    parts = []
    for amount, count in counts.items():
        size, left = 1, count
        while left:
            size = min(size, left)
            parts.append(amount * size)
            left -= size
            size *= 2
    return sorted(parts)


def _enumerate_sums(parts: Sequence[int]) -> tuple[set[int], bool]:
    """Return the subset sums, and whether the enumeration was complete."""
    sums, work = {0}, 0
    for part in parts:
        work += len(sums)
        if work > MAX_ENUMERATED_SUMS:
            return sums, False
        sums |= {each + part for each in sums}
    return sums, True


def amount(call: Call) -> int:
    """Return the amount of an add or the result of a read.

    A read of nil found no counter, which counts as 0. Raises ValueError for a non-integer.
    """
    value = call.value
    if value is None and call.pair.invoke.f == "read":
        return 0
    if type(value) is int or (type(value) is float and value.is_integer()):
        return int(value)
    raise unsupported(call.pair, "the values of a counter must be integers")


def check_counter(counter: KeyHistory, initial: int) -> KeyResult:
    """Check one counter. Raises ValueError for a value that is not an integer."""
    adds = [add for add in counter.adds if not add.failed]
    # A read that is not marked as final and overlaps the adds may be stale. It is ignored, because
    # a sum does not show which adds it lacks.
    final = [read for read in counter.final if counter.marked or read.start > counter.last_add]
    result = _check_final_reads(counter, adds, final, initial) if final else KeyResult()
    if not final and any(add.ok for add in adds):
        result.undecided = (
            "the counter was not read after the last add, so its final value is unknown"
        )
    reported = {violation.wrong.start for violation in result.violations}
    impossible = _out_of_range(adds, counter.reads, initial)
    result.violations += [each for each in impossible if each.wrong.start not in reported]
    return result


def _out_of_range(
    adds: list[Call], reads: list[Call], initial: int
) -> Iterator[ConvergenceViolation]:
    """Yield the reads that are too high or too low for any subset of the adds invoked so far."""
    amounts = [amount(add) for add in adds]
    least = most = initial
    invoked = 0
    for read in sorted(reads, key=attrgetter("end")):
        while invoked < len(adds) and adds[invoked].start < read.end:
            least += min(amounts[invoked], 0)
            most += max(amounts[invoked], 0)
            invoked += 1
        # A read of nil is always allowed, since a stale replica may not have the counter yet.
        if read.value is not None and not least <= amount(read) <= most:
            fields = {"sum": amount(read), "least": least, "most": most}
            yield ConvergenceViolation("counter-out-of-range", read, context=adds, fields=fields)


def _check_final_reads(
    counter: KeyHistory, adds: list[Call], final: list[Call], initial: int
) -> KeyResult:
    """Check that each final read is a possible sum of the adds, and that the reads agree."""
    start, end = final[0].start, max(read.end for read in final)
    required = [amount(add) for add in adds if add.end < start]
    optional = [amount(add) for add in adds if add.start < end and add.end > start]
    base, sums = initial + sum(required), SubsetSums(optional)
    result = KeyResult()
    result.counts["confirmed"] = len(required)
    explained = [sums.has(amount(read) - base) for read in final]
    for read, is_explained in zip(final, explained, strict=True):
        if is_explained is False:
            fields = {"sum": amount(read), "acknowledged": base, "indeterminate": len(optional)}
            violation = ConvergenceViolation(
                "final-sum-unexplained", read, context=adds, fields=fields
            )
            result.violations.append(violation)
    result.violations = result.violations or list(_divergent_final_reads(final, adds, sums))
    if None in explained:
        result.undecided = (
            f"{format_count(len(optional), 'add')} with unknown outcome allow too many "
            "possible counter "
            "values to search"
        )
    elif counter.last_add > start:
        result.undecided = (
            "add operations continued after a final read began, so the counter's final value is "
            "unknown"
        )
    elif len(set(map(amount, final))) > 1:
        result.undecided = (
            "final reads returned different values, but an add may have taken effect between them"
        )
    elif any(amount(read) != amount(final[0]) for read in counter.concurrent_with_last()):
        result.undecided = (
            "the last reads overlap in time and returned different values, so convergence cannot "
            "be confirmed"
        )
    return result


def _divergent_final_reads(
    final: list[Call], adds: list[Call], sums: SubsetSums
) -> Iterator[ConvergenceViolation]:
    """Yield a violation for successive final reads of a counter that contradict each other.

    A difference is legal only if adds that took effect late can account for it.
    """
    for first, wrong in pairwise(final):
        change = amount(wrong) - amount(first)
        changes = [change] if first.end < wrong.start else [change, -change]
        if all(sums.has(each) is False for each in changes):
            fields = {"sum": amount(wrong), "earlier": amount(first)}
            yield ConvergenceViolation(
                "final-sums-differ", wrong, first, context=adds, fields=fields
            )
