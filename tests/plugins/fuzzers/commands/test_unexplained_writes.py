"""A reply that the model cannot explain does not cause a linearizability violation."""

import random
from collections.abc import Sequence
from typing import Any

import pytest

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.operations import wrong_reply
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.fuzzers.commands.checker import LinearizableCommands, UnexplainedReplies
from harness.plugins.fuzzers.dialogues.checker import (
    LinearizableScenarios,
    UnexplainedScenarioReplies,
)
from harness.plugins.fuzzers.server_info import model_of
from tests.support.exploration import seeds
from tests.support.history_builders import Row, make_run_record, overlapping
from tests.support.redis_plugin.scenarios import scenario_operations
from tests.support.verdicts import violation_ids

MODEL = model_of("Valkey 9.1.0")
NO_REPLY = object()


def row(text: str, reply: Any, call: int, ret: int) -> Row:
    arguments = text.split()
    f = "read" if arguments[0] in ("GET", "HGET") else "write"
    type = "info" if reply is NO_REPLY else "ok"
    return Row(f, type, [0, [arguments, None]], [0, [arguments, reply]], call, ret)


def in_sequence(*steps: tuple[str, Any]) -> list[Row]:
    return [row(text, reply, 10 * i, 10 * i + 1) for i, (text, reply) in enumerate(steps)]


def check_commands(rows: Sequence[Row]) -> tuple[Verdict, Verdict]:
    """Return the verdicts on linearizability and on replies that the model cannot explain."""
    recorded, linearizable = overlapping(rows), LinearizableCommands(MODEL)
    return linearizable.check(recorded), UnexplainedReplies(linearizable).check(recorded)


SETUP = ("HSET h f 1", 1), ("SET a 1", "OK"), ("SET b 1", "OK")
MALFORMED = ("HGETDEL h NOFIELDS 1 f", ["1"])


@pytest.mark.parametrize(
    "steps",
    [
        [MALFORMED, ("HGET h f", None)],
        [("DEL a", "OK"), ("GET a", "2")],
        [("GETDEL a b", "1"), ("GET a", None), ("GET b", None)],  # a wrong number of arguments
        [("SET a 2 NOSUCH", "OK"), ("COPY a c", 1), ("RENAME c b", "OK"), ("GET b", "2")],
        [("SET b 2 NOSUCH", "OK"), ("SET a 2 NOSUCH", NO_REPLY), ("GET a", "2")],
    ],
)
def test_an_unexplained_reply_is_reported_and_makes_the_run_unknown(
    steps: list[tuple[str, Any]],
) -> None:
    linearizable, unexplained = check_commands(in_sequence(*SETUP, ("HGET h f", "1"), *steps))
    assert linearizable.valid is True, linearizable.why
    assert "could not be checked" in linearizable.why
    assert linearizable.as_required().valid == UNKNOWN
    assert (unexplained.valid, unexplained.judged) == (UNKNOWN, True)
    assert violation_ids(unexplained) == {"unexplained-reply"}
    assert steps[0][0] in unexplained.why


@pytest.mark.parametrize(
    "steps",
    [
        [MALFORMED, ("HGET h f", None), ("GET a", None)],
        [("HGET h f", None), MALFORMED],
        # an impossible reply to a read cannot have changed the key
        [("GET a", 7), ("GET a", None)],
        [("SET a 2", [["error", "WEIRD"]]), ("GET a", "3")],
        [("SET a 2 NOSUCH", "OK"), ("GET b", "2"), ("RENAME a b", "OK")],
        [("SET b 2 NOSUCH", "OK"), ("SET a 2", NO_REPLY), ("GET a", "3")],
    ],
)
def test_other_violations_are_still_found(steps: list[tuple[str, Any]]) -> None:
    assert check_commands(in_sequence(*SETUP, *steps))[0].valid is False


def test_a_reply_without_consequences_is_only_measured() -> None:
    linearizable, unexplained = check_commands(in_sequence(*SETUP, MALFORMED, ("HGET h f", "1")))
    assert (linearizable.valid, unexplained.valid, unexplained.judged) == (True, UNKNOWN, False)


def test_commands_in_transactions_and_unreadable_replies_count_as_unexplained() -> None:
    arguments = ["WATCH", "a", ["GET", "a"], ["SET", "a", "2", "NOSUCH"]]
    watched = Row("watched", "ok", [0, [arguments, None]], [0, [arguments, ["1", ["OK"]]]], 50, 51)
    unreadable = row("SET a 2 NOSUCH", NO_REPLY, 50, 51)._replace(error=wrong_reply("a map"))
    for cause in (watched, unreadable):
        rows = [*in_sequence(*SETUP, ("GET a", "1")), cause, row("GET a", "2", 60, 61)]
        assert check_commands(rows)[0].valid is True


def concurrent_history(rng: random.Random) -> list[Row]:
    """Return a history of a linearizable server that accepts SET with an unknown option.

    The key `z` is never used together with another key.
    """
    data: dict[str, str] = {}
    rows = []
    for i in range(25):
        a, b = rng.sample("abcd", 2)
        text = rng.choices(
            [
                f"GET {a}",
                f"SET {a} {i}",
                f"COPY {a} {b} REPLACE",
                f"SET {a} {i} NOSUCH",
                "GET z",
                f"SET z {i}",
            ],
            (8, 4, 3, 1, 2, 2),
        )[0]
        name, key, *arguments = text.split()
        reply: Any = data.get(key)
        if name == "SET":
            data[key], reply = arguments[0], "OK"
        elif name == "COPY":
            data |= {} if reply is None else {b: reply}
            reply = int(reply is not None)
        if name != "GET" and "NOSUCH" not in text and rng.random() < 0.1:
            reply = NO_REPLY
        at = 100 + 10 * i
        rows.append(row(text, reply, at - rng.randint(1, 25), at + rng.randint(1, 25)))
    return [*in_sequence(("SET y 1", "OK"), ("GET y", "1")), *rows]


@pytest.mark.slow
def test_generated_histories_are_invalid_only_with_a_planted_violation() -> None:
    excused = 0
    for seed in seeds(24):
        rng = random.Random(seed)
        rows = concurrent_history(rng)
        linearizable, unexplained = check_commands(rows)
        assert linearizable.valid is True, (seed, linearizable.why)
        excused += unexplained.judged
        planted = (
            row("GET z", "x", 900, 901)
            if seed % 2
            else row(f"GET {'abcd'[seed // 2 % 4]}", "x", 50, 51)
        )
        assert check_commands([*rows, planted])[0].valid is False, seed
    assert excused > 6


SCENARIO_PREFIX = "a 0-1 SET k 1 => OK\na 2-3 SET j 1 => OK\na 10-11 SET k 2 NOSUCH => OK\n"


def check_scenario(text: str) -> tuple[Verdict, Verdict]:
    ops = scenario_operations(0, text)
    ops[1].index = 1
    recorded = Recorded(History(ops), make_run_record())
    explained = LinearizableScenarios(MODEL, logged=False)
    return explained.check(recorded), UnexplainedScenarioReplies(explained).check(recorded)


@pytest.mark.parametrize(
    "text",
    [
        "b 12-13 GET k => 2",
        "b 9-10 GET k => 2",
        "b 12-13 RENAME k j => OK\nb 14-15 GET j => 2",
        "b 4-5 WATCH k => OK\nb 12-13 MULTI => OK\nb 14-15 EXEC => nil\nb 16-17 GET k => 2",
    ],
)
def test_an_unexplained_reply_does_not_make_a_scenario_invalid(text: str) -> None:
    explained, unexplained = check_scenario(SCENARIO_PREFIX + text)
    assert explained.valid is not False, explained.why
    assert explained.as_required().valid == UNKNOWN
    assert (unexplained.valid, unexplained.judged) == (UNKNOWN, True)
    assert violation_ids(unexplained) == {"dialogue-unexplained-reply"}
    assert "SET k 2 NOSUCH" in unexplained.why


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("b 12-13 GET k => 2\nb 14-15 GET j => 7", "GET j with 7"),
        ("b 9-10 GET k => 2\nb 14-15 GET j => 7", "GET j with 7"),
        ("b 4-5 GET k => 2", "GET k with 2"),
        ("b 12-13 GET k => 2\nb 14-15 FLUSHALL => OK\nb 16-17 GET k => 7", "GET k with 7"),
    ],
)
def test_other_violations_in_a_scenario_are_still_found(text: str, expected: str) -> None:
    explained, _ = check_scenario(SCENARIO_PREFIX + text)
    assert explained.valid is False
    assert violation_ids(explained) == {"dialogue-contradiction"}
    assert expected in explained.why


def test_many_indeterminate_writes_exhaust_the_budget_of_steps(monkeypatch) -> None:
    """Refuting the read takes every order of the writes, far more than any budget allows."""
    monkeypatch.setattr("harness.plugins.fuzzers.commands.checker.MIN_STEPS", 2000)
    writes = [(f"APPEND a {number}", NO_REPLY) for number in range(20)]
    verdict, _ = check_commands(in_sequence(*writes, ("GET a", "x")))
    assert (verdict.valid, verdict.reasons) == (UNKNOWN, (Reason.BUDGET,))
    assert "configurations budget" in verdict.why
    assert verdict.evidence["configurations"] < 2000
    verdict, _ = check_commands(in_sequence(*writes[:3], ("GET a", "x")))
    assert verdict.valid is False
