"""Fixed seeds for the tests that gate a change, and fresh seeds for `make nightly`.

Gating tests must give the same result every time, so `seeds` counts from 0. `make nightly` sets
HARNESS_SEED to a random number, and the same tests then try more seeds, starting at that number.
"""

import os
import random

import pytest

SEED = int(os.environ["HARNESS_SEED"]) if os.environ.get("HARNESS_SEED") else None
EXPLORING = SEED is not None
NIGHTLY_FACTOR = 5


def amount(usual, nightly=None):
    """Return a test's number of rounds, operations or examples: `usual`, or more nightly."""
    return (nightly or NIGHTLY_FACTOR * usual) if EXPLORING else usual


def seeds(count, nightly=None):
    """Return the seeds for a randomized test: `count` fixed seeds, or new seeds nightly."""
    first = SEED or 0
    return range(first, first + amount(count, nightly))


def random_for(name):
    """Return the random generator of a property test."""
    return random.Random(f"{name} {SEED}" if EXPLORING else name)


def soak(*values, **options):
    """Return a case for `pytest.mark.parametrize` that only `make nightly` runs."""
    return pytest.param(*values, marks=pytest.mark.soak, **options)


def soak_except(values, *in_ci):
    """Return the cases for one parameter. Only `make nightly` runs the values outside `in_ci`."""
    values = list(values)
    assert all(each in values for each in in_ci), f"{in_ci} are not all among {values}"
    return [each if each in in_ci else soak(each) for each in values]
