"""Checks a history file of single operations against a consistency model or an isolation level."""

from __future__ import annotations

from harness.checkers.consistency import Consistency, operations
from harness.checkers.consistency.checker import RepeatedValueSessions
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.repeated_values import RepeatedLevels
from harness.checkers.model_names import (
    CONSISTENCY_MODELS,
)
from harness.checkers.verdict import Verdict


def check_single_operations(subject: HistoryUnderCheck, model: str, repeated: str) -> Verdict:
    """Check a consistency model, or an isolation level with each operation as a transaction."""
    timed, initial = subject.form.timed, subject.initial
    if model in CONSISTENCY_MODELS:
        recorded, keyed = subject.recorded, subject.keyed
        checker = Consistency(model, keyed=keyed, initial=initial)
        if not repeated:
            return checker.check(recorded)
        return checker.verdict(
            RepeatedValueSessions(recorded.pairs, keyed=keyed, initial=initial, why=repeated)
        )
    if repeated:
        unique = operations.unique_transactions(subject.pairs, keyed=subject.keyed, initial=initial)
        found = RepeatedLevels(unique, initial, timed=timed, why=repeated).verdict(model)
    else:
        found = Levels(subject.transactions(), initial, timed=timed).verdict(model)
    found.why += "; each operation was treated as a transaction"
    return found
