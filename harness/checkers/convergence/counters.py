"""Checks an eventually consistent counter with increments and decrements."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from operator import attrgetter

from harness.checkers.convergence.objects import Call, Object, Result, Violation, unfit
from harness.checkers.convergence.subset_sums import SubsetSums
from harness.history.sentences import counted


def amount(call: Call) -> int:
    """Return the amount of an add or the result of a read. Raises ValueError unless it is an
    integer. A read of nil found no counter, which counts as 0."""
    value = call.value
    if value is None and call.pair.invoke.f == "read":
        return 0
    if type(value) is int or (type(value) is float and value.is_integer()):
        return int(value)
    raise unfit(call.pair, "the values of a counter must be integers")


def check_counter(counter: Object, initial: int) -> Result:
    """Check one counter. Raises ValueError for a value that is not an integer."""
    adds = [add for add in counter.adds if not add.failed]
    # An unmarked read during the adds may be stale, and a sum does not show which adds it lacks.
    final = [read for read in counter.final if counter.marked or read.start > counter.last_add]
    result = _check_final_reads(counter, adds, final, initial) if final else Result()
    if not final and any(add.ok for add in adds):
        result.undecided = (
            "the counter was not read after the last add, so its final value is unknown"
        )
    reported = {violation.wrong.start for violation in result.violations}
    impossible = _out_of_range(adds, counter.reads, initial)
    result.violations += [each for each in impossible if each.wrong.start not in reported]
    return result


def _out_of_range(adds: list[Call], reads: list[Call], initial: int) -> Iterator[Violation]:
    """Yield the reads that are too high or too low for any subset of the adds invoked so far."""
    amounts = [amount(add) for add in adds]
    least = most = initial
    invoked = 0
    for read in sorted(reads, key=attrgetter("end")):
        while invoked < len(adds) and adds[invoked].start < read.end:
            least += min(amounts[invoked], 0)
            most += max(amounts[invoked], 0)
            invoked += 1
        # Any read may be stale enough to find no counter.
        if read.value is not None and not least <= amount(read) <= most:
            fields = {"sum": amount(read), "least": least, "most": most}
            yield Violation("counter-out-of-range", read, context=adds, fields=fields)


def _check_final_reads(
    counter: Object, adds: list[Call], final: list[Call], initial: int
) -> Result:
    start, end = final[0].start, max(read.end for read in final)
    required = [amount(add) for add in adds if add.end < start]
    optional = [amount(add) for add in adds if add.start < end and add.end > start]
    base, sums = initial + sum(required), SubsetSums(optional)
    result = Result()
    result.counts["confirmed"] = len(required)
    explained = [sums.has(amount(read) - base) for read in final]
    for read, is_explained in zip(final, explained, strict=True):
        if is_explained is False:
            fields = {"sum": amount(read), "acknowledged": base, "indeterminate": len(optional)}
            violation = Violation("final-sum-unexplained", read, context=adds, fields=fields)
            result.violations.append(violation)
    result.violations = result.violations or list(_divergent(final, adds, sums))
    if None in explained:
        result.undecided = (
            f"{counted(len(optional), 'add')} with unknown outcome allow too many possible counter "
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


def _divergent(final: list[Call], adds: list[Call], sums: SubsetSums) -> Iterator[Violation]:
    """Yield successive final reads whose difference no adds that took effect late can explain."""
    for first, wrong in pairwise(final):
        change = amount(wrong) - amount(first)
        changes = [change] if first.end < wrong.start else [change, -change]
        if all(sums.has(each) is False for each in changes):
            fields = {"sum": amount(wrong), "earlier": amount(first)}
            yield Violation("final-sums-differ", wrong, first, context=adds, fields=fields)
