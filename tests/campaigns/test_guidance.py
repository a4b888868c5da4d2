"""Guidance prefers what has reached rare points, with workloads that have not met them."""

import random
from collections import Counter

from harness.campaigns.hunt.guidance import KEPT, LEAST_AHEAD, Guide
from harness.spec import Spec


def suggested(guide: Guide, number: int) -> Counter:
    fields = [guide.suggestion(number, random.Random(seed)) for seed in range(20)]
    return Counter((each["nemesis"], each["workload"]) for each in fields)


def test_a_rare_point_outlives_many_runs_and_meets_another_workload() -> None:
    guide = Guide(["register", "set"])
    guide.ended(0, Spec(workload="register", nemesis="failover"), ["rare", "usual"])
    for number in range(1, 3 * KEPT):
        guide.ended(number, Spec(workload=("register", "set")[number % 2]), ["usual"])
    assert suggested(guide, 3 * KEPT) == {("failover", "set"): 20}


def test_the_latest_runs_are_not_learnt_from_and_not_waited_for() -> None:
    guide = Guide(["set"])
    guide.ended(1, Spec(nemesis="kill"), ["rare"])
    assert guide.catch_up(LEAST_AHEAD - 1)
    assert not guide.catch_up(LEAST_AHEAD)
    guide.ended(0, Spec(nemesis="pause"), [])
    assert guide.catch_up(LEAST_AHEAD)
    assert suggested(guide, LEAST_AHEAD) == {("pause", "set"): 20}


def test_a_run_with_a_bound_is_not_varied() -> None:
    guide = Guide(["set"])
    guide.ended(0, Spec(nemesis="kill", max_unavailable_s=2), ["rare"])
    assert guide.suggestion(LEAST_AHEAD, random.Random(0)) is None
