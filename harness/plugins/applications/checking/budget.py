"""The budget of an application's check, and the cost of its steps.

Passes that execute each operation once are free, so the losses that positions prove are reported
even without a budget. Every attempt at another order or another cut is charged. The unit of work is
one simple command in the model.
"""

from collections.abc import Collection, Iterable
from typing import Final

from harness.checkers.budget import WorkBudget
from harness.plugins.applications.checking.operations import AppOperation

MIN_UNITS: Final = 1_000_000
UNITS_PER_OPERATION: Final = 100
PASSES: Final = 10  # the budget also pays for executing the whole history this often
MIN_BYTES: Final = 128 << 20
BYTES_PER_OPERATION: Final = 4 << 10
# The part of the remaining work for a step that the search must be able to follow, such as a
# replay, and for one search, which leaves the rest for other keys.
STEP_SHARE, SEARCH_SHARE = 0.25, 0.5
SCRIPT_UNITS_PER_KEY: Final = 10
ELEMENTS_PER_UNIT: Final = 64  # copied for a savepoint
BYTES_PER_UNIT: Final = 16 << 10  # of a new state in a search


def budget_for(operations: Collection[AppOperation]) -> WorkBudget:
    """Return the budget for checking a history."""
    units = MIN_UNITS + UNITS_PER_OPERATION * len(operations) + PASSES * cost(operations)
    return WorkBudget(units, MIN_BYTES + BYTES_PER_OPERATION * len(operations))


def cost(operations: Iterable[AppOperation], copied_elements: int = 0) -> int:
    """Return the units of work for executing operations once."""
    return copied_elements // ELEMENTS_PER_UNIT + sum(
        SCRIPT_UNITS_PER_KEY * (1 + len(op.keys)) if op.is_scripted else len(op.keys) or 1
        for op in operations
    )
