"""Gives all keys one initial value, because the native checker supports only one."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from harness.checkers.isolation.analysis import Transaction, with_initial_values_as_nil
from harness.checkers.isolation.selects import Step
from harness.models.initial import PerKey, initial_of

COMMON: Final = object()  # stands for the initial value of every register


def with_common_initial_value(
    transactions: Sequence[Transaction], initial: PerKey
) -> list[Transaction]:
    """Replace each register's initial value by `COMMON`, wherever it is read or written.

    Raises ValueError if a list does not start empty.
    """
    lists = {key for t in transactions for kind, key, _ in t.steps if kind == "append"}
    with_initial_values_as_nil((), initial, lists)  # only validates the lists

    def rename(step: Step) -> Step:
        kind, key, value = step
        if key in lists:
            return step
        own = initial_of(initial, key)
        # An empty list that is read from a key without a value is a list that nobody appended to.
        is_initial = value == own or (kind == "r" and own is None and value == ())
        return (kind, key, COMMON) if is_initial else step

    return [replace(t, steps=tuple(map(rename, t.steps)), recorded=()) for t in transactions]
