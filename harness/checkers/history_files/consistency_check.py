"""Checks a history file of single operations against a consistency model or an isolation level."""

from harness.checkers.consistency import Consistency, operations
from harness.checkers.consistency.checker import RepeatedValueSessions
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.isolation.ambiguous_reads import describe_repeated_write
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.outcome import RepeatedValue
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
    pairs, keyed = subject.pairs, subject.keyed
    if repeated:
        levels = operations.searchable_levels(pairs, keyed=keyed, initial=initial, timed=timed)
        if levels is None:
            unique = operations.unique_transactions(pairs, keyed=keyed, initial=initial)
            levels = RepeatedLevels(unique, initial, timed=timed, why=repeated)
    else:
        transactions = subject.transactions()
        # A read confirms a compare-and-set of unknown outcome only if the value is unique.
        if repetition := describe_repeated_write(transactions, initial):
            raise RepeatedValue(repetition)
        levels = Levels(transactions, initial, timed=timed)
    found = levels.verdict(model)
    found.why += "; each operation was treated as a transaction"
    return found
