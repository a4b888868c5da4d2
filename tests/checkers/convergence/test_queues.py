"""The at-least-once queue, compared with brute force and applied to Jepsen's files."""

import random
from collections import Counter
from itertools import permutations
from pathlib import Path

import pytest

from harness.checkers import convergence
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.history.operations import Op, Pair


def random_history(rng: random.Random) -> list[Pair]:
    """Return concurrent operations on two values, of which the last finds the queue empty."""
    positions = rng.sample(range(12), 12)
    *spans, last = sorted(sorted(positions[i : i + 2]) for i in range(0, 12, 2))
    outcomes = ["ok"] * 4 + ["fail", "info"]
    rows = [
        (span, rng.choice(["enqueue", "dequeue"]), rng.choice(outcomes), rng.randrange(2))
        for span in spans
    ]
    return [
        Pair(
            Op(start, start, "invoke", start, f, value if f == "enqueue" else None),
            Op(end, end, outcome, start, f, value),
        )
        for (start, end), f, outcome, value in [*rows, (last, "dequeue", "ok", None)]
    ]


def is_possible(pairs: list[Pair]) -> bool:
    *others, last = (p for p in pairs if p.type != "fail")
    adds, takes = ([p for p in others if p.invoke.f == f] for f in ("enqueue", "dequeue"))

    def delivers(add: Pair, take: Pair) -> bool:
        is_later = add.invoke.index < take.done.index
        return take.type == "info" or (is_later and take.value == add.value)

    if not all(any(delivers(add, take) for add in adds) for take in takes if take.type == "ok"):
        return False
    due = [add for add in adds if add.type == "ok" and add.done.index < last.invoke.index]
    return any(
        all(map(delivers, due, order, strict=False)) for order in permutations(takes, len(due))
    )


def test_violations_agree_with_brute_force() -> None:
    verdicts = Counter()
    for seed in range(1000):
        pairs = random_history(random.Random(seed))
        valid = convergence.check(pairs, "at-least-once-queue").valid
        assert (valid is not False) == is_possible(pairs), seed
        verdicts[valid] += 1
    assert min(verdicts[each] for each in (True, False, "unknown")) > 20


@pytest.mark.parametrize(
    ("f", "result", "valid", "why"),
    [
        ("drain", "[2 1 2]", True, "2 elements, with 1 redelivery"),
        ("drain", "[2 2]", False, "1 acknowledged element is lost"),
        ("drain", "[]", False, "2 acknowledged elements are lost"),
        ("drain", "[1 2 3]", False, "no client had pushed"),
        ("dequeue", "2", "unknown", "not drained"),
    ],
)
def test_jepsen_file(tmp_path: Path, f: str, result: str, valid: object, why: str) -> None:
    path = tmp_path / "history.edn"
    path.write_text(
        "".join(
            f"{{:process 0 :type :invoke :f :{name} :value {argument}}}\n"
            f"{{:process 0 :type :ok :f :{name} :value {value}}}\n"
            for name, argument, value in [("enqueue", 1, 1), ("enqueue", 2, 2), (f, "nil", result)]
        )
    )
    verdict = check_file(path, HistoryFileOptions(model="total-queue")).verdict
    assert (verdict.valid, why in verdict.why) == (valid, True), verdict.why


@pytest.mark.parametrize(("excused", "valid"), [(10, True), (11, "unknown"), (20, "unknown")])
def test_most_elements_must_be_delivered(excused: int, valid: object) -> None:
    rows = [("enqueue", "ok", element) for element in range(21)]
    rows += [("dequeue", "info", None)] * excused
    rows += [("dequeue", "ok", element) for element in [*range(excused, 21), None]]
    pairs = [
        Pair(Op(2 * i, i, "invoke", i, f, value), Op(2 * i + 1, i, outcome, i, f, value))
        for i, (f, outcome, value) in enumerate(rows)
    ]
    assert convergence.check(pairs, "at-least-once-queue").valid == valid
