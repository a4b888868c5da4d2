"""The search over the writers of repeated values, compared with brute force."""

import json
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any

import pytest

from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import Levels
from harness.history import History, Op
from tests.checkers.isolation import delete_select_oracle
from tests.checkers.isolation.brute_force_levels import Txn
from tests.support.exploration import seeds

BY_KEY = "strong-partition-serializable"


def generate(rng: random.Random) -> tuple[list[Op], int | None]:
    """Return a few transactions that write two or three values, and the initial value.

    A transaction reads from its snapshot, from an older state, or now and then any value at all.
    """
    initial = rng.choice((None, None, 0))
    values = rng.choice(([1, 2], [1, 2, None]) if initial is None else ([0, 1], [0, 1, 2]))
    keys, clients = range(rng.choice((1, 2, 2, 3))), rng.randint(1, 4)
    stale, wild = rng.choice((0, 0.3, 0.8)), rng.choice((0, 0, 0.2))
    states: list[dict[int, Any]] = [dict.fromkeys(keys, initial)]
    process, left = list(range(clients)), rng.randint(3, 6)
    running: dict[int, tuple[dict[int, Any], list[list[Any]]]] = {}
    events: list[tuple[Any, int, Any]] = []
    while left or running:
        client = rng.randrange(clients)
        if client in running:
            snapshot, steps = running.pop(client)
            written: dict[int, Any] = {}
            for step in steps:
                if step[0] == "w":
                    written[step[1]] = step[2]
                else:
                    seen = (snapshot | written)[step[1]]
                    step[2] = rng.choice(values) if rng.random() < wild else seen
            kind = rng.choices(("ok", "info", "fail"), (8, 1, 1))[0]
            events.append((kind, process[client], steps))
            if kind == "ok" or rng.random() < 0.5:
                states.append(states[-1] | written)
            process[client] += 10 * (kind == "info")
        elif left:
            left -= 1
            steps = [
                [f, rng.choice(keys), rng.choice(values) if f == "w" else None]
                for f in rng.choices("rw", k=rng.randint(1, 3))
            ]
            events.append(("invoke", process[client], [list(step) for step in steps]))
            running[client] = rng.choice(states) if rng.random() < stale else states[-1], steps
    return [
        Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events)
    ], initial


@dataclass(frozen=True)
class InitialOrWritten:
    """A read of the initial value. The oracle starts every key as None, which this equals too."""

    value: int

    def __eq__(self, other: object) -> bool:
        return other is None or other == self.value

    def __hash__(self) -> int:
        return hash(self.value)


def with_each_choice_of_writers(txns: Sequence[Txn], initial: int | None) -> Iterator[list[Txn]]:
    """Yield the transactions with unique values, once for each way to match reads with writes."""
    writes = [
        (key, value, (i, j))
        for i, t in enumerate(txns)
        for j, (f, key, value) in enumerate(t.steps)
        if f == "w"
    ]

    def choices(i: int, j: int) -> list[Any]:
        f, key, value = txns[i].steps[j]
        if f == "w" or not txns[i].known:
            return [(f, key, (i, j))]
        same = [at for k, v, at in writes if (k, v) == (key, value)]
        own = [at for k, _, at in writes if k == key and (i, 0) <= at < (i, j)]
        if own:
            return [(f, key, own[-1])] if own[-1] in same else []
        others = [at for at in same if at[0] != i]
        return [(f, key, at) for at in [*others, *[None] * (value == initial)]]

    variants = [
        [
            t._replace(steps=steps)
            for steps in product(*(choices(i, j) for j in range(len(t.steps))))
        ]
        for i, t in enumerate(txns)
    ]
    return map(list, product(*variants))


def holds(ops: Sequence[Op], initial: int | None, level: str) -> bool:
    """Return whether a history satisfies a level, by brute force."""
    txns = delete_select_oracle.transactions(ops)
    if level == "read-uncommitted":
        written = {(key, value) for op in ops for f, key, value in op.value if f == "w"}
        return all(
            value == initial or (key, value) in written
            for t in txns
            for i, (f, key, value) in enumerate(t.steps)
            if t.known and f == "r" and ("w", key) not in [tuple(s[:2]) for s in t.steps[:i]]
        )
    if level == BY_KEY:  # the level compares the versions that two transactions read
        return any(
            delete_select_oracle.holds(each, level)
            for each in with_each_choice_of_writers(txns, initial)
        )
    either = None if initial is None else InitialOrWritten(initial)
    marked = [
        t._replace(steps=[(f, k, either if (f, v) == ("r", initial) else v) for f, k, v in t.steps])
        for t in txns
    ]
    return delete_select_oracle.holds(marked, level)


@pytest.mark.slow
def test_every_level_agrees_with_brute_force() -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds(150, 5000):
        ops, initial = generate(random.Random(seed))
        for level in LEVELS:
            # A fresh checker, so that no level is answered from the result of another.
            levels = Levels(History(ops).pairs(), initial)
            if levels.committed:
                verdict = levels.verdict(level)
                json.dumps(verdict.evidence)
                assert verdict.valid is holds(ops, initial, level), (seed, level, verdict.why)
                verdicts[level, verdict.valid is True] += 1
    assert len(verdicts) == 2 * len(LEVELS)
