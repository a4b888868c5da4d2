"""The fuzzer prefers run settings that reached rarely executed code.

It also tries those settings with other workloads.
"""

import json
import random
from collections import Counter

import pytest

from harness.campaigns.hunt.gaps import Unexercised
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.guidance import MAX_CORPUS_ENTRIES, MIN_LAG, Corpus
from harness.campaigns.hunt.marks import marks_in
from harness.campaigns.outcome import RunSummary
from harness.spec import Spec


def count_suggestions(corpus: Corpus, number: int) -> Counter:
    fields = [corpus.suggest(number, random.Random(seed)).fields for seed in range(20)]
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


@pytest.mark.slow
def test_guided_runs_begin_among_the_opening_runs_and_act_at_rare_marks() -> None:
    rare, *usual = sorted(marks_in("targets.memorydb_py.node.shard"))
    generator, aimed = SpecGenerator("memorydb", 1), []
    for number in range(32):
        assert generator.is_ready()
        spec = generator.next()
        generator.record(number, spec, [*usual, "a mark of the harness", *[rare][number:]])
        if "buggify" in spec.fault_parameters:
            assert spec.nemesis.split(",").count("buggify") == 1
            aimed.append(json.loads(spec.fault_parameters["buggify"]["at"]))
    assert rare in [marks[0] for marks in aimed]
    assert {mark for marks in aimed for mark in marks} <= {rare, *usual}


@pytest.mark.slow
def test_a_hunt_lists_the_marks_that_no_run_reached() -> None:
    marks = SpecGenerator("memorydb", 1).marks()
    assert {"a primary handed over", "an AZ granted its vote"} <= marks
    gaps = Unexercised.of([], marks)
    reached = sorted(marks - {"a primary handed over"})
    gaps.record(RunSummary(spec=Spec(), verdict=True, reached=reached), [])
    assert gaps.by_kind() == {"mark": ['"a primary handed over"']}
    assert not SpecGenerator("memorydb", 1, {"environment": "local"}).marks()
