"""The replay of valid verdicts, and the explanation of violations among repeated values."""

import json
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.isolation import LEVELS, checker
from harness.checkers.isolation.checker import Levels
from harness.cli import run_command
from harness.history.columns import freeze
from harness.native import _core
from tests.checkers.isolation.definitions import sequential_history
from tests.support.histories.files import jsonl, txn

X1, X2, Y1 = ["w", "x", 1], ["w", "x", 2], ["w", "y", 1]
SAW_X1, NO_X, SAW_Y1, NO_Y = ["r", "x", 1], ["r", "x", None], ["r", "y", 1], ["r", "y", None]
STALE = [[0, X1], [1, NO_X]]
OWN_STALE = [[0, X1], [0, NO_X]]
FRACTURED = [[0, X1, Y1], [1, NO_Y, SAW_X1]]
INDIRECT = [[0, X1], [1, SAW_X1, Y1], [2, SAW_Y1, NO_X]]


def replays(txns: Any, level: str, order: Any, snapshots: Any = (), writers: Any = ()) -> bool:
    core = _core.Transactions(sequential_history(*txns).pairs(), False, True, None, freeze)
    return core.replay(level, LEVELS[level].kinds, False, order, snapshots, writers)


@pytest.mark.parametrize(
    ("txns", "order", "snapshots", "accepting", "rejecting"),
    [
        (STALE, [0, 1], [], "causal", "serializable"),
        (STALE, [1, 0], [], "strong-session-serializable", "strict-serializable"),
        (STALE, [1, 0], [], "serializable", "strong-partition-serializable"),
        (STALE, [0, 1], [0, 0], "strong-session-snapshot-isolation", "strong-snapshot-isolation"),
        (OWN_STALE, [1, 0], [], "serializable", "strong-session-serializable"),
        (OWN_STALE, [0, 1], [], "strong-session-read-committed", "read-atomic"),
        (FRACTURED, [0, 1], [], "monotonic-atomic-view", "read-atomic"),
        ([[0, X1, Y1], [1, SAW_X1, NO_Y]], [0, 1], [], "read-committed", "monotonic-atomic-view"),
        (INDIRECT, [0, 1, 2], [], "read-atomic", "causal"),
    ],
)
def test_the_replay_applies_the_rules_of_the_level(txns, order, snapshots, accepting, rejecting):
    assert replays(txns, accepting, order, snapshots)
    assert not replays(txns, rejecting, order, snapshots)


def test_the_replay_rejects_concurrent_writes_of_the_same_value() -> None:
    assert replays([[0, X1], [1, X1]], "snapshot-isolation", [0, 1], [0, 1])
    assert not replays([[0, X1], [1, X1]], "snapshot-isolation", [0, 1], [0, 0])


@pytest.mark.parametrize("order", [[0], [0, 0, 1], [0, 1, 2]])
def test_the_replay_needs_each_committed_transaction_once(order: list[int]) -> None:
    assert not replays([[0, X1], [1, X2]], "serializable", order)


@pytest.mark.parametrize(("writer", "accepted"), [(0, True), (1, False), (3, False), (-1, False)])
def test_the_replay_checks_the_chosen_writer(writer: int, accepted: bool) -> None:
    txns = [[0, X1], [1, X2], [2, SAW_X1], [3, X1]]
    assert replays(txns, "read-committed", [0, 1, 2, 3], (), [(2, 0, writer)]) is accepted


@pytest.mark.parametrize("level", [*LEVELS][1:])
def test_a_rejected_order_is_never_valid(monkeypatch: pytest.MonkeyPatch, level: str) -> None:
    pairs = sequential_history([0, X1], [1, X1], [2, SAW_X1]).pairs()
    assert Levels(pairs).verdict(level).valid is True
    wrong = checker.Contradiction(execution=checker.Execution(level, [2, 0, 1], (), ()))
    monkeypatch.setattr(checker, "_proof", lambda *_: wrong)
    verdict = Levels(pairs).verdict(level)
    assert verdict.valid == "unknown"
    assert "a replay rejected" in verdict.why


def test_a_violation_names_each_possible_writer(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "h.json"
    path.write_text(jsonl(txn(0, X1, Y1), txn(1, X1, Y1), txn(2, SAW_X1, NO_Y)))
    assert run_command(["check", "--json", "--model", "serializable", str(path)]) == 1
    found = json.loads(capsys.readouterr().out)
    assert (
        "read 1 from x, but none of its 2 possible writers fits: if it saw events 0 or 2, it "
        "missed the same transaction's write to y"
    ) in found["why"]
    verdict = Levels(sequential_history([0, X1, Y1], [1, X1, Y1], [2, SAW_X1, NO_Y]).pairs())
    (read,) = verdict.verdict("serializable").evidence["unexplained"]
    assert [(each["operation"], each["anomaly"]) for each in read["writers"]] == [
        (0, "G-single"),
        (2, "G-single"),
    ]


def test_the_initial_state_is_a_possible_writer() -> None:
    history = sequential_history([0, ["w", "x", 0]], [0, X1], [0, ["r", "x", 0]])
    why = Levels(history.pairs(), 0).verdict("strong-session-serializable").why
    assert "2 possible writers" in why
    assert "the initial state" in why


@pytest.mark.parametrize(
    ("txns", "name"),
    [
        ([[0, X1, X2], [1, X1, X2], [2, SAW_X1]], "G1b"),
        ([[0, X1], [1, X1], [2, X2], [3, X2], [4, SAW_X1, ["r", "x", 2]]], "non-repeatable-read"),
        ([[0, X1], [1, X1], [2, SAW_X1, NO_Y, Y1], [3, SAW_X1, NO_Y, Y1]], "lost-update"),
    ],
)
def test_an_anomaly_keeps_its_name_if_the_writers_do_not_matter(txns: Any, name: str) -> None:
    assert Levels(sequential_history(*txns).pairs()).check_level("serializable").name == name


def test_a_timed_out_compare_and_set_is_not_confirmed_by_a_repeated_value(tmp_path: Path) -> None:
    events = [("write", 1, "ok"), ("cas", [7, 1], "info"), ("read", 1, "ok")]
    path = tmp_path / "h.json"
    path.write_text(
        "\n".join(
            json.dumps({"process": i, "type": kind, "f": f, "value": value})
            for i, (f, value, outcome) in enumerate(events)
            for kind in ("invoke", outcome)
        )
    )
    assert run_command(["check", "--model", "serializable", str(path)]) == 0
