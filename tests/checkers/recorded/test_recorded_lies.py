"""The checkers detect exactly those corruptions that a correct server could not produce.

The history of a simulated run is changed in one place. An oracle decides whether a correct server
could have produced the result, and the run's checkers must agree.
"""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest

from harness import pipeline
from harness.checkers.durability.wait import WaitDurability
from harness.checkers.linearizability import checker
from harness.history.recorded import Recorded
from harness.results import Run
from harness.running.resolving import make_workload, recorded_guarantees
from harness.spec import SimulatorConfig, Spec
from tests.checkers.recorded.lies import KINDS, OF_WORKLOADS, told, without_answers
from tests.checkers.recorded.oracle import ORACLES, explained
from tests.support.exploration import seeds

SAMPLE, SOAK = 12, 200
A_RUN = 100
# Operations take long enough to overlap.
WORLD = SimulatorConfig(low_ns=500_000, high_ns=5_000_000)
WORKLOADS = sorted([*ORACLES, "commands"])
# Properties that are not compared. The oracle does not know how long and in which order clients
# wait, and it ignores the failed operations that `aborts` checks.
UNJUDGED = {"aborts", "log-audit", "isolation", "loss", "staleness", "served"}
NO_WITNESS = SimpleNamespace(sentence="not linearizable", as_json=dict)


@cache
def recorded_run(workload: str, seed: int, time_s: float = 0.8) -> Recorded:
    """Return the history of a short simulated run."""
    clients = 1 if workload == "commands" else 5
    spec = Spec(target="memorydb", environment="simulated", workload=workload, seed=seed,
                time_limit_s=time_s, concurrency=clients, rate=200, world=WORLD)  # fmt: skip
    with TemporaryDirectory() as folder:
        run = Run(Path(folder) / "run")
        pipeline.execute(spec, run)
        judged = pipeline.judge(run)
        assert judged.results.valid is not False, judged.results.why
        pairs = judged.recorded.pairs
        assert explained(workload, pairs, pairs)
        return judged.recorded


@dataclass
class Found:
    """How the checkers' verdicts on corrupted histories compare with the oracle's.

    Attributes:
        corruptions: The number of corruptions, by kind.
        allowed: The number of corruptions that a correct server could produce, by kind.
        false_negatives: Violations that no checker detected.
        false_positives: Legal histories that a checker rejected.
    """

    lies: Counter[str] = field(default_factory=Counter)
    allowed: Counter[str] = field(default_factory=Counter)
    missed: list[tuple] = field(default_factory=list)
    accused: list[tuple] = field(default_factory=list)


def violated(recorded: Recorded) -> str | None:
    """Describe the first property of the workload that the history violates, or return None.

    `log-audit` is skipped because the log is not corrupted. No counterexample is extracted, because
    that takes longer than the verdict.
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
    for name in sorted(claims.keys() - UNJUDGED, key=lambda name: name == "linearizable"):
        verdict = claims[name].check(recorded)
        if verdict.judged and verdict.valid is False:
            return f"{name}: {verdict.why}"
    return None


@pytest.fixture(autouse=True)
def _no_counterexamples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checker, "_counterexamples", lambda *_, **__: [NO_WITNESS])


def compare(workload: str, seed: int, count: int, time_s: float = 0.8) -> Found:
    """Corrupt a run's history `count` times, and compare the checkers with the oracle."""
    right, found = recorded_run(workload, seed, time_s), Found()
    rng = random.Random(f"{workload} {seed}")
    kinds = OF_WORKLOADS.get(workload, KINDS)
    unheard = (0,) if workload == "commands" else (0, 0, 1, 3)  # besides the corruption
    number = 0
    while found.lies.total() < count:
        number += 1
        kind = kinds[number % len(kinds)]
        history = without_answers(right.history, rng, rng.choice(unheard))
        history = told(kind, workload, history, rng, right.final_index)
        if history is None:
            continue
        lied = Recorded(history, right.record, fenced=right.fenced)
        found.lies[kind] += 1
        allowed = explained(workload, lied.pairs, right.pairs)
        found.allowed[kind] += allowed
        claims = violated(lied)
        if allowed and claims:
            found.accused.append((kind, seed, number, claims))
        if not allowed and not claims:
            found.missed.append((kind, seed, number))
    return found


@pytest.mark.parametrize("workload", WORKLOADS)
def test_lies_about_a_recorded_run_are_judged_as_defined(workload: str) -> None:
    found = compare(workload, 1, SAMPLE, time_s=0.3)
    assert not found.missed
    assert not found.accused
    assert found.allowed.total() < SAMPLE


# If several replies are lost, some corruptions violate `linearizable` and `kept` only in
# combination: whether an element must be retained depends on which consumer took it.
APART = pytest.mark.xfail(reason="two claims that do not know of each other", strict=False)
MANY = [pytest.param(w, marks=APART) if w in ("queue", "stream") else w for w in WORKLOADS]


@pytest.mark.soak
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("workload", MANY)
def test_many_lies_about_recorded_runs_are_judged_as_defined(workload: str) -> None:
    for seed in seeds(SOAK // A_RUN, SOAK // A_RUN):
        found = compare(workload, seed, A_RUN)
        assert not found.missed
        assert not found.accused
