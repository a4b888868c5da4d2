"""Long transactions, long cycles and keys with many versions.

These take other code paths in the checker than small histories do.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.isolation import LEVELS, checker
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.excerpt_checker import ExcerptChecker
from harness.checkers.isolation.observed import observe
from harness.history import History, Op
from harness.history.columns import freeze
from harness.native import _core
from tests.checkers.isolation import rows, stores
from tests.checkers.isolation.clauses import Clauses, transactions
from tests.checkers.isolation.proofs import WEAK, Proof
from tests.support.exploration import seeds

R, W, A = "r", "w", "append"
Events = list[tuple[str, int, list[Any]]]
Done = tuple[int, list[Any]]  # a transaction: its process and its steps


def in_turn(*done: Done) -> Events:
    return [(kind, *its) for its in done for kind in ("invoke", "ok")]


def at_once(*done: Done) -> Events:
    return [(kind, *its) for kind in ("invoke", "ok") for its in done]


def history(events: Events) -> History:
    return History(Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events))


def test_irrelevant_steps_change_no_verdict() -> None:
    idle = [[R, -1 - i, None] for i in range(70)]
    for seed in seeds(240):
        rng = random.Random(seed)
        ops = stores.generate(rng) if seed % 3 else rows.generate(rng, selects=False)
        padded = History(replace(op, value=[*op.value, *idle]) for op in ops)
        short, long = Levels(History(ops).pairs()), Levels(padded.pairs())
        # Under the excluded level, the added reads matter: they make transactions share keys.
        for level in LEVELS.keys() - {"strong-partition-serializable"}:
            assert long.holds(level) is short.holds(level), (seed, level)


def lagging(rng: random.Random) -> History:
    """Two processes write two keys; others read them from a replica that lags far behind."""
    lists = rng.choice(("", "x", "y", "xy"))
    states: list[dict[str, Any]] = [{}]
    done: list[Done] = []
    for value in range(160):
        keys = rng.choice(("x", "y", "xy"))
        new = {key: [*states[-1].get(key, []), value] if key in lists else value for key in keys}
        states.append(states[-1] | new)
        done.append((value % 2, [[A if key in lists else W, key, value] for key in keys]))
    for _ in range(rng.randint(1, 3)):
        at = rng.choice((0, 3, 30, 160))
        steps = [
            [R, key, states[max(0, at - rng.choice((0, 0, 1, 3, 200)))].get(key)]
            for key in rng.sample("xy", 2)
        ]
        done.append((rng.choice((0, 2, 2, 2)), steps))
    return history(in_turn(*done))


def test_both_checkers_agree_about_reads_that_are_far_behind() -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds(80):
        pairs = lagging(random.Random(seed)).pairs()
        core, judge = _core.Transactions(pairs, False, True, None, freeze), observe(pairs)
        for level in WEAK:
            holds = core.contradiction(level) == []
            assert holds is (ExcerptChecker(judge, False)._contradiction(level) is None), (
                seed,
                level,
            )
            verdicts[level, holds] += 1
    assert len(verdicts) == 2 * len(WEAK)


def gossiping(rng: random.Random, sessions: int) -> History:
    """Return a history of sessions that sometimes learn all writes known to another session.

    A read usually returns the latest write that its session knows, and occasionally an older write.
    """
    heard: list[set[int]] = [set() for _ in range(sessions)]
    wrote: list[str] = []  # the key of each value
    done: list[Done] = []
    for _ in range(rng.choice((30, 120))):
        session = rng.randrange(sessions)
        if rng.random() < 0.4:
            heard[session] |= rng.choice(heard)
        read, written = rng.sample("xyz", 2)
        known = [None, *sorted(value for value in heard[session] if wrote[value] == read)]
        seen = rng.choice(known[-3:]) if rng.random() < 0.05 else known[-1]
        done.append((session, [[R, read, seen], [W, written, len(wrote)]]))
        heard[session].add(len(wrote))
        wrote.append(written)
    return history(in_turn(*done))


# Depending on the number of sessions, the native checker searches the versions, scans them, or
# guesses first.
@pytest.mark.parametrize("sessions", [2, 5, 20])
def test_both_checkers_agree_about_what_precedes_a_read(sessions: int) -> None:
    verdicts: Counter[bool] = Counter()
    for seed in seeds(40):
        pairs = gossiping(random.Random(seed), sessions).pairs()
        holds = _core.Transactions(pairs, False, True, None, freeze).contradiction("causal") == []
        assert holds is (ExcerptChecker(observe(pairs), False)._contradiction("causal") is None), (
            seed
        )
        verdicts[holds] += 1
    assert len(verdicts) == 2


@pytest.mark.parametrize(("seen", "holds"), [(2, True), (1, False)])
def test_a_read_is_checked_across_thousands_of_sessions(seen: int, holds: bool) -> None:
    """There are too many sessions to keep vector clocks for all of them.

    The stale read of w keeps the checker from accepting the history by a simple order.
    """
    many = range(4000)
    done = [(-1, [[W, "x", 1]]), (-1, [[W, "x", 2], [W, "y", 1]]), (-2, [[R, "y", 1], [W, "z", 1]])]
    done += [(i, [[W, i, 1]]) for i in many]
    done += [
        (-2, [[R, "w", None]]),
        (-3, [[R, "z", 1], *([R, i, 1] for i in many), [R, "x", seen]]),
    ]
    pairs = history(in_turn((-4, [[W, "w", 1]]), *done)).pairs()
    found = _core.Transactions(pairs, False, True, None, freeze).contradiction("causal")
    assert (found == []) is holds


def ring(count: int, steps: Callable[[int, int], list[Any]]) -> Events:
    """Return `count` concurrent transactions, where number i has the steps `steps(i, i + 1)`.

    The last transaction wraps around to 0.
    """
    return at_once(*((i, steps(i, (i + 1) % count)) for i in range(count)))


def chain(count: int) -> Events:
    """Return a chain of reads-from edges whose last transaction misses a write of the first."""
    passed = [(i + 1, [[R, i, 1], [W, i + 1, 1]]) for i in range(count)]
    last = count + 1, [[R, count, 1], [R, "a", None]]
    return at_once((0, [[W, "a", 1], [W, 0, 1]]), *passed, last)


def replaced(count: int) -> Events:
    """Return a ring in which each transaction reads two keys and overwrites one of them."""
    first = count, [[W, i, 1] for i in range(count)]
    return in_turn(first) + ring(count, lambda i, j: [[R, i, 1], [R, j, 1], [W, j, 2]])


@pytest.mark.parametrize(
    ("events", "level", "name"),
    [
        (ring(50, lambda i, j: [[R, i, None], [W, j, 1]]), "serializable", "G2-item"),
        (ring(50, lambda i, j: [[R, i, []], [A, j, 1]]), "strict-serializable", "G2-item"),
        (ring(50, lambda i, j: [[R, i, 1], [W, j, 1]]), "read-committed", "G1c"),
        (ring(50, lambda i, j: [[R, i, 1], [W, j, 1]]), "read-atomic", "G1c"),
        (replaced(50), "serializable", "G2-item"),
        (chain(50), "causal", "G-single"),
        (chain(50), "snapshot-isolation", "G-single"),
        (chain(1000), "serializable", "G-single"),
    ],
    ids=["skew", "of-lists", "flow", "weak-flow", "replaced", "causal", "snapshots", "thousand"],
)
def test_a_long_cycle_is_named_and_explained(events: Events, level: str, name: str) -> None:
    made = history(events)
    judged = Levels(made.pairs()).check_and_name(level)
    assert judged.name == name, judged.why
    assert len(judged.cycle) >= 50
    Clauses(made).check(judged.why.partition(": ")[2])
    Proof(level, transactions(made)).check([edge.as_json() for edge in judged.cycle])


@pytest.mark.parametrize(("count", "needed"), [(20_000, 3), (20_000, 20_000), (300, 150)])
def test_minimization_is_not_quadratic(count: int, needed: int) -> None:
    wanted = {*random.Random(1).sample(range(count), needed)}
    tried = []

    def suffice(parts: Sequence[int]) -> bool:
        tried.append(len(parts))
        return wanted <= {*parts}

    assert {*checker.minimize(range(count), suffice)} == wanted
    assert sum(tried) <= checker.BASE_MINIMIZE_WORK + checker.MINIMIZE_WORK_PER_PART * count


KEYS = range(3000)
SKEW = at_once((-1, [[R, "a", None], [W, "b", 1]]), (-2, [[R, "b", None], [W, "a", 1]]))
SHAPES: dict[str, Callable[[], Events]] = {
    "reader of many": lambda: at_once(
        (-3, [[R, key, 1] for key in KEYS]), *((key, [[W, key, 1]]) for key in KEYS)
    ),
    "writer after many": lambda: at_once(
        (-3, [[W, key, 1] for key in KEYS]), *((key, [[R, key, None]]) for key in KEYS)
    ),
    "appender after many": lambda: at_once(
        (-3, [[A, key, 2] for key in KEYS]),
        *((key, [[A, key, 1]]) for key in KEYS),
        (-4, [[R, key, [1, 2]] for key in KEYS]),
    ),
    "appends and reads": lambda: in_turn(
        (0, [step for i in range(300) for step in ([A, 0, i], [R, 0, [*range(i + 1)]])])
    ),
    "reads again": lambda: in_turn(
        (0, [*([R, 0, None] for _ in KEYS), [W, 0, -1]]), *((1, [[W, 0, i]]) for i in KEYS)
    ),
    "stuck register": lambda: in_turn(
        *((0, [[W, 0, i]]) for i in KEYS), *((1, [[R, 0, 0]]) for _ in KEYS)
    ),
    "stuck list": lambda: in_turn(
        *((0, [[A, 0, i]]) for i in KEYS), *((1, [[R, 0, [0]]]) for _ in KEYS)
    ),
    "unknown deletes": lambda: [
        *(("invoke", 1 + i, [[W, 0, None]]) for i in KEYS),
        *in_turn(*((0, [[R, 0, None]]) for _ in KEYS)),
    ],
}


@pytest.mark.parametrize("shape", SHAPES)
def test_many_steps_on_one_key_or_in_one_transaction(shape: str) -> None:
    events = SHAPES[shape]()
    core = _core.Transactions(history(events).pairs(), False, True, None, freeze)
    assert core.serial()[0]
    assert [core.contradiction(level) for level in WEAK] == [[]] * len(WEAK)
    assert Levels(history(events + SKEW).pairs()).check_level("serializable").name == "G2-item"


def test_many_intermediate_reads_of_one_transaction_are_explained() -> None:
    writer = [[W, key, value] for key in KEYS for value in (1, 2, 3)]
    made = history(in_turn((0, writer), (1, [[R, key, 2] for key in KEYS])))
    why = Levels(made.pairs()).check_and_name("read-committed").why
    assert why.endswith(
        "read 2 from key 0, an intermediate value that client 0 (event 0) wrote before 3"
    )
