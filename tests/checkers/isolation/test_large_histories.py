"""Long transactions, long cycles and keys with many versions.

These take other code paths in the checker than small histories do.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.isolation import LEVELS, minimizing
from harness.checkers.isolation.analysis import analyze_history
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.excerpt_checker import ExcerptChecker
from harness.history import History, Op
from harness.history.columns import freeze
from harness.native import _core
from tests.checkers.isolation import delete_select_oracle, stores
from tests.checkers.isolation.cycle_verifier import WEAK_LEVELS, CycleVerifier
from tests.checkers.isolation.explanation_verifier import ExplanationVerifier, transactions
from tests.support.exploration import seeds

R, W, A = "r", "w", "append"
Events = list[tuple[str, int, list[Any]]]
ProcessSteps = tuple[int, list[Any]]  # a transaction: its process and its steps


def sequential_events(*txns: ProcessSteps) -> Events:
    return [(kind, *txn) for txn in txns for kind in ("invoke", "ok")]


def concurrent_events(*txns: ProcessSteps) -> Events:
    return [(kind, *txn) for kind in ("invoke", "ok") for txn in txns]


def history(events: Events) -> History:
    return History(Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events))


@pytest.mark.slow
def test_irrelevant_steps_change_no_verdict() -> None:
    idle = [[R, -1 - i, None] for i in range(70)]
    for seed in seeds(240):
        rng = random.Random(seed)
        ops = (
            stores.generate(rng) if seed % 3 else delete_select_oracle.generate(rng, selects=False)
        )
        padded = History(replace(op, value=[*op.value, *idle]) for op in ops)
        short, long = Levels(History(ops).pairs()), Levels(padded.pairs())
        # strong-partition-serializable is excluded because the reads that pad the transactions
        # affect it: they make transactions share keys.
        for level in LEVELS.keys() - {"strong-partition-serializable"}:
            assert long.holds(level) is short.holds(level), (seed, level)


def lagging_replica_history(rng: random.Random) -> History:
    """Two processes write two keys; others read them from a replica that lags far behind."""
    lists = rng.choice(("", "x", "y", "xy"))
    states: list[dict[str, Any]] = [{}]
    txns: list[ProcessSteps] = []
    for value in range(160):
        keys = rng.choice(("x", "y", "xy"))
        new = {key: [*states[-1].get(key, []), value] if key in lists else value for key in keys}
        states.append(states[-1] | new)
        txns.append((value % 2, [[A if key in lists else W, key, value] for key in keys]))
    for _ in range(rng.randint(1, 3)):
        at = rng.choice((0, 3, 30, 160))
        steps = [
            [R, key, states[max(0, at - rng.choice((0, 0, 1, 3, 200)))].get(key)]
            for key in rng.sample("xy", 2)
        ]
        txns.append((rng.choice((0, 2, 2, 2)), steps))
    return history(sequential_events(*txns))


@pytest.mark.slow
def test_native_and_python_checkers_agree_on_very_stale_reads() -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds(80):
        pairs = lagging_replica_history(random.Random(seed)).pairs()
        core, observed = (
            _core.Transactions(pairs, False, True, None, freeze),
            analyze_history(pairs),
        )
        for level in WEAK_LEVELS:
            holds = core.contradiction(level) == []
            assert holds is (
                ExcerptChecker(observed, False)._find_violating_transactions(level) is None
            ), (
                seed,
                level,
            )
            verdicts[level, holds] += 1
    assert len(verdicts) == 2 * len(WEAK_LEVELS)


def gossip_history(rng: random.Random, sessions: int) -> History:
    """Return a history of sessions that sometimes learn all writes known to another session.

    A read usually returns the latest write that its session knows, and occasionally an older write.
    """
    known_writes: list[set[int]] = [set() for _ in range(sessions)]
    key_of_value: list[str] = []  # the key of each value
    txns: list[ProcessSteps] = []
    for _ in range(rng.choice((30, 120))):
        session = rng.randrange(sessions)
        if rng.random() < 0.4:
            known_writes[session] |= rng.choice(known_writes)
        read, written = rng.sample("xyz", 2)
        known = [
            None,
            *sorted(value for value in known_writes[session] if key_of_value[value] == read),
        ]
        seen = rng.choice(known[-3:]) if rng.random() < 0.05 else known[-1]
        txns.append((session, [[R, read, seen], [W, written, len(key_of_value)]]))
        known_writes[session].add(len(key_of_value))
        key_of_value.append(written)
    return history(sequential_events(*txns))


# Depending on the number of sessions, the native checker finds the versions that a read can see by
# binary search or by a linear scan.
@pytest.mark.slow
@pytest.mark.parametrize("sessions", [2, 5, 20])
def test_native_and_python_checkers_agree_on_causality(sessions: int) -> None:
    verdicts: Counter[bool] = Counter()
    for seed in seeds(40):
        pairs = gossip_history(random.Random(seed), sessions).pairs()
        holds = _core.Transactions(pairs, False, True, None, freeze).contradiction("causal") == []
        assert holds is (
            ExcerptChecker(analyze_history(pairs), False)._find_violating_transactions("causal")
            is None
        ), seed
        verdicts[holds] += 1
    assert len(verdicts) == 2


@pytest.mark.parametrize(("seen", "holds"), [(2, True), (1, False)])
def test_a_read_is_checked_across_thousands_of_sessions(seen: int, holds: bool) -> None:
    """There are too many sessions to keep vector clocks for all of them.

    The stale read of key w keeps the checker from simply accepting the order of the history.
    """
    many = range(4000)
    txns = [(-1, [[W, "x", 1]]), (-1, [[W, "x", 2], [W, "y", 1]]), (-2, [[R, "y", 1], [W, "z", 1]])]
    txns += [(i, [[W, i, 1]]) for i in many]
    txns += [
        (-2, [[R, "w", None]]),
        (-3, [[R, "z", 1], *([R, i, 1] for i in many), [R, "x", seen]]),
    ]
    pairs = history(sequential_events((-4, [[W, "w", 1]]), *txns)).pairs()
    found = _core.Transactions(pairs, False, True, None, freeze).contradiction("causal")
    assert (found == []) is holds


def ring_events(count: int, steps: Callable[[int, int], list[Any]]) -> Events:
    """Return `count` concurrent transactions, where number i has the steps `steps(i, i + 1)`.

    The last transaction wraps around to 0.
    """
    return concurrent_events(*((i, steps(i, (i + 1) % count)) for i in range(count)))


def causal_chain_events(count: int) -> Events:
    """Return a chain of reads-from edges whose last transaction misses a write of the first."""
    passed = [(i + 1, [[R, i, 1], [W, i + 1, 1]]) for i in range(count)]
    last = count + 1, [[R, count, 1], [R, "a", None]]
    return concurrent_events((0, [[W, "a", 1], [W, 0, 1]]), *passed, last)


def overwriting_ring_events(count: int) -> Events:
    """Return a ring in which each transaction reads two keys and overwrites one of them."""
    first = count, [[W, i, 1] for i in range(count)]
    return sequential_events(first) + ring_events(
        count, lambda i, j: [[R, i, 1], [R, j, 1], [W, j, 2]]
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "level", "name"),
    [
        (ring_events(50, lambda i, j: [[R, i, None], [W, j, 1]]), "serializable", "G2-item"),
        (ring_events(50, lambda i, j: [[R, i, []], [A, j, 1]]), "strict-serializable", "G2-item"),
        (ring_events(50, lambda i, j: [[R, i, 1], [W, j, 1]]), "read-committed", "G1c"),
        (ring_events(50, lambda i, j: [[R, i, 1], [W, j, 1]]), "read-atomic", "G1c"),
        (overwriting_ring_events(50), "serializable", "G2-item"),
        (causal_chain_events(50), "causal", "G-single"),
        (causal_chain_events(50), "snapshot-isolation", "G-single"),
        (causal_chain_events(1000), "serializable", "G-single"),
    ],
    ids=["skew", "of-lists", "flow", "weak-flow", "replaced", "causal", "snapshots", "thousand"],
)
def test_a_long_cycle_is_named_and_explained(events: Events, level: str, name: str) -> None:
    recorded = history(events)
    result = Levels(recorded.pairs()).check_and_name(level)
    assert result.name == name, result.why
    assert len(result.cycle) >= 50
    ExplanationVerifier(recorded).check(result.why.partition(": ")[2])
    CycleVerifier(level, transactions(recorded)).check([edge.as_json() for edge in result.cycle])


@pytest.mark.parametrize(("count", "needed"), [(20_000, 3), (20_000, 20_000), (300, 150)])
def test_minimization_is_not_quadratic(count: int, needed: int) -> None:
    wanted = {*random.Random(1).sample(range(count), needed)}
    tried = []

    def suffice(parts: Sequence[int]) -> bool:
        tried.append(len(parts))
        return wanted <= {*parts}

    assert {*minimizing.minimize(range(count), suffice)} == wanted
    assert sum(tried) <= minimizing.BASE_MINIMIZE_WORK + minimizing.MINIMIZE_WORK_PER_PART * count


KEYS = range(3000)
SKEW = concurrent_events((-1, [[R, "a", None], [W, "b", 1]]), (-2, [[R, "b", None], [W, "a", 1]]))
SHAPES: dict[str, Callable[[], Events]] = {
    "reader of many": lambda: concurrent_events(
        (-3, [[R, key, 1] for key in KEYS]), *((key, [[W, key, 1]]) for key in KEYS)
    ),
    "writer after many": lambda: concurrent_events(
        (-3, [[W, key, 1] for key in KEYS]), *((key, [[R, key, None]]) for key in KEYS)
    ),
    "appender after many": lambda: concurrent_events(
        (-3, [[A, key, 2] for key in KEYS]),
        *((key, [[A, key, 1]]) for key in KEYS),
        (-4, [[R, key, [1, 2]] for key in KEYS]),
    ),
    "appends and reads": lambda: sequential_events(
        (0, [step for i in range(300) for step in ([A, 0, i], [R, 0, [*range(i + 1)]])])
    ),
    "reads again": lambda: sequential_events(
        (0, [*([R, 0, None] for _ in KEYS), [W, 0, -1]]), *((1, [[W, 0, i]]) for i in KEYS)
    ),
    "stuck register": lambda: sequential_events(
        *((0, [[W, 0, i]]) for i in KEYS), *((1, [[R, 0, 0]]) for _ in KEYS)
    ),
    "stuck list": lambda: sequential_events(
        *((0, [[A, 0, i]]) for i in KEYS), *((1, [[R, 0, [0]]]) for _ in KEYS)
    ),
    "unknown deletes": lambda: [
        *(("invoke", 1 + i, [[W, 0, None]]) for i in KEYS),
        *sequential_events(*((0, [[R, 0, None]]) for _ in KEYS)),
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_many_steps_on_one_key_or_in_one_transaction_are_checked(shape: str) -> None:
    events = SHAPES[shape]()
    core = _core.Transactions(history(events).pairs(), False, True, None, freeze)
    assert core.serial()[0]
    assert [core.contradiction(level) for level in WEAK_LEVELS] == [[]] * len(WEAK_LEVELS)
    assert Levels(history(events + SKEW).pairs()).check_level("serializable").name == "G2-item"


def test_many_intermediate_reads_of_one_transaction_are_explained() -> None:
    writer = [[W, key, value] for key in KEYS for value in (1, 2, 3)]
    recorded = history(sequential_events((0, writer), (1, [[R, key, 2] for key in KEYS])))
    why = Levels(recorded.pairs()).check_and_name("read-committed").why
    assert why.endswith(
        "read 2 from key 0, an intermediate value that client 0 (event 0) wrote before 3"
    )
