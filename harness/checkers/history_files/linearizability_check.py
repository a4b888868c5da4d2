"""Checks the linearizability of a history file against a sequential model."""

from typing import Final

from msgspec.structs import replace

from harness.checkers.budget import BudgetExceeded, Meter, enforce_limits
from harness.checkers.history_files import named_models
from harness.checkers.history_files.imported_faults import ranking_of
from harness.checkers.history_files.loading import HistoryFileOptions, HistoryUnderCheck
from harness.checkers.history_files.named_models import (
    MODEL_ERRORS,
    UnsupportedOperation,
    first_misfit,
)
from harness.checkers.history_files.omitted_operations import OmittedOperations
from harness.checkers.linearizability.checker import check_columns
from harness.checkers.linearizability.outcome import Budget, default_budget
from harness.checkers.model_names import (
    WEAK_MODELS,
)
from harness.checkers.verdict import Verdict
from harness.formats.lazy_history import LazyEventHistory
from harness.history.schema.reasons import Reason
from harness.models import Model
from harness.models.initial import PerKey
from harness.wording.sentences import format_value

UNBOUNDED_CONFIGURATIONS: Final = 1 << 60  # a limit on search states that is never reached
# The search states and model steps of a brief attempt: a fixed number, plus some per operation.
BRIEF_CONFIGURATIONS: Final = 20_000
BRIEF_CONFIGURATIONS_PER_OPERATION: Final = 8


def check_linearizable(
    subject: HistoryUnderCheck, model: str, meter: Meter, *, brief: bool = False
) -> Verdict:
    instance = named_models.model(model, subject.initial, WEAK_MODELS)
    verdict = _run_search(subject, instance, meter, model, brief=brief)
    if Reason.NO_COUNTEREXAMPLE in verdict.reasons and (
        found := first_unsupported_operation(subject, model)
    ):
        # A value of the wrong type is more likely a recording error than a violation.
        raise ValueError(found.why)
    return verdict


def try_linearizability(subject: HistoryUnderCheck, meter: Meter, *, brief: bool) -> Verdict | None:
    """Check linearizability, which implies all weaker models and needs no unique values.

    Returns None if no sequential model applies, or if half of the remaining time was not enough.
    A `brief` attempt visits only a few search states for each operation.
    """
    from harness.checkers.isolation.table_model import Table  # loads the isolation checker

    stronger = "transactions"
    if not subject.has_transactions:
        stronger = "list" if "append" in subject.names else "cas-register"
    left = meter.seconds_left()
    try:
        with enforce_limits(None if left is None else left / 2, subject.bytes) as half:
            if subject.has_rows:
                return _run_search(subject, Table(subject.initial), half, brief=brief)
            return check_linearizable(subject, stronger, half, brief=brief)
    except (BudgetExceeded, *MODEL_ERRORS):
        return None


def _run_search(
    subject: HistoryUnderCheck, model: Model, meter: Meter, name: str = "", *, brief: bool
) -> Verdict:
    """Run the linearizability search on the history.

    Args:
        name: The model's name, used to create one model per key if keys have their own initial
            values.
    """
    columns, pairs = subject.columns()
    budget = _search_budget(subject.how, len(columns), meter)
    if brief:
        limit = BRIEF_CONFIGURATIONS + BRIEF_CONFIGURATIONS_PER_OPERATION * len(columns)
        budget = replace(budget, configurations=limit, steps=limit)
    keys = columns.keys if isinstance(subject.initial, PerKey) else ()
    models = [named_models.model(name, subject.initial, key=key) for key in keys]
    scanned, omitted = subject.scanned, None
    if isinstance(scanned, LazyEventHistory):
        omitted = OmittedOperations(scanned, columns).involving
    ranking = ranking_of(subject)
    return check_columns(
        columns, model, pairs, budget, models=models, ranking=ranking, omitted=omitted
    )


def _search_budget(how: HistoryFileOptions, operations: int, meter: Meter) -> Budget:
    budget = replace(default_budget(operations), meter=meter)
    if how.seconds is not None:  # a time limit replaces the limit on search states
        budget = replace(budget, configurations=UNBOUNDED_CONFIGURATIONS)
    if how.memory_mb is not None:
        budget = replace(budget, bytes=how.memory_mb << 20)
    return budget


def first_unsupported_operation(
    subject: HistoryUnderCheck, model: str, limit: int | None = None
) -> UnsupportedOperation | None:
    """Return the first operation that a model rejects as malformed or unsupported.

    With a `limit`, only that many operations are tried, each alone. Otherwise all are examined.
    """
    if model in WEAK_MODELS:
        return None  # isolation and consistency checks already name the operation in errors
    try:
        instance = named_models.model(model, subject.initial)
    except MODEL_ERRORS as e:
        return UnsupportedOperation(
            -1,
            f"--initial {format_value(subject.how.initial)} is not a valid initial value "
            f"for this model: {e}",
        )
    return first_misfit(
        subject.pairs[:limit], instance, keyed=subject.keyed, thorough=limit is None
    )
