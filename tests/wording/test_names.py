"""Tests that keys and counts are formatted consistently in messages."""

from typing import Any

import pytest

from harness.history import Op
from harness.models.transactions import in_group
from harness.wording.names import key_names
from harness.wording.sentences import format_count


@pytest.mark.parametrize(
    ("value", "names"),
    [([8, 3], ["8"]), (["k", [1, 2, 3]], ["k"]), ([8, []], ["8"]), (None, []), ([[1], 2], [])],
)
def test_a_key_is_named_as_in_the_history(value: Any, names: list[str]) -> None:
    assert key_names(Op(0, 0, "invoke", 1, "read", value)) == names


def test_the_keys_of_a_transaction_are_named_as_in_its_counterexample() -> None:
    steps = [["r", "x", None], ["w", "y", 1], ["append", "x", 2]]
    assert key_names(Op(0, 0, "invoke", 1, "txn", [2, steps])) == ["2/x", "2/y"]
    assert [step[1] for step in in_group(2, steps)] == ["2/x", "2/y", "2/x"]


def test_counts_have_separators_and_plurals() -> None:
    assert format_count(14587, "operation") == "14,587 operations"
    assert format_count(1, "reply", "replies") == "1 reply"
    assert format_count(0, "reply", "replies") == "0 replies"
