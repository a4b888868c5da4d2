"""The fuzzer prefers run settings that reached rarely executed code.

It also tries those settings with other workloads.
"""

import random
from collections import Counter

from harness.campaigns.hunt.guidance import MAX_CORPUS_ENTRIES, MIN_LAG, Corpus
from harness.spec import Spec


def count_suggestions(corpus: Corpus, number: int) -> Counter:
    fields = [corpus.suggest(number, random.Random(seed)) for seed in range(20)]
    return Counter((each["nemesis"], each["workload"]) for each in fields)


def test_rare_coverage_mark_is_retried_with_another_workload() -> None:
    corpus = Corpus(["register", "set"])
    corpus.record(0, Spec(workload="register", nemesis="failover"), ["rare", "usual"])
    for number in range(1, 3 * MAX_CORPUS_ENTRIES):
        corpus.record(number, Spec(workload=("register", "set")[number % 2]), ["usual"])
    assert count_suggestions(corpus, 3 * MAX_CORPUS_ENTRIES) == {("failover", "set"): 20}


def test_guidance_neither_uses_nor_waits_for_the_most_recent_runs() -> None:
    corpus = Corpus(["set"])
    corpus.record(1, Spec(nemesis="kill"), ["rare"])
    assert corpus.catch_up(MIN_LAG - 1)
    assert not corpus.catch_up(MIN_LAG)
    corpus.record(0, Spec(nemesis="pause"), [])
    assert corpus.catch_up(MIN_LAG)
    assert count_suggestions(corpus, MIN_LAG) == {("pause", "set"): 20}


def test_run_with_an_unavailability_bound_is_not_mutated() -> None:
    corpus = Corpus(["set"])
    corpus.record(0, Spec(nemesis="kill", max_unavailable_s=2), ["rare"])
    assert corpus.suggest(MIN_LAG, random.Random(0)) is None
