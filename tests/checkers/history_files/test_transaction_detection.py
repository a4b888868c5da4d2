"""Detecting whether the values in a history file are transactions."""

from typing import Any

import pytest

from harness.checkers.history_files import loading

STEPS = [["r", "x", None], ["w", "y", 1]]


@pytest.mark.parametrize(
    ("value", "grouped", "steps"),
    [
        (STEPS, False, True),
        ([7, STEPS], True, True),
        ([7, STEPS], False, False),
        (STEPS, True, True),
        ([], True, False),
        ([7, 1], True, False),
    ],
)
def test_transactions_are_recognized_by_their_steps(value: Any, grouped: bool, steps: bool) -> None:
    assert loading._is_step_list(value, grouped) is steps
