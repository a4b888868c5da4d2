"""Explanations of invalid files: types, initial values, and the names of anomalies."""

import json
import shlex

import pytest

from harness.checkers.history_files import likely_causes
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.errors import UsageError
from harness.formats.layout import Assumption, assuming
from harness.history.columns import freeze
from harness.wording.sentences import format_value
from tests.support.histories.files import jsonl, txn


@pytest.fixture
def check(tmp_path):
    def check(model, history, **options):
        path = tmp_path / "h.json"
        path.write_text(history if isinstance(history, str) else jsonl(*history))
        return check_file(path, HistoryFileOptions(model=model, **options)).verdict

    return check


def ops(*steps):
    return [(0, "ok", f, value) for f, value in zip(steps[::2], steps[1::2], strict=True)]


def test_different_values_are_formatted_differently() -> None:
    values = [4, 4.5, None, True, "", " ", "a", "a\n", [], {}, [4], ["a", "b"], ["a, b"], {"a": 4}]
    values += [format_value(each) for each in values if each != "a"]
    assert len({format_value(each) for each in values}) == len(values)
    assert format_value(freeze({"b": "1", "a": [2]})) == '{a: [2], b: "1"}'


@pytest.mark.parametrize("collection", [list, tuple, frozenset])
def test_a_deeply_nested_value_is_abbreviated(collection) -> None:
    value = 1
    for _ in range(2000):
        value = collection([value])
    assert format_value(value) == "[[[[…]]]]"


@pytest.mark.parametrize(
    ("model", "history"),
    [
        ("register", ops("write", 4, "read", "4")),
        ("register", ops("write", "4", "read", 4)),
        ("causal", ops("write", 4, "read", "4")),
        ("set", ops("add", 4, "read", ["4"])),
        ("g-set", ops("add", 4, "read", ["4"])),
        ("unordered-queue", ops("enqueue", 4, "dequeue", "4")),
        ("serializable", [txn(0, ["append", "x", 4]), txn(1, ["r", "x", ["4"]])]),
    ],
)
def test_numeric_strings_are_named(check, model, history) -> None:
    verdict = check(model, history)
    assert verdict.valid == "unknown"
    for assumed, valid in (Assumption.NUMERIC_STRINGS, True), (Assumption.EXACT_TYPES, False):
        how = {"options": assuming(assumed), "is_initial_known": True}
        assert check(model, history, **how).valid is valid
    assert 'the history is valid if strings such as "4"' in verdict.why
    assert "--initial" not in verdict.why


@pytest.mark.parametrize(
    ("model", "history"),
    [
        ("register", ops("read", 0, "write", 7, "write", 0)),
        ("register", ops("read", "it's", "write", 7)),
        ("register", ops("read", {"a": 1}, "write", 7)),
        ("cas-register", ops("cas", [0, 1], "read", 1, "write", 0)),
        ("sequential", ops("read", 0, "write", 7, "read", 7, "write", 0)),
        ("counter", ops("add", 1, "read", 6)),
        ("pn-counter", ops("add", 1, "read", 6)),
        ("strict-serializable", [txn(0, ["r", "x", 0]), txn(1, ["w", "x", 0])]),
    ],
)
def test_the_suggested_initial_value_makes_the_history_valid(check, model, history) -> None:
    verdict = check(model, history)
    assert verdict.valid == "unknown"
    assert check(model, history, is_initial_known=True).valid is False
    (argument,) = shlex.split(verdict.why.partition("pass --initial ")[2].partition(", or --")[0])
    assert check(model, history, initial=json.loads(argument)).valid is True


@pytest.mark.parametrize(
    ("model", "history"),
    [
        ("register", ops("write", 1, "read", 9)),
        ("register", ops("write", "1", "write", 2, "read", "1")),
        ("counter", ops("add", 1, "add", 1, "read", 1)),
    ],
)
def test_a_real_violation_gets_no_excuse(check, model, history) -> None:
    verdict = check(model, history)
    assert verdict.valid is False
    assert "likely_cause" not in verdict.evidence


@pytest.mark.parametrize("limit", [1, 3, 100])
def test_the_length_of_a_history_does_not_change_the_verdict(check, monkeypatch, limit) -> None:
    monkeypatch.setattr(likely_causes, "MAX_OPERATIONS", limit)
    history = ops("write", 4, "read", "4", "write", 5)
    assert check("register", [*history, *ops("read", "5")]).valid == "unknown"
    stale = check("register", [*history, *ops("read", "4")])
    assert stale.valid is False
    assert "although not every violation, disappears" in stale.why


def test_both_causes_are_combined(check) -> None:
    why = check("register", ops("read", "0", "write", 4, "read", "4")).why
    assert "(--assume numeric-strings), and the initial value is 0: pass --initial 0" in why


def test_a_stale_map_is_a_stale_read(check) -> None:
    old, new = {"name": "a", "version": 1}, {"name": "b", "version": 2}
    verdict = check("register", ops("write", old, "write", new, "read", old))
    assert "read {name: a, version: 1}" in verdict.why
    assert verdict.evidence["witnesses"][0]["violation"]["id"] == "stale-read"


@pytest.mark.parametrize(
    ("miss", "name"),
    [(["select", {}, []], "phantom-read"), (["r", 3, None], "non-repeatable-read")],
)
def test_a_row_that_only_a_select_missed_is_a_phantom(check, miss, name) -> None:
    history = [txn(0, ["w", 3, 40]), txn(1, miss, ["select", {}, [[3, 40]]])]
    assert [each["name"] for each in check("serializable", history).evidence["anomalies"]] == [name]


def test_a_cycle_through_real_time_does_not_deny_a_serial_order(check) -> None:
    history = [txn(0, ["append", "x", 1]), txn(1, ["append", "x", 2]), txn(2, ["r", "x", [2, 1]])]
    verdict = check("strict-serializable", history)
    assert verdict.evidence["violation"]["summary"].endswith("no serial order respects real time")
    assert "read it ahead of 1" in verdict.why


@pytest.mark.parametrize("wrapped", [False, True])
@pytest.mark.parametrize("committed", [False, True])
def test_dbcop_json(check, wrapped, committed) -> None:
    def session(kind, version, committed=True):
        return [{"events": [{kind: {"variable": 0, "version": version}}], "committed": committed}]

    data = [[], session("Write", 1, committed), *(session("Read", v) for v in (1, None, 0))]
    text = json.dumps({"params": {"ids": [0]}, "data": data} if wrapped else data, indent=1)
    assert check("serializable", text).valid is committed
    with pytest.raises(UsageError, match="not a valid dbcop history"):
        check("serializable", text.replace("Write", "Delete"))


def test_a_lost_append_is_not_called_reordered(check) -> None:
    history = [txn(0, ["append", "x", 1]), txn(1, ["append", "x", 2]), txn(2, ["r", "x", [2]])]
    assert "read x without 1" in check("strict-serializable", history).why
