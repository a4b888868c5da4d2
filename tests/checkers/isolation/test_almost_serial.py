"""The shortcut for almost serial histories gives the same verdicts as the other algorithms."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.verdict import UNKNOWN
from harness.history import History
from tests.checkers.isolation import stores
from tests.support import exploration


@pytest.mark.parametrize("seeds", [exploration.seeds(60, 1000)], ids=["seeds"])
def test_an_execution_with_stale_reads_proves_weaker_levels(seeds: range) -> None:
    shown: Counter[str] = Counter()
    for seed in seeds:
        pairs = History(stores.busy(random.Random(seed))).pairs()
        levels, others = Levels(pairs), Levels(pairs)
        vars(others).update(_nearly=(), _suspects=None)  # disable the shortcut
        shown.update(levels._nearly_serial_levels)
        shown["suspects"] += levels._suspects is not None
        # If reads of a list contradict each other, there is no version order to check against, so
        # the first level is skipped.
        ordered = "incompatible-order" not in levels._core.anomalies()
        for level in list(LEVELS)[not ordered :]:
            one, other = levels.holds(level), others.holds(level)
            assert UNKNOWN in (one, other) or one is other, (seed, level)
    assert shown["suspects"] > 5
    assert shown["causal"] > 1
    assert shown["strong-session-snapshot-isolation"] > 1
