"""The consistency checkers, compared with a brute-force oracle and tested on known violations."""

import random
from collections import Counter

import pytest

from harness.checkers import consistency
from harness.checkers.consistency.checker import Sessions
from harness.history import History, Op
from tests.checkers.consistency.definitions import MODELS, allows
from tests.checkers.consistency.random_histories import generate
from tests.support import exploration


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(600, 10000)], ids=["seeds"])
def test_verdicts_agree_with_the_brute_force_oracle(seeds: range) -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds:
        history = generate(seed)
        sessions = Sessions(history.pairs(), keyed=True)
        for model in MODELS:
            expected = allows(model, history)
            assert sessions.judge(model).valid is expected, (seed, model, history)
            verdicts[model, expected] += 1
    assert len(verdicts) == 2 * len(MODELS)


def keyed_history(*operations: tuple) -> History:
    """Return a history of operations (process, f, key, value), one after the other."""
    built_history = History()
    for process, f, key, value in operations:
        for kind in ("invoke", "ok"):
            built_history.append(
                Op(len(built_history), len(built_history), kind, process, f, [key, value])
            )
    return built_history


CAUSAL_EXAMPLES = {
    "memory": [
        (0, "write", "x", 1),
        (1, "write", "x", 2),
        (0, "read", "x", 2),
        (1, "read", "x", 1),
    ],
    # Client 1 reads y, so it sees all writes of client 0. It may still read 2 from x if all clients
    # order that write last. Causal memory forbids that order, because client 1 wrote x before it
    # read z, which client 0 had not yet written.
    "convergence": [
        (1, "write", "x", 2),
        (1, "read", "z", None),
        (0, "write", "z", 1),
        (0, "write", "x", 1),
        (0, "write", "y", 1),
        (1, "read", "y", 1),
        (1, "read", "x", 2),
    ],
    "neither": [
        (0, "write", "x", 1),
        (0, "write", "y", 1),
        (1, "read", "y", 1),
        (1, "write", "x", 2),
        (2, "read", "x", 2),
        (2, "read", "x", 1),
    ],
}


def mutated_causal_example(seed: int) -> History:
    """Return one of `CAUSAL_EXAMPLES` with random changes to its processes and read results."""
    rng = random.Random(seed)
    operations = [list(operation) for operation in rng.choice([*CAUSAL_EXAMPLES.values()])]
    for each in rng.choices(operations, k=rng.randrange(4)):
        if each[1] == "read" and rng.random() < 0.7:
            written = [value for _, f, key, value in operations if (f, key) == ("write", each[2])]
            each[3] = rng.choice([None, *written])
        else:
            each[0] = rng.randrange(3)
    return keyed_history(*operations)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(1000, 10000)], ids=["seeds"])
def test_causal_models_agree_with_the_brute_force_oracle(seeds: range) -> None:
    models = "causal-convergence", "causal-memory", "causal"
    verdicts: Counter[tuple[bool, ...]] = Counter()
    for seed in seeds:
        history = mutated_causal_example(seed)
        sessions = Sessions(history.pairs(), keyed=True)
        expected = tuple(allows(model, history) for model in models)
        assert tuple(sessions.judge(model).valid for model in models) == expected, (seed, history)
        verdicts[expected] += 1
    neither, one, other = (False, False, True), (True, False, True), (False, True, True)
    assert verdicts.keys() >= {neither, one, other, (True,) * 3, (False,) * 3}, verdicts
    # Causal memory and causal convergence each imply `causal`.
    assert all(causal for *stronger, causal in verdicts if any(stronger))


def single_key_history(*operations: tuple) -> History:
    """Return a history of operations (process, f, value[, outcome]), one after the other."""
    built_history = History()
    for process, f, value, *outcome in operations:
        for kind in ("invoke", *(outcome or ["ok"])):
            built_history.append(
                Op(len(built_history), len(built_history), kind, process, f, ["x", value])
            )
    return built_history


WRITES = (0, "append", 1), (0, "append", 2)


@pytest.mark.parametrize(
    ("operations", "broken", "why"),
    [
        (
            [WRITES[0], (0, "read", []), (1, "read", [1])],
            {"read-your-writes"},
            "client 0 read [] from x, without 1, which it had appended before",
        ),
        (
            [*WRITES, (1, "read", [1, 2]), (1, "read", [1])],
            {"monotonic-reads"},
            "client 1 read [1] from x, without 2, after it had read [1, 2] from x",
        ),
        (
            [*WRITES, (1, "read", [2])],
            {"monotonic-writes"},
            "client 1 read [2] from x, without 1, which client 0 had appended before it appended 2",
        ),
        (
            [WRITES[0], (1, "read", [1]), (1, "append", 2), (2, "read", [2])],
            {"writes-follow-reads"},
            "client 2 read [2] from x, without 1, which client 1 had seen before it appended 2",
        ),
        (
            [(0, "write", 1), (1, "write", 2), (2, "read", 2), (2, "read", 1), (2, "read", 2)],
            {"monotonic-reads"},
            "client 2 read 2 from x after it had read 1 from x",
        ),
        # The compare-and-set took effect, so it must have read 1, which was never written.
        (
            [(1, "cas", [1, 4], "info"), (0, "read", 4)],
            set(consistency.MODELS[4:]),
            "read 1 from x, which was never written",
        ),
        ([*WRITES, (1, "read", [1, 2]), (2, "read", [1])], set(), ""),
    ],
    ids=["own-write", "backwards", "writes", "reads", "register", "swap", "none"],
)
def test_violations_are_explained(operations: list, broken: set[str], why: str) -> None:
    built_history = single_key_history(*operations)
    verdicts = {
        model: consistency.check(built_history, model, keyed=True) for model in consistency.MODELS
    }
    guarantees = consistency.MODELS[4:]
    assert {name for name in guarantees if verdicts[name].valid is False} == broken
    assert all(why in verdicts[name].why for name in broken)
    # `causal` is not checked, because it allows a different order of writes for each read.
    assert all(verdicts[name].valid is (not broken) for name in consistency.MODELS[:3])


@pytest.mark.parametrize(
    ("name", "holding", "why"),
    [
        ("memory", {"causal-memory", "causal"}, ""),
        (
            "convergence",
            {"causal-convergence", "causal"},
            "the first operation read nothing from z, and so did not see the write of the second",
        ),
        ("neither", set(), "which causally follows the first, read the value of the second"),
    ],
)
def test_causal_models_differ(name: str, holding: set[str], why: str) -> None:
    sessions = Sessions(keyed_history(*CAUSAL_EXAMPLES[name]).pairs(), keyed=True)
    verdicts = {model: sessions.judge(model) for model in consistency.MODELS[:4]}
    assert {model for model, verdict in verdicts.items() if verdict.valid is True} == holding
    assert why in verdicts["causal-memory"].why
    assert all(verdicts[model].why for model in verdicts.keys() - holding)
    assert {
        model: verdict.valid for model, verdict in sessions.check_all_models().items()
    }.items() >= {model: verdict.valid for model, verdict in verdicts.items()}.items()


@pytest.mark.parametrize(
    ("operations", "why", "shown"),
    [
        (
            CAUSAL_EXAMPLES["neither"],
            "and client 2's [r x 1] (event 10), which causally follows the first, "
            "read the value of the second",
            [0, 2, 4, 6, 10],
        ),
        (
            [
                (0, "write", "x", 1),
                (0, "write", "y", 1),
                (1, "read", "y", 1),
                (1, "read", "x", None),
            ],
            "client 1 (event 6) read nothing from x, which client 0 (event 0) set to 1; ",
            [0, 2, 4, 6],
        ),
        (
            [
                (0, "append", "x", 1),
                (0, "write", "y", 1),
                (1, "read", "y", 1),
                (1, "read", "x", []),
            ],
            "client 1 (event 6) read x without 1, which client 0 (event 0) appended;",
            [0, 2, 4, 6],
        ),
        (
            [(0, "append", "x", 1), (0, "append", "x", 2), (1, "read", "x", [2, 1])],
            "because client 1 read [2, 1] from x",
            [0, 2, 4],
        ),
        (
            [(0, "read", "x", 2), (0, "write", "y", 1), (1, "read", "y", 1), (1, "write", "x", 2)],
            "client 1 (event 6) wrote 2 to x, which client 0 (event 0) read; ",
            [0, 2, 4, 6],
        ),
    ],
    ids=["replaced", "initial", "append", "order", "cycle"],
)
def test_causal_violations_are_explained(operations: list, why: str, shown: list[int]) -> None:
    verdict = consistency.check(keyed_history(*operations), "causal", keyed=True)
    assert verdict.valid is False
    assert verdict.why.startswith("not causal consistency: ")
    assert why in verdict.why
    assert verdict.evidence["contradicted_by"] == shown


def test_history_that_cannot_show_a_violation_is_unknown() -> None:
    built_history = single_key_history((0, "append", 1), (1, "read", []))
    assert consistency.check(built_history, "monotonic-reads", keyed=True).valid == "unknown"


def test_other_operations_are_refused() -> None:
    with pytest.raises(ValueError, match="read, write, append and cas, not 'pop'"):
        consistency.check(single_key_history((0, "pop", 1)), "causal", keyed=True)
