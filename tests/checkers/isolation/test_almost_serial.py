"""The isolation checker's shortcut for almost serial histories agrees with its other algorithms."""

import random
from collections import Counter

import pytest

from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.verdict import UNKNOWN
from harness.history import History
from tests.checkers.isolation import stores
from tests.support import exploration


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(60, 1000)], ids=["seeds"])
def test_an_execution_with_stale_reads_proves_weaker_levels(seeds: range) -> None:
    counts: Counter[str] = Counter()
    for seed in seeds:
        pairs = History(stores.generate_long(random.Random(seed))).pairs()
        levels, without_shortcut = Levels(pairs), Levels(pairs)
        vars(without_shortcut).update(_nearly=(), _suspects=None)  # disable the shortcut
        counts.update(levels._nearly_serial_levels)
        counts["suspects"] += levels._suspect_excerpt is not None
        # If reads of a list contradict each other, there is no version order to check against, so
        # the weakest isolation level is skipped.
        ordered = "incompatible-order" not in levels._core.anomalies()
        for level in list(LEVELS)[not ordered :]:
            verdict, expected = levels.holds(level), without_shortcut.holds(level)
            assert UNKNOWN in (verdict, expected) or verdict is expected, (seed, level)
    assert counts["suspects"] > 5
    assert counts["causal"] > 1
    assert counts["strong-session-snapshot-isolation"] > 1
