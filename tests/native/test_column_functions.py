"""The native sorts agree with Python's, on inputs that select each of their algorithms."""

import random
from array import array

import pytest

from harness.native import _core
from tests.support.exploration import seeds


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("count", [0, 1, 2, 500])
@pytest.mark.parametrize("spread", [0, 5, 300, 2**63 - 501])
def test_sorts_are_correct_and_stable(seed, count, spread):
    rng = random.Random(seed)
    column = array("q", (row + rng.randint(-spread, spread) for row in range(count)))
    assert list(_core.sort(column)) == sorted(column)
    rows = _core.sort_rows(column, _core.row_numbers(count))
    assert list(rows) == sorted(range(count), key=column.__getitem__)
