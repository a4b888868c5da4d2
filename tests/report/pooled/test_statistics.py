"""The statistics of the pooled table, compared with their definitions."""

import itertools
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.report.pooled.statistics import (
    Reading,
    Spread,
    count_of,
    fisher_p,
    spread_of,
    tiers,
    zero_bound,
)

VALUES = st.lists(st.integers(0, 30), min_size=1, max_size=24)


def spread(values, lower_bounds: int = 0, missing: int = 0) -> Spread:
    readings = [Reading(value, at < lower_bounds) for at, value in enumerate(values)]
    return spread_of([*readings, *[None] * missing])


@given(VALUES)
def test_the_middle_half_omits_at_most_a_quarter_on_each_side(values) -> None:
    found = spread(values)
    assert found.min <= found.lower_quartile <= found.median <= found.upper_quartile <= found.max
    assert 4 * sum(each < found.lower_quartile for each in values) <= len(values)
    assert 4 * sum(each > found.upper_quartile for each in values) <= len(values)
    assert found == spread(values[::-1])
    assert not found.is_below(found)


def test_a_ranking_needs_ten_runs_and_disjoint_middle_halves() -> None:
    assert spread(range(10)).is_below(spread(range(6, 16)))
    assert not spread(range(10)).is_below(spread(range(5, 15)))
    assert not spread([1] * 9).is_below(spread([9] * 10))
    assert not spread([1] * 10).is_below(spread([9] * 9))


def test_runs_without_an_exact_value_cannot_improve_a_rank() -> None:
    slow = spread([9] * 12)
    assert spread([1] * 12, lower_bounds=3).is_below(slow)
    assert not spread([1] * 12, lower_bounds=4).is_below(slow)
    assert not spread([1] * 12, missing=5).is_below(slow)
    assert spread([1] * 12).is_below(spread([9] * 12, lower_bounds=12))


@given(st.lists(st.tuples(st.integers(0, 40), VALUES), min_size=1, max_size=5))
def test_tiers_claim_only_the_differences_that_hold(variants) -> None:
    spreads = {str(n): spread([at + v for v in own]) for n, (at, own) in enumerate(variants)}
    groups = tiers(spreads)
    assert sorted(itertools.chain(*groups)) == sorted(spreads)
    for lower, higher in itertools.combinations(groups, 2):
        assert all(spreads[a].is_below(spreads[b]) for a in lower for b in higher)
    assert [*map(set, groups)] == [*map(set, tiers(dict(reversed(spreads.items()))))]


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
