"""The checkers detect exactly those corruptions that a correct server could not produce.

The history of a simulated run is changed in one place. An oracle decides whether a correct server
could have produced the result, and the run's checkers must agree.
"""

import random
from collections import Counter
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

from harness.checkers.durability.wait_durability import WaitDurability
from harness.checkers.linearizability import checker
from harness.history.recorded import Recorded
from harness.running.resolution.resolving import make_workload, recorded_guarantees
from tests.checkers.recorded.corruptions import (
    KINDS,
    KINDS_BY_WORKLOAD,
    corrupt_history,
    drop_replies,
)
from tests.checkers.recorded.oracle import is_valid_history
from tests.support.exploration import seeds, soak
from tests.support.histories.simulated import SKIPPED_CLAIMS, WORKLOADS, recorded_run

NO_WITNESS = SimpleNamespace(sentence="not linearizable", as_json=dict)


@dataclass
class Comparison:
    """How the checkers' verdicts on corrupted histories compare with the oracle's.

    Attributes:
        corruptions: The number of corruptions, by kind.
        allowed: The number of corruptions that a correct server could produce, by kind.
        false_negatives: Violations that no checker detected.
        false_positives: Legal histories that a checker rejected.
    """

    corruptions: Counter[str] = field(default_factory=Counter)
    allowed: Counter[str] = field(default_factory=Counter)
    false_negatives: list[tuple] = field(default_factory=list)
    false_positives: list[tuple] = field(default_factory=list)


def first_violation(recorded: Recorded) -> str | None:
    """Describe the first property of the workload that the history violates, or return None.

    The `log-audit` check is skipped because the transaction log is not corrupted. No counterexample
    is extracted, because that takes longer than the verdict.
    """
    record = recorded.record
    workload = make_workload(
        record.spec,
        record.nodes,
        record.target,
        record.prefix,
        promises=recorded_guarantees(record),
    )
    claims = {**workload.claims(), "waited": WaitDurability([], [])}
    for name in sorted(claims.keys() - SKIPPED_CLAIMS, key=lambda name: name == "linearizable"):
        verdict = claims[name].check(recorded)
        if verdict.judged and verdict.valid is False:
            return f"{name}: {verdict.why}"
    return None


@pytest.fixture(autouse=True)
def _no_counterexamples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checker._KeyShrinker, "clearest", lambda *_, **__: [NO_WITNESS])


def compare_with_oracle(workload: str, seed: int, count: int, time_s: float) -> Comparison:
    """Corrupt a run's history `count` times, and compare the checkers with the oracle."""
    original, found = recorded_run(workload, seed, time_s), Comparison()
    rng = random.Random(f"{workload} {seed}")
    kinds = KINDS_BY_WORKLOAD.get(workload, KINDS)
    # How many replies to drop in addition to the corruption.
    lost_reply_counts = (0,) if workload == "commands" else (0, 0, 1, 3)
    number = 0
    while found.corruptions.total() < count:
        number += 1
        kind = kinds[number % len(kinds)]
        history = drop_replies(original.history, rng, rng.choice(lost_reply_counts))
        history = corrupt_history(kind, workload, history, rng, original.final_index)
        if history is None:
            continue
        corrupted = Recorded(history, original.record, fenced=original.fenced)
        found.corruptions[kind] += 1
        allowed = is_valid_history(workload, corrupted.pairs, original.pairs)
        found.allowed[kind] += allowed
        violation = first_violation(corrupted)
        if allowed and violation:
            found.false_positives.append((kind, seed, number, violation))
        if not allowed and not violation:
            found.false_negatives.append((kind, seed, number))
    return found


@pytest.mark.system
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("seed", "count", "time_s"), [(1, 12, 0.3), *(soak(seed, 100, 0.8) for seed in seeds(2, 2))]
)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_checkers_agree_with_the_oracle_on_corrupted_histories(
    workload: str, seed: int, count: int, time_s: float
) -> None:
    found = compare_with_oracle(workload, seed, count, time_s)
    assert not found.false_negatives
    assert not found.false_positives
    assert found.allowed.total() < count
