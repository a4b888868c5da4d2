"""Counts, medians and the tests that separate a difference between variants from chance."""

import math
from collections.abc import Container, Mapping, Sequence
from statistics import median
from typing import Final, NamedTuple

import msgspec

SIGNIFICANCE: Final = 0.05
FALSE_RANKING_RATE: Final = 0.01  # bounds the share of tables in which equal variants are ranked
MIN_RUNS_TO_RANK: Final = 10


class Count(msgspec.Struct, frozen=True, kw_only=True, tag="count"):
    """A number of runs or operations, with its denominator.

    Attributes:
        total: None if a run does not know its denominator.
        runs: The number of runs that contributed.
        missing: The number of other runs.
    """

    count: int
    total: int | None
    runs: int
    missing: int = 0


class Reading(NamedTuple):
    """One run's value of a figure. The true value may be larger if `is_lower_bound` is set."""

    value: float
    is_lower_bound: bool = False


class Spread(msgspec.Struct, frozen=True, kw_only=True, tag="measurement"):
    """The distribution of a figure over runs.

    Attributes:
        upper_quartile_at_most: The upper quartile if every lower bound and every missing value
            were infinite; None if it is then infinite.
        runs: The number of runs that measured the figure.
        lower_bounds: The number of those runs whose value is only a lower bound.
        missing: The number of other runs.
    """

    median: float
    min: float
    max: float
    lower_quartile: float
    upper_quartile: float
    upper_quartile_at_most: float | None
    runs: int
    lower_bounds: int = 0
    missing: int = 0


def count_of(parts: Sequence[tuple[int, int | None] | None]) -> Count | None:
    """Add up each run's count and denominator; None if no run has them."""
    known = [each for each in parts if each is not None]
    if not known:
        return None
    totals = [total for _, total in known if total is not None]
    return Count(
        count=sum(count for count, _ in known),
        total=sum(totals) if len(totals) == len(known) else None,
        runs=len(known),
        missing=len(parts) - len(known),
    )


def spread_of(readings: Sequence[Reading | None]) -> Spread | None:
    """Summarize each run's value; None if no run has one."""
    known = [each for each in readings if each is not None]
    if not known:
        return None
    values = sorted(each.value for each in known)
    ceiling = _middle_half(_ceilings(readings))[1]
    lower, upper = _middle_half(values)
    return Spread(
        median=median(values),
        min=values[0],
        max=values[-1],
        lower_quartile=lower,
        upper_quartile=upper,
        upper_quartile_at_most=None if math.isinf(ceiling) else ceiling,
        runs=len(known),
        lower_bounds=sum(each.is_lower_bound for each in known),
        missing=len(readings) - len(known),
    )


def _ceilings(readings: Sequence[Reading | None]) -> list[float]:
    """Return the largest value that each run can have, in ascending order."""
    return sorted(math.inf if e is None or e.is_lower_bound else e.value for e in readings)


def _middle_half(ordered: Sequence[float]) -> tuple[float, float]:
    """Return the ends of the values that remain without the lowest and the highest quarter."""
    quarter = len(ordered) // 4
    return ordered[quarter], ordered[-1 - quarter]


def is_below(low: Sequence[Reading | None], high: Sequence[Reading | None], level: float) -> bool:
    """Return whether the values of `low` are below those of `high`, apart from a few of each.

    The exceptions are at most a quarter of each variant's runs, and so few that two equal variants
    would meet the condition with a chance below `level`.
    """
    floors = sorted(each.value for each in high if each is not None)
    low_runs, high_runs = sum(each is not None for each in low), len(floors)
    for limit in range(max(low_runs, high_runs) // 4, -1, -1):
        low_omitted, high_omitted = min(limit, low_runs // 4), min(limit, high_runs // 4)
        # The condition says that at most `high_omitted` of the lowest `low_runs - low_omitted +
        # high_omitted` values belong to `high`. Fisher's test gives the exact chance of that.
        if fisher_p(high_omitted, high_runs, low_runs - low_omitted, low_runs) < level:
            return _ceilings(low)[-1 - low_omitted] < floors[high_omitted]
    return False


def tiers(spreads: Mapping[str, Spread], below: Container[tuple[str, str]]) -> list[list[str]]:
    """Group names, the lowest first, so that each is `below` every name of all later groups."""
    names = sorted(spreads, key=lambda name: spreads[name].median)
    groups: list[list[str]] = []
    for at, name in enumerate(names):
        if all((low, high) in below for low in names[:at] for high in names[at:]):
            groups.append([])
        groups[-1].append(name)
    return [[name for name in spreads if name in group] for group in groups]


def zero_bound(runs: int) -> float:
    """Return the 95% upper confidence limit of the chance of an event that no run showed."""
    return 1 - math.pow(SIGNIFICANCE, 1 / runs)


def fisher_p(before: int, runs_before: int, now: int, runs_now: int) -> float:
    """Return the one-sided p-value of Fisher's exact test that an event has become more frequent.

    It is the chance of `now` or more events in the later runs, if both series are alike.
    """
    events, runs = before + now, runs_before + runs_now
    ways = sum(
        math.comb(runs_now, count) * math.comb(runs_before, events - count)
        for count in range(now, min(events, runs_now) + 1)
    )
    return ways / math.comb(runs, events)
