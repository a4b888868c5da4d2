"""Verdicts on history files that combine features in unusual ways."""

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.errors import UsageError
from tests.support.histories.files import jsonl, txn


@pytest.fixture
def check(tmp_path):
    def check(model, *operations, **options):
        path = tmp_path / "h.jsonl"
        path.write_text(jsonl(*operations))
        return check_file(path, HistoryFileOptions(model=model, **options)).verdict.valid

    return check


@pytest.mark.parametrize(("last", "valid"), [(2, True), (3, "unknown")])
def test_single_operations_with_repeated_values_are_transactions(check, last, valid):
    writes = [(0, "ok", "write", value) for value in (1, 2, 1)]
    assert check("serializable", *writes, (1, "ok", "read", None, last)) == valid
    empty = check("serializable", *writes, (1, "ok", "read", None, last), is_initial_known=True)
    assert empty is (valid is True)


@pytest.mark.parametrize(("rows", "valid"), [([[1, 7]], True), ([], False)])
def test_a_range_of_values_matches_only_numbers(check, rows, valid):
    select = txn(1, ["select", {"values": [5, None]}, rows])
    assert check("strict-serializable", txn(0, ["w", 1, 7], ["w", 2, "text"]), select) is valid


@pytest.mark.parametrize(("rows", "valid"), [([[1, 7]], True), ([], False)])
def test_a_select_covers_only_its_own_group_of_keys(check, rows, valid):
    groups = ["a", [["w", 1, 7]]], ["b", [["w", 2, 8]]], ["a", [["select", {"keys": [1, 9]}, rows]]]
    operations = [(0, "ok", "txn", value) for value in groups]
    assert check("strict-serializable", *operations, independent=True) is valid


@pytest.mark.parametrize(("seen", "valid"), [([1, 2], True), ([2, 1], False)])
def test_appends_keep_their_order_among_deletes_and_repeated_values(check, seen, valid):
    first = txn(0, ["w", "x", 1], ["append", "l", 1])
    second = txn(0, ["delete", "x", None], ["append", "l", 2])
    repeat = txn(0, ["w", "x", 1])
    assert check("strict-serializable", first, second, repeat, txn(1, ["r", "l", seen])) is valid


def test_a_counter_must_start_with_an_integer(check):
    with pytest.raises(UsageError, match="must be an integer"):
        check("pn-counter", (0, "ok", "add", 1), (0, "ok", "read", None, 1), initial="a")
