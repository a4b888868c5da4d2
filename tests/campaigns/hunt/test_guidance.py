"""Coverage guidance prefers settings that reached rare coverage marks, and tries them with other
workloads.
"""

import random
from collections import Counter

from harness.campaigns.hunt.guidance import MAX_ENTRIES, MIN_LAG, Corpus
from harness.spec import Spec


def suggested(corpus: Corpus, number: int) -> Counter:
    fields = [corpus.suggest(number, random.Random(seed)) for seed in range(20)]
    return Counter((each["nemesis"], each["workload"]) for each in fields)


def test_rare_coverage_mark_is_retried_with_another_workload() -> None:
    corpus = Corpus(["register", "set"])
    corpus.record(0, Spec(workload="register", nemesis="failover"), ["rare", "usual"])
    for number in range(1, 3 * MAX_ENTRIES):
        corpus.record(number, Spec(workload=("register", "set")[number % 2]), ["usual"])
    assert suggested(corpus, 3 * MAX_ENTRIES) == {("failover", "set"): 20}


def test_the_latest_runs_are_not_learnt_from_and_not_waited_for() -> None:
    corpus = Corpus(["set"])
    corpus.record(1, Spec(nemesis="kill"), ["rare"])
    assert corpus.catch_up(MIN_LAG - 1)
    assert not corpus.catch_up(MIN_LAG)
    corpus.record(0, Spec(nemesis="pause"), [])
    assert corpus.catch_up(MIN_LAG)
    assert suggested(corpus, MIN_LAG) == {("pause", "set"): 20}


def test_a_run_with_a_bound_is_not_varied() -> None:
    corpus = Corpus(["set"])
    corpus.record(0, Spec(nemesis="kill", max_unavailable_s=2), ["rare"])
    assert corpus.suggest(MIN_LAG, random.Random(0)) is None
