"""The statistics of the pooled table, compared with their definitions."""

import itertools
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.report.pooled.statistics import (
    Reading,
    count_of,
    fisher_p,
    is_below,
    spread_of,
    tiers,
    zero_bound,
)

VALUES = st.lists(st.integers(0, 30), min_size=1, max_size=24)


def readings(values, lower_bounds: int = 0, missing: int = 0) -> list[Reading | None]:
    known = [Reading(value, at < lower_bounds) for at, value in enumerate(values)]
    return [*known, *[None] * missing]


@given(VALUES)
def test_the_middle_half_omits_at_most_a_quarter_on_each_side(values) -> None:
    found = spread_of(readings(values))
    assert found.min <= found.lower_quartile <= found.median <= found.upper_quartile <= found.max
    assert 4 * sum(each < found.lower_quartile for each in values) <= len(values)
    assert 4 * sum(each > found.upper_quartile for each in values) <= len(values)
    assert found == spread_of(readings(values[::-1]))
    assert not is_below(readings(values), readings(values), 1)


def test_a_lower_level_needs_a_clearer_difference() -> None:
    def smallest_offset(runs: int, level: float) -> int:
        low = readings(range(runs))
        return next(n for n in range(99) if is_below(low, readings(range(n, n + runs)), level))

    assert [smallest_offset(10, level) for level in (0.5, 0.01 / 6, 1e-5)] == [6, 8, 10]
    assert smallest_offset(20, 0.01 / 6) == 12
    assert not is_below(readings([1] * 10), readings([9] * 10), 1e-6)


@pytest.mark.parametrize(("low_runs", "high_runs"), [(4, 8), (8, 4), (6, 7)])
@pytest.mark.parametrize("level", [0.003, 0.03, 0.1])
def test_equal_variants_are_ranked_with_a_chance_below_the_level(low_runs, high_runs, level):
    values = {*range(low_runs + high_runs)}
    splits = [*itertools.combinations(values, low_runs)]
    ranked = sum(is_below(readings(low), readings(values - {*low}), level) for low in splits)
    assert 0 < ranked / len(splits) < level


def test_runs_without_an_exact_value_cannot_improve_a_rank() -> None:
    slow = readings([9] * 12)
    assert is_below(readings([1] * 12, lower_bounds=3), slow, 0.05)
    assert not is_below(readings([1] * 12, lower_bounds=4), slow, 0.05)
    assert not is_below(readings([1] * 12, missing=4), slow, 0.05)
    assert is_below(readings([1] * 12), readings([9] * 12, lower_bounds=12), 0.05)


@given(st.lists(st.tuples(st.integers(0, 40), VALUES), min_size=1, max_size=5))
def test_tiers_claim_only_the_differences_that_hold(variants) -> None:
    runs = {str(n): readings([at + v for v in own]) for n, (at, own) in enumerate(variants)}
    spreads = {name: spread_of(own) for name, own in runs.items()}
    below = {(a, b) for a in runs for b in runs if is_below(runs[a], runs[b], 0.01)}
    groups = tiers(spreads, below)
    assert sorted(itertools.chain(*groups)) == sorted(spreads)
    for lower, higher in itertools.combinations(groups, 2):
        assert all((a, b) in below for a in lower for b in higher)
    assert [*map(set, groups)] == [*map(set, tiers(dict(reversed(spreads.items())), below))]


@given(st.integers(1, 1000))
def test_at_the_bound_no_loss_has_a_chance_of_five_percent(runs) -> None:
    assert (1 - zero_bound(runs)) ** runs == pytest.approx(0.05)


@given(
    st.lists(st.booleans(), min_size=1, max_size=5), st.lists(st.booleans(), min_size=1, max_size=5)
)
def test_fishers_test_equals_a_permutation_test(before, now) -> None:
    counts = [sum(each) for each in itertools.combinations(before + now, len(now))]
    expected = sum(count >= sum(now) for count in counts) / len(counts)
    assert fisher_p(sum(before), len(before), sum(now), len(now)) == pytest.approx(expected)


@pytest.mark.parametrize("chance", [0.1, 0.5, 0.8])
def test_equal_series_differ_significantly_in_under_five_percent(chance) -> None:
    runs = 20
    odds = [math.comb(runs, k) * chance**k * (1 - chance) ** (runs - k) for k in range(runs + 1)]
    pairs = itertools.product(range(runs + 1), repeat=2)
    assert sum(odds[a] * odds[b] for a, b in pairs if fisher_p(a, runs, b, runs) < 0.05) < 0.05


def test_a_count_keeps_the_number_of_runs_that_it_omits() -> None:
    found = count_of([(1, 10), None, (2, 5)])
    assert (found.count, found.total, found.runs, found.missing) == (3, 15, 2, 1)
    assert count_of([(1, 10), (2, None)]).total is None
    assert count_of([None]) is None
