"""Tests that every statement in a headline is true, for random violations of every model.

A headline is the sentence that describes a violation.
"""

import random
from itertools import islice

import pytest

from harness.checkers.linearizability.checker import OPEN, Linearizable
from harness.history.columns import DIFFERED
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.headline import MAX_HEADLINE_CHARS, with_headlines
from harness.running.resolution.resolving import make_workload, recorded_guarantees
from tests.checkers.recorded.corruptions import KINDS, KINDS_BY_WORKLOAD, corrupt_history
from tests.judging.headline_oracle import false_statements
from tests.support.brute_force import random_history
from tests.support.exploration import amount, random_for
from tests.support.histories.simulated import SKIPPED_CLAIMS, WORKLOADS, recorded_run
from tests.support.histories.summaries import with_events
from tests.support.history_builders import MS, Row, overlapping
from tests.support.model_cases import MODEL_CASES

HISTORIES_PER_CASE = amount(30, 100)
HISTORIES_PER_WORKLOAD = amount(4)
NODES = "n1", "n2", "n3"
# Skip the cases in which a failed compare-and-set does not return the value that it found, because
# a run's history cannot represent them.
MODELS = [name for name in MODEL_CASES if "keeps-to-itself" not in name]


def to_history_value(value):
    """Convert a model's value to its form in a history, with lists and dicts instead of tuples."""
    assert value is not DIFFERED
    if isinstance(value, tuple) and value and value[0] in [("amount", n) for n in range(4)]:
        return dict(value)
    return [to_history_value(each) for each in value] if isinstance(value, tuple) else value


def corrupted(row: Row, rng: random.Random) -> Row:
    """Return a corrupted operation: a write marked as failed, or a read with a wrong result."""
    key, value = row.answered
    if row.f not in ("read", "get"):
        return row._replace(type="fail") if row.f != "txn" else row
    if isinstance(value, list) and value and isinstance(value[0], int):
        i = rng.randrange(len(value))
        value = rng.choice([value[:i] + value[i + 1 :], value[: i + 1] + value[i:]])
    elif isinstance(value, int | str):
        value = value * 2 if isinstance(value, str) else value + rng.choice([1, 50])
    return row._replace(answered=[key, value])


def random_run(name: str, rng: random.Random) -> Recorded:
    """Return a history of a model at three nodes, with faults and promotions at random times."""
    model, generate_request, compute_reply = MODEL_CASES[name]
    rows = []
    for e in random_history(
        model, generate_request, compute_reply, rng, operations=rng.randint(4, 10)
    ):
        value = to_history_value(e.value)
        invoked_value = (
            value[0]
            if e.known
            and e.f in ("append", "add", "push")
            and (isinstance(value, list) and name != "sorted-set")
            else value
        )
        ret = None if e.ret == OPEN else 100 * e.ret + 50
        rows.append(
            Row(
                e.f, "ok", [7, invoked_value], [7, value], 100 * e.call, ret, node=rng.choice(NODES)
            )
        )
    if rng.random() < 0.5 and (done := [i for i, row in enumerate(rows) if row.ret]):
        i = rng.choice(done)
        rows[i] = corrupted(rows[i], rng)
    recorded = overlapping(rows)
    for op in recorded.history:
        op.node = None if op.type == "invoke" else op.node
    return with_events(recorded, *random_events(rng, recorded.ended_at // MS + 1))


def random_events(rng: random.Random, end_ms: int):
    for number in range(rng.randrange(4)):
        node, other = rng.sample(NODES, 2)
        partition = {"grudge": {node: [other], other: [node]}}
        fault, details = rng.choice(
            [("kill", {"node": node}), ("pause", {"node": node}), ("partition", partition)]
        )
        start = rng.randrange(end_ms)
        yield start, FaultBegan(fault=fault, number=number, did=details)
        ended = FaultEnded(fault=fault, number=number, effective=rng.random() < 0.8)
        yield start + rng.randint(1, 500), ended
    times = sorted(rng.randrange(1, end_ms + 2000) * MS for _ in range(rng.randrange(3)))
    changes = [(at, "s1", node) for at, node in zip([0, *times], NODES, strict=False)]
    yield end_ms + 3000, Primaries(changes=changes)


def false_headline_statements(recorded: Recorded, claims) -> list:
    """Return (false statement, headline) for the headline of each violated property."""
    results = with_headlines(Results(valid=False, why="", expect="valid", claims=claims), recorded)
    found = []
    for violation in {each.claim: each for each in reversed(results.violations)}.values():
        headline = results.claims[violation.claim].headline
        assert len(headline) < MAX_HEADLINE_CHARS
        assert violation.operations, violation.sentence
        found += [(what, headline) for what in false_statements(headline, violation, recorded)]
    return found


def invalid_runs(name: str, rng: random.Random):
    """Yield random histories of a model that are not linearizable, each with its verdict."""
    for _ in range(200 * HISTORIES_PER_CASE):
        recorded = random_run(name, rng)
        verdict = Linearizable(MODEL_CASES[name][0]).check(recorded)
        if verdict.valid is False:
            yield recorded, {"linearizable": verdict}


def test_there_are_at_least_a_thousand_histories() -> None:
    assert len(MODELS) * HISTORIES_PER_CASE >= 1000


@pytest.mark.slow
@pytest.mark.parametrize("name", MODELS)
def test_headlines_of_a_model_are_true(name: str) -> None:
    runs = list(islice(invalid_runs(name, random_for(name)), HISTORIES_PER_CASE))
    assert len(runs) == HISTORIES_PER_CASE
    assert [each for run in runs for each in false_headline_statements(*run)] == []


def corrupted_runs(workload: str, rng: random.Random):
    """Yield corrupted copies of a correct run, each with the verdicts of the violated
    properties."""
    correct_run = recorded_run(workload, 1, 0.3)
    record = correct_run.record
    workload_instance = make_workload(
        record.spec,
        record.nodes,
        record.target,
        record.prefix,
        promises=recorded_guarantees(record),
    )
    # Minimizing a counterexample in a long queue history takes seconds. The tests of `MODELS` cover
    # queues with short histories.
    skipped = SKIPPED_CLAIMS | {"sessions"} | ({"linearizable"} if workload == "queue" else set())
    kinds = [kind for kind in KINDS_BY_WORKLOAD.get(workload, KINDS) if kind != "an answer dropped"]
    for _ in range(200 * HISTORIES_PER_WORKLOAD):
        history = corrupt_history(
            rng.choice(kinds), workload, correct_run.history, rng, correct_run.final_index
        )
        if history is not None:
            recorded = Recorded(history, record, fenced=correct_run.fenced)
            checkers = {
                n: each for n, each in workload_instance.claims().items() if n not in skipped
            }
            checked = {name: checker.check(recorded) for name, checker in checkers.items()}
            if violated := {n: v for n, v in checked.items() if v.valid is False and v.judged}:
                yield recorded, violated


@pytest.mark.system
@pytest.mark.parametrize("workload", WORKLOADS)
def test_headlines_of_a_workload_are_true(workload: str) -> None:
    """Covers the checkers that use no model, and the `lease`, `expiring` and `redis` models."""
    runs = list(islice(corrupted_runs(workload, random_for(workload)), HISTORIES_PER_WORKLOAD))
    assert len(runs) == HISTORIES_PER_WORKLOAD
    assert [each for run in runs for each in false_headline_statements(*run)] == []


def stale_read_after_a_kill():
    rows = [
        Row("add", "ok", [7, 1], [7, 1], 10, 11),
        Row("read", "ok", [7, None], [7, []], 30, 31),
        Row("read", "ok", [7, None], [7, [1]], 40, 41),
    ]
    killed = [
        (
            at + 1 if ends else at,
            FaultEnded(fault="kill", number=at, effective=True)
            if ends
            else FaultBegan(fault="kill", number=at, did={"node": node}),
        )
        for at, node in ((2, "n2"), (20, "n1"))
        for ends in (False, True)
    ]
    recorded = with_events(overlapping(rows), *killed)
    claims = {"linearizable": Linearizable(MODEL_CASES["set"][0]).check(recorded)}
    results = with_headlines(Results(valid=False, why="", expect="valid", claims=claims), recorded)
    return results, recorded


@pytest.mark.parametrize(
    ("true", "false"),
    [
        ("A stale read of", "A lost write on"),
        ("key 7", "key 8"),
        ("n1 was killed", "n2 was killed"),
        ("n1 was killed", "n2 was promoted"),
        ("the write of 1", "the write of 2"),
        ("n1 acknowledged", "n3 acknowledged"),
        ("read at n1", "read at n2"),
        ("returned nothing", "returned 5"),
    ],
)
def test_the_oracle_notices_each_false_statement(true: str, false: str) -> None:
    results, recorded = stale_read_after_a_kill()
    (violation,) = results.violations
    assert true in results.headline
    assert not false_statements(results.headline, violation, recorded)
    assert false_statements(results.headline.replace(true, false), violation, recorded)
