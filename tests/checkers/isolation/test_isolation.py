"""Isolation levels: known anomalies, brute force by the definitions, and public histories."""

import json
import random
import re
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.checkers import isolation, linearizability
from harness.checkers.budget import BudgetExceeded, enforce_limits
from harness.checkers.isolation import LEVELS, checker
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import implied_levels
from harness.cli import run_command
from harness.formats import FORMATS
from harness.history import History, Op
from harness.models.register import Register
from tests.checkers.isolation import brute_force_levels, stores
from tests.checkers.isolation.definitions import generate_transactions, history, holds
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.support import exploration
from tests.support.exploration import seeds

MANIFEST = SHARED_HISTORIES / "manifest.json"
# as the checker AWDIT defines these levels
WEAK = ("strong-session-read-committed", "read-atomic", "causal")


def history_of_sessions(*sessions: list[list], kinds: dict | None = None) -> History:
    """Build a history from sessions; `kinds` maps (session, position) to fail or info."""
    history = History()
    for session, transactions in enumerate(sessions):
        for position, steps in enumerate(transactions):
            kind = (kinds or {}).get((session, position), "ok")
            for each in ("invoke", kind):
                at = len(history)
                history.append(Op(at, at, each, session, "txn", [list(s) for s in steps]))
            if kind == "info":
                session += 100  # the process is retired after an info
    return history


def valid_levels(recorded: History) -> set[str]:
    return {level for level in LEVELS if isolation.check(recorded, level).valid is True}


R, W, A = "r", "w", "append"
ALL = set(LEVELS)
NONE: set[str] = set()
DIRTY = {"read-uncommitted"}  # the levels that allow reads of uncommitted writes
WEAKER = {*WEAK}
COMMITTED = {*DIRTY, "read-committed", "monotonic-atomic-view", "strong-session-read-committed"}
# The levels that require neither real-time order nor the full order of sessions.
UNORDERED = ALL - {name for name in LEVELS if name.startswith("str")} | {WEAK[0]}
REAL_TIME = {"strong-partition-serializable", "strong-snapshot-isolation", "strict-serializable"}
SERIAL = {"serializable", "repeatable-read", "strong-session-serializable", "strict-serializable"}
SNAPSHOTS = {name for name in LEVELS if name.endswith("snapshot-isolation")}


@pytest.mark.parametrize(
    ("sessions", "levels", "name"),
    [
        ([[[(W, "x", 1)], [(R, "x", 1)]]], ALL, ""),
        # A session reads an older version after a newer one.
        ([[[(W, "x", 1)], [(W, "x", 2)]], [[(R, "x", 2)], [(R, "x", 1)]]],
         UNORDERED - {"causal"}, "G-single-process"),
        # A session reads a value that it writes only later.
        ([[[(R, "x", 1)], [(W, "x", 1)]]], UNORDERED - {*WEAK}, "G1c-process"),
        # Fractured reads: the visible half of a transaction is read last, or first.
        ([[[(W, "x", 1), (W, "y", 1)]], [[(R, "y", None), (R, "x", 1)]]],
         COMMITTED, "G-single"),
        ([[[(W, "x", 1), (W, "y", 1)]], [[(R, "x", 1), (R, "y", None)]]],
         {*DIRTY, "read-committed"}, "G-single"),
        ([[[(A, "x", 1), (A, "y", 1)]], [[(A, "x", 2)]], [[(R, "y", []), (R, "x", [1, 2])]]],
         COMMITTED, "G-single"),
        # Long fork.
        ([[[(W, "x", 1)]], [[(W, "y", 1)]], [[(R, "x", 1), (R, "y", None)]],
          [[(R, "x", None), (R, "y", 1)]]], COMMITTED | WEAKER, "G-nonadjacent"),
        # Lost update.
        ([[[(R, "x", None), (W, "x", 1)]], [[(R, "x", None), (W, "x", 2)]]], COMMITTED | WEAKER,
         "lost-update"),
        # Write skew.
        ([[[(R, "x", None), (W, "y", 1)]], [[(R, "y", None), (W, "x", 1)]]],
         ALL - SERIAL - REAL_TIME, "G2-item"),
        # Write skew on lists.
        ([[[(R, "x", []), (A, "y", 1)]], [[(R, "y", []), (A, "x", 1)]],
          [[(R, "x", [1]), (R, "y", [1])]]], ALL - SERIAL - REAL_TIME, "G2-item"),
        # Circular information flow.
        ([[[(W, "x", 1), (R, "y", 1)]], [[(W, "y", 1), (R, "x", 1)]]], DIRTY, "G1c"),
        # Appends of two transactions in opposite orders.
        ([[[(A, "x", 1), (A, "y", 1)]], [[(A, "x", 2), (A, "y", 2)]],
          [[(R, "x", [1, 2]), (R, "y", [2, 1])]]], NONE, "G0"),
        # Two reads of a list, neither a prefix of the other; a value that was never written.
        ([[[(A, "x", 1)], [(A, "x", 2)]], [[(R, "x", [1])]], [[(R, "x", [2])]]], DIRTY,
         "incompatible-order"),
        ([[[(R, "x", 9)]]], NONE, "thin-air"),
        # Two appends of one transaction: interleaved with another append, the second lost, swapped,
        # the first lost. Then an element that appears twice, and both appends intact.
        ([[[(A, "x", 1), (A, "x", 2)]], [[(A, "x", 3)]], [[(R, "x", [1, 3, 2])]]], NONE, "G0"),
        ([[[(A, "x", 1), (A, "x", 2)]], [[(A, "x", 3)]], [[(R, "x", [1, 3])]]], NONE, "G0"),
        ([[[(A, "x", 1), (A, "x", 2)]], [[(R, "x", [2, 1])]]], NONE, "cyclic-versions"),
        ([[[(A, "x", 1), (A, "x", 2)]], [[(R, "x", [2])]]], NONE, "cyclic-versions"),
        ([[[(A, "x", 1)], [(A, "x", 2)]], [[(R, "x", [1, 2, 1])]]], NONE, "duplicate-elements"),
        ([[[(A, "x", 1), (A, "x", 2)]], [[(A, "x", 3)]], [[(R, "x", [3, 1, 2])]]],
         ALL - REAL_TIME, "G0-realtime"),
        # A lost update of a list: no read returns both elements.
        ([[[(A, "l", 1)]], [[(R, "l", [1])]], [[(R, "l", []), (A, "l", 2)]]], COMMITTED | WEAKER,
         "G-single"),
        # Each transaction reads only its own append.
        ([[[(A, "l", 1), (R, "l", [1])]], [[(A, "l", 2), (R, "l", [2])]]], COMMITTED | WEAKER,
         "lost-update"),
        # A session reads both appends of a transaction, and then only the first.
        ([[[(A, "x", 1), (A, "x", 2)]], [[(R, "x", [1, 2])], [(R, "x", [1])]]], DIRTY, "G1b"),
        # Values of a register may be lists.
        ([[[(W, "x", [1, 2])]], [[(R, "x", [1, 2])]]], ALL, ""),
        # A transaction reads its own writes, or misses them, or reads two versions of a key.
        ([[[(W, "x", 1), (R, "x", 1)]]], ALL, ""),
        ([[[(W, "x", 1), (R, "x", None)]]], DIRTY, "internal"),
        ([[[(A, "x", 1), (A, "x", 2), (R, "x", [1, 2])]]], ALL, ""),
        ([[[(W, "x", 1)]], [[(R, "x", None), (R, "x", 1)]]], COMMITTED,
         "non-repeatable-read"),
        # A read of a value that its writer overwrote, and of a value that the reader writes later.
        ([[[(W, "x", 1), (W, "x", 2)]], [[(R, "x", 1)]]], DIRTY, "G1b"),
        ([[[(R, "x", 1), (W, "x", 1)]]], DIRTY, "future-read"),
    ],
    ids=["plain", "backwards", "too-early", "fractured", "half-first", "half-of-lists", "long-fork",
         "lost-update", "write-skew", "write-skew-of-lists", "circle", "write-cycle",
         "incompatible-order", "thin-air", "within", "lost", "swapped", "half", "twice", "whole",
         "lost-update-of-a-list", "own-lists", "half-later", "register-of-lists", "own",
         "own-not-seen", "own-appends", "changed", "intermediate", "future"],
)  # fmt: skip
def test_an_anomaly_is_named_and_violates_the_expected_levels(
    sessions: list, levels: set[str], name: str
) -> None:
    recorded = history_of_sessions(*sessions)
    assert valid_levels(recorded) == levels
    verdicts = [isolation.check(recorded, level) for level in ALL - levels]
    reported = [a["name"] for verdict in verdicts for a in verdict.evidence.get("anomalies", [])]
    assert not name or name in reported or any(f"({name})" in verdict.why for verdict in verdicts)


def test_a_failed_write_must_not_be_read_and_an_unknown_one_may_be() -> None:
    sessions = [[[(W, "x", 1)]], [[(R, "x", 1)]]]
    assert valid_levels(history_of_sessions(*sessions, kinds={(0, 0): "fail"})) == DIRTY
    why = isolation.check(history_of_sessions(*sessions, kinds={(0, 0): "fail"}), "causal").why
    assert (
        "(G1a, aborted read): client 1 (event 2) read 1 from x, "
        "which client 0 (event 0) wrote in an aborted" in why
    )
    assert valid_levels(history_of_sessions(*sessions, kinds={(0, 0): "info"})) == ALL


def test_an_append_after_an_aborted_append_is_a_dirty_update() -> None:
    sessions = [[[(A, "x", 1)]], [[(A, "x", 2)]], [[(R, "x", [1, 2])]]]
    verdict = isolation.check(
        history_of_sessions(*sessions, kinds={(0, 0): "fail"}), "read-committed"
    )
    assert verdict.valid is False
    assert {"G1a", "dirty-update"} <= {a["name"] for a in verdict.evidence["anomalies"]}


def test_a_history_without_commits_is_unknown() -> None:
    assert isolation.check(History(), "causal").valid == "unknown"


def test_a_cycle_is_explained() -> None:
    recorded = history_of_sessions([[(W, "x", 1), (W, "y", 1)]], [[(R, "x", 1), (R, "y", None)]])
    verdict = isolation.check(recorded, "read-atomic")
    assert verdict.why.startswith(
        "not read-atomic (G-single, read skew): client 1 (event 2) read nothing from y, which "
        "client 0 (event 0) set to 1, but also read that transaction's 1 from x"
    )
    first, second = verdict.evidence["cycle"]
    assert first == {
        "before": "client 1's [r x 1, r y nil] (event 2)",
        "after": "client 0's [w x 1, w y 1] (event 0)",
        "why": "it read nothing from y, which the second set to 1",
        "kind": "rw",
        "operations": [2, 0],
        "key": "y",
        "value": None,
        "later": 1,
        "because": [],
    }
    assert second["why"] == "it wrote 1 to x, which the second read"


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(200, 5000)], ids=["seeds"])
def test_verdicts_agree_with_the_definitions_of_the_levels(seeds: range) -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds:
        transactions = generate_transactions(random.Random(seed))
        if not any(t.kind == "ok" for t in transactions):
            continue
        for level in LEVELS.keys() - {"read-uncommitted", "repeatable-read"}:
            expected = holds(level, transactions)
            verdict = isolation.check(history(transactions), level)
            assert verdict.valid is expected, (seed, level, transactions, verdict.why)
            verdicts[level, expected] += 1
    assert len(verdicts) == 2 * (len(LEVELS) - 2)  # each level was both valid and invalid


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(250, 5000)], ids=["seeds"])
def test_verdicts_on_faulty_stores_agree_with_brute_force(seeds: range) -> None:
    """The oracle tries every execution of a multi-version store, or every commit order."""
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds:
        ops = stores.generate(random.Random(seed))
        transactions = brute_force_levels.transactions(ops)
        if not any(t.known for t in transactions):
            continue
        for level in brute_force_levels.LEVELS:
            expected = brute_force_levels.holds(transactions, level)
            assert isolation.check(History(ops), level).valid is expected, (seed, level, ops)
            verdicts[level, expected] += 1
    assert len(verdicts) == 2 * len(brute_force_levels.LEVELS)


# --- public histories


def public_isolation_cases() -> list[dict]:
    if not MANIFEST.exists():
        return []
    return [
        e
        for e in json.loads(MANIFEST.read_text())
        if e["format"].startswith(("awdit", "plume", "polysi"))
    ]


@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
def test_there_are_public_histories() -> None:
    assert len(public_isolation_cases()) > 10


@pytest.mark.skipif(not MANIFEST.exists(), reason=NO_PUBLIC_HISTORIES)
@pytest.mark.parametrize("case", public_isolation_cases(), ids=lambda c: Path(c["path"]).name)
def test_a_public_history_gets_its_known_verdict(case: dict) -> None:
    name = "awdit" if case["format"].startswith("awdit") else "plume"
    history, _ = FORMATS[name].read(SHARED_HISTORIES / case["path"], False, False)
    if name == "awdit":
        strongest = case["strongest_of_RC_RA_CC"]
        ranks = ("none", "read-committed", "read-atomic", "causal")
        rank = ranks.index(strongest) - 1
        for i, level in enumerate(WEAK):
            assert isolation.check(history, level).valid is (i <= rank)
        return
    (model,) = case["models"]
    # The tools that these histories come from take session order into account.
    level = "causal" if model.startswith("causal") else f"strong-session-{model}"
    assert isolation.check(history, level).valid is case["expected_valid"]


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        ("awdit", "w x 1\nq x 1\n", "a.txt:2: expected 'r KEY VALUE'"),
        ("awdit", "=====\n", "a.txt: the file contains no transactions"),
        ("plume", "w(1,2,3)\n", "a.txt:1: expected 'r(KEY,VALUE,SESSION,TRANSACTION)'"),
        ("plume", "", "a.txt: the file contains no transactions"),
        ("edn", "{:process 0 :type :invoke :value [[:append 1 nil]]}", "a write of nil to 1"),
        (
            "edn",
            "{:process 0 :type :invoke :value [[:w 1 2] [:append 1 3]]}",
            "1 is used both as a register",
        ),
    ],
)
def test_a_malformed_history_is_an_error_with_its_location(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, text: str, why: str
) -> None:
    path = tmp_path / "a.txt"
    path.write_text(text)
    assert run_command(["check", "--model", "causal", "--format", name, str(path)]) == 254
    assert why in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("r(1,0,0,0)\n", 0),  # all keys are 0 at first
        ("w(1,2,0,0)\nw(1,0,0,1)\nr(1,0,0,2)\n", 0),  # but this 0 was written
        ("w(1,2,0,0)\nr(1,0,0,2)\n", 1),
        ("w(1,5,0,-1)\nr(1,5,1,1)\n", 1),  # transaction -1 was aborted
        ("w(1,5,0,1)\nr(1,5,1,1)\n", 0),
    ],
)
def test_plume_files_are_interpreted_as_plume_does(tmp_path: Path, text: str, code: int) -> None:
    path = tmp_path / "a.txt"
    path.write_text(text + "r(2,0,3,3)\n")
    command = ["check", "--format", "plume", str(path), "--model", "strong-session-serializable"]
    assert run_command(command) == code


def test_a_transaction_of_unknown_outcome_may_take_effect_later() -> None:
    """The transaction may then take effect after later transactions of its own process."""
    sessions = [[[(W, "x", 1)], [(R, "x", None)]], [[(R, "x", 1)]]]
    recorded = history_of_sessions(*sessions, kinds={(0, 0): "info"})
    later = History(
        [Op(op.index, op.time, op.type, op.process % 100, op.f, op.value) for op in recorded]
    )
    assert valid_levels(later) == ALL


def history_of_intervals(*transactions: tuple[int, int, list]) -> History:
    """Return a history of (begin, end, steps) transactions, each in its own session."""
    events = [
        (at, kind, i, steps)
        for i, (begin, end, steps) in enumerate(transactions)
        for at, kind in ((begin, "invoke"), (end, "ok"))
    ]
    ordered = sorted(events, key=lambda event: event[0])
    return History(
        Op(i, at, kind, process, "txn", [list(step) for step in steps])
        for i, (at, kind, process, steps) in enumerate(ordered)
    )


@pytest.mark.parametrize(
    ("transactions", "valid"),
    [
        # A reader sees the second of two consecutive writes, but not the first.
        (
            [(1, 2, [(W, "x", 1)]), (3, 4, [(W, "y", 1)]), (0, 5, [(R, "y", 1), (R, "x", None)])],
            True,
        ),
        # Two transactions read the same version of x. The only serial order reverses them.
        (
            [
                (0, 5, [(R, "y", None), (W, "z", 1)]),
                (1, 2, [(R, "x", None), (W, "y", 1)]),
                (3, 4, [(R, "x", None), (R, "z", None)]),
            ],
            True,
        ),
        # As in the previous case, but the two transactions write x instead of reading it.
        (
            [
                (0, 5, [(R, "y", None), (W, "z", 1)]),
                (1, 2, [(W, "x", 1), (W, "y", 1)]),
                (3, 4, [(W, "x", 2), (R, "z", None)]),
            ],
            False,
        ),
        # Reads of x go backwards while a write of x is in flight.
        ([(0, 5, [(W, "x", 1)]), (1, 2, [(R, "x", 1)]), (3, 4, [(R, "x", None)])], False),
        ([(0, 1, [(W, "x", 1)]), (2, 3, [(R, "x", None)])], False),
    ],
    ids=["reversed", "same-version", "written", "backwards", "stale"],
)
def test_strong_partition_serializability_requires_real_time_order_per_key(
    transactions: list, valid: bool
) -> None:
    recorded = history_of_intervals(*transactions)
    assert isolation.check(recorded, "serializable").valid is True
    assert isolation.check(recorded, "strict-serializable").valid is False
    assert isolation.check(recorded, "strong-partition-serializable").valid is valid


def test_a_stronger_level_may_be_decided_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the searches of levels that require real-time order are allowed to finish here.

    Real-time order prunes a search, and a stronger level that holds implies the weaker one. The
    weaker level must be decided even if some transactions violate real-time order.
    """

    def limited(core: object, level: str, work: int) -> checker.Contradiction:
        if LEVELS[level].timed:
            return decide(core, level, work)
        return checker.Contradiction(undecided="too much work")

    decide = checker._run_native_checker
    monkeypatch.setattr(checker, "_run_native_checker", limited)
    monkeypatch.setattr(Levels, "_serial_levels", ())
    reverse = history_of_intervals(
        (1, 2, [(W, "x", 1)]), (3, 4, [(W, "y", 1)]), (0, 5, [(R, "y", 1), (R, "x", None)])
    )
    assert Levels(reverse.pairs()).holds("serializable") is True
    assert Levels(reverse.pairs(), timed=False).holds("serializable") == "unknown"
    stale = history_of_intervals((0, 1, [(W, "x", 1)]), (2, 3, [(R, "x", None)]))
    assert Levels(stale.pairs()).holds("serializable") is True
    for seed in seeds(300):
        recorded = History(stores.generate(random.Random(seed)))
        levels = Levels(recorded.pairs())
        if not levels.anomalies:
            expected = brute_force_levels.holds(
                brute_force_levels.transactions(recorded), "serializable"
            )
            assert levels.holds("serializable") in (expected, "unknown"), seed


@pytest.mark.slow
def test_a_verdict_names_the_strongest_valid_and_weakest_violated_levels() -> None:
    weakest_counts = Counter[int]()
    for seed in seeds(150):
        recorded = History(stores.generate(random.Random(seed)))
        verdict = isolation.check(recorded, "strict-serializable")
        if verdict.valid is not False:
            continue
        valid = valid_levels(recorded)
        strongest = {a for a in valid if not any(a in implied_levels(b) for b in valid - {a})}
        weakest = {a for a in ALL - valid if {*implied_levels(a)} - valid == {a}}
        assert {*verdict.evidence["holds"]} == strongest
        assert {*verdict.evidence["broken"]} == weakest
        assert all(level in verdict.why for level in (*strongest, *(weakest if valid else ())))
        weakest_counts[len(weakest)] += 1
    assert min(weakest_counts[1], weakest_counts[2]) > 5


@pytest.mark.slow
def test_strong_partition_serializability_of_single_operations_equals_linearizability(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Levels, "_serial_levels", ())  # disable the shortcut for serial histories
    verdicts: Counter[bool] = Counter()
    for seed in seeds(200):
        history = random_register_history(random.Random(seed))
        linearizable = linearizability.check(history, Register(), independent=True).valid
        steps = {"read": R, "write": W}
        transactions = History(
            replace(op, f="txn", value=[[steps[op.f], *op.value]]) for op in history
        )
        verdict = isolation.check(transactions, "strong-partition-serializable")
        assert verdict.valid is linearizable, (seed, verdict.why)
        verdicts[linearizable] += 1
    assert min(verdicts[True], verdicts[False]) > 20


def random_register_history(rng: random.Random) -> History:
    """Generate operations on two registers, in which some reads return a stale value."""
    versions: dict[str, list[int | None]] = {"x": [None], "y": [None]}
    stale = rng.choice((0, 0.05, 0.3))
    running: dict[int, Op] = {}
    recorded = History()
    for at in range(rng.choice((20, 60, 120))):
        process = rng.randrange(5)
        if process not in running:
            key, f = rng.choice("xy"), rng.choice(("read", "read", "write"))
            value = at if f == "write" else None
            running[process] = Op(at, at, "invoke", process, f, [key, value])
            recorded.append(running[process])
            continue
        op = running.pop(process)
        key, value = op.value
        if op.f == "read":
            known = versions[key]
            value = known[-1] if rng.random() > stale else rng.choice(known[-3:])
        else:
            versions[key].append(value)
        recorded.append(replace(op, index=at, time=at, type="ok", value=[key, value]))
    return recorded


def test_a_lost_update_among_many_transactions_is_found() -> None:
    sessions = [[[(R, i, []), (A, i, s)] for i in range(s * 100, s * 100 + 100)] for s in range(10)]
    lost = [[[(R, 0, [0]), (A, 0, "a")]], [[(R, 0, [0]), (A, 0, "b")]]]
    verdict = isolation.check(history_of_sessions(*sessions, *lost), "snapshot-isolation")
    assert verdict.valid is False
    assert verdict.evidence["anomalies"][0]["name"] == "lost-update"


def test_check_accepts_an_isolation_level(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.txt"
    path.write_text("w x 1\n=====\nr x 1\n-----\nr x 2\n=====\nw x 2\n")
    command = ["check", "--format", "awdit", str(path), "--model"]
    assert run_command([*command, "serializable"]) == 0
    assert "4 transactions satisfy serializable" in capsys.readouterr().out
    assert run_command([*command, "register"]) == 254
    assert "needs the real-time order of operations" in capsys.readouterr().err


def test_writes_may_take_effect_in_another_order_than_they_completed() -> None:
    """The write that completed first must take effect last, which only a search finds."""
    sessions = [
        [[(W, "x", 1)]],
        [[(W, "x", 2)]],
        [[(R, "x", 2), (W, "y", 1)]],
        [[(R, "y", 1), (R, "x", 1)]],
    ]
    assert isolation.check(history_of_sessions(*sessions), "serializable").valid is True
    others = [[[(W, "z", i)]] for i in range(150)]
    assert isolation.check(history_of_sessions(*sessions, *others), "serializable").valid is True


def test_many_writes_without_reads_satisfy_every_level() -> None:
    sessions = [[[(W, "x", f"{s}/{i}")] for i in range(20)] for s in range(10)]
    assert valid_levels(history_of_sessions(*sessions)) == ALL


def shuffled_serial_history(count: int) -> History:
    """Return a serial execution as concurrent transactions, so that times do not reveal the
    order."""
    rng, state, txns = random.Random(1), dict[int, int](), []
    for i in range(count):
        steps: list[list] = []
        for j in range(8):
            key = rng.randrange(100)
            if rng.random() < 0.5:
                state[key] = 8 * i + j
                steps.append([W, key, state[key]])
            else:
                steps.append([R, key, state.get(key)])
        txns.append(steps)
    rng.shuffle(txns)
    events = [(kind, i, steps) for kind in ("invoke", "ok") for i, steps in enumerate(txns)]
    return History(Op(at, at, kind, i, "txn", steps) for at, (kind, i, steps) in enumerate(events))


def test_a_serial_order_is_found_without_help_from_timestamps() -> None:
    for level in ("serializable", "snapshot-isolation"):
        assert isolation.check(shuffled_serial_history(1000), level).valid is True


def test_a_search_for_an_order_can_be_interrupted() -> None:
    levels = Levels(shuffled_serial_history(5000).pairs())
    with pytest.raises(BudgetExceeded), enforce_limits(0.01, None):
        levels.verdict("serializable")


def test_the_error_for_an_unknown_level_lists_the_available_levels() -> None:
    with pytest.raises(ValueError, match="unknown isolation level 'seriable'; available: read-unc"):
        isolation.check(history_of_sessions([[(W, "x", 1)]]), "seriable")


def test_an_undecided_level_reports_the_number_of_unresolved_pairs() -> None:
    """A short search leaves the order of some pairs of transactions open; a longer one decides."""
    levels = Levels(shuffled_serial_history(200).pairs())
    assert levels.holds("serializable", 1000) == "unknown"
    why = levels._contradictions["serializable"].undecided
    open_pairs = re.fullmatch(
        r"not decided: the search reached its limit "
        r"with the order of (\d+) pairs of transactions unresolved",
        why,
    )
    assert open_pairs
    assert 0 < int(open_pairs[1]) <= 200 * 199 / 2
    assert levels.holds("serializable") is True
