"""Checks a history file against one sequential model, isolation level or consistency model.

This implements `harness check --model`. Each family of checkers is imported when it is needed,
because importing all of them takes longer than checking most files.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from harness.checkers.budget import BudgetExceeded, Meter, enforce_limits
from harness.checkers.history_files import initial_values, truncated_files
from harness.checkers.history_files.likely_causes import likely_cause
from harness.checkers.history_files.loading import HistoryFileOptions, HistoryUnderCheck
from harness.checkers.history_files.named_models import (
    MODEL_ERRORS,
)
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.model_names import (
    ALL_MODELS,
    CONVERGENT_MODELS,
    LOG_MODELS,
    UNORDERED_LEVELS,
    WEAK_MODELS,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import witnesses
from harness.errors import HistoryError, UsageError
from harness.formats.field_names import READS
from harness.formats.layout import AlternativeMapping
from harness.formats.records import mapping_hint
from harness.history.columns import freeze, split_key_value
from harness.history.compressed import limit_expansion
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.models.base import UnknownOperation
from harness.models.initial import PerKey
from harness.native import _core

__all__ = [
    "FileCheckResult",
    "HistoryFileOptions",
    "HistoryUnderCheck",
    "check_file",
    "explanation_lines",
]

MAX_ALTERNATIVES: Final = 12  # other interpretations of a file to try; each costs a full check
_WITHOUT_TRANSACTIONS: Final = ("register", "cas-register", "list", "text")


def check_file(path: Path, how: HistoryFileOptions) -> FileCheckResult:
    """Check a history file, or the history in a run's folder. Raises `UsageError`."""
    return check_subject(HistoryUnderCheck(path, how), _check_selected_model)


def check_subject(
    subject: HistoryUnderCheck, check: Callable[[HistoryUnderCheck], Verdict]
) -> FileCheckResult:
    """Apply `check` to a file. Raises `UsageError`.

    The verdict becomes unknown if another plausible interpretation of the file would change it, or
    if a pass rests on timestamps that order too little.
    """
    with limit_expansion(subject.bytes):
        return _check_with_last_lines(subject, check)


def _check_with_last_lines(
    subject: HistoryUnderCheck, check: Callable[[HistoryUnderCheck], Verdict]
) -> FileCheckResult:
    run = partial(_check_interpretations, check=check)
    try:
        lines = subject.incomplete_last_lines()
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except MemoryError:
        lines = []  # reading the file fails in the same way, and that failure has a verdict
    result = truncated_files.check(subject, lines, run) if lines else run(subject)
    return _with_tied_times(truncated_files.recheck_multiline_rows(result, run))


def _with_tied_times(result: FileCheckResult) -> FileCheckResult:
    """Warn if equal timestamps weaken a pass, and withhold it if they hide most of the order."""
    subject = result.subject
    if subject is None or not _passed_a_model_with_order(subject.how.model, result.verdict):
        return result
    if (ties := subject.tied_times) is None:
        return result
    verdict = result.verdict
    if ties.unordered_share is not None and verdict.valid is True:
        why = (
            f"not decided: no violation was found, but equal timestamps leave "
            f"{ties.unordered_share:.0%} of the pairs of operations on a key unordered; record "
            "times with a finer resolution"
        )
        verdict = Verdict(valid=UNKNOWN, why=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,))
    warnings = [*result.warnings, f"{subject.file}: {ties.warning}"]
    return dataclasses.replace(result, verdict=verdict, warnings=warnings)


def _passed_a_model_with_order(model: str, verdict: Verdict) -> bool:
    """Return whether a model holds that depends on the order in real time or within a process."""
    if model == ALL_MODELS and verdict.evidence.get("holds"):
        return True
    return verdict.valid is True and model not in UNORDERED_LEVELS


def _check_interpretations(
    subject: HistoryUnderCheck, check: Callable[[HistoryUnderCheck], Verdict]
) -> FileCheckResult:
    try:
        checked = _check_once(subject, check)
    except UsageError as e:
        hint = mapping_hint(subject.known_layout.unrecognized)
        raise UsageError(f"{e}{hint}" if hint not in str(e) else str(e)) from e
    verdict, layout = checked.verdict, subject.known_layout
    if verdict.valid == UNKNOWN:
        verdict.why += mapping_hint(layout.unrecognized)
        return checked
    if subject.is_variant:
        return checked  # its operations are no longer those of the file
    relevant = [
        each for each in layout.alternatives if each.affects_valid or verdict.valid is False
    ]
    reason = layout.unproven if verdict.valid is False else None
    if verdict.valid is True and layout.unchecked:
        reason = (
            "no violation was found, but parts of the history were not checked: "
            f"{', '.join(layout.unchecked)}"
        )
    for tried, alternative in enumerate(relevant):
        if reason is None and (
            tried >= MAX_ALTERNATIVES or _changes_verdict(subject, check, alternative, verdict)
        ):
            if alternative.is_provisional:
                return _check_interpretations(subject.without_shortcuts(), check)
            reason = alternative.reason
    if reason is None:
        return checked
    return dataclasses.replace(
        checked, verdict=Verdict(valid=UNKNOWN, why=f"not decided: {reason}")
    )


def _changes_verdict(
    subject: HistoryUnderCheck,
    check: Callable[[HistoryUnderCheck], Verdict],
    other: AlternativeMapping,
    verdict: Verdict,
) -> bool:
    """Return whether another interpretation of the file might change its verdict."""
    if not subject.can_be_read_again:
        return True
    groups_steps = any(role == "transaction" for _, role in other.options.fields)
    if groups_steps and subject.how.model in _WITHOUT_TRANSACTIONS:
        return other.is_likely  # the model would reject the file, after a slow reading
    how = dataclasses.replace(subject.how, options=subject.how.options + other.options)
    try:
        found = _check_once(HistoryUnderCheck(subject.file, how), check).verdict
    except UsageError:
        return other.is_likely
    return found.valid != verdict.valid


def _check_once(
    subject: HistoryUnderCheck, check: Callable[[HistoryUnderCheck], Verdict]
) -> FileCheckResult:
    how, file = subject.how, subject.file
    recorded, count, unused = subject.recorded, None, []
    try:
        unused = _warn_about_unused_keys(subject)
        verdict = check(subject)
        subject.require_written_values()
        count = subject.operations(verdict)
        verdict = _unknown_if_nothing_observed(subject, verdict) or verdict
    except (BudgetExceeded, MemoryError) as e:
        spent = (
            f"the checker exceeded its {e} budget"
            if isinstance(e, BudgetExceeded)
            else "the checker ran out of memory"
        )
        verdict = Verdict(valid=UNKNOWN, why=f"not decided: {spent}", reasons=(Reason.BUDGET,))
        recorded = Recorded(History())  # so that a report does not read the file again
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except RecursionError:
        raise UsageError(f"{file}: a value is nested too deeply") from None
    except MODEL_ERRORS as e:
        if isinstance(e, _core.Unusual) and subject.scanned is not None:
            # The fast C++ file reader gave up while decoding an operation, so retry with the full
            # parser.
            subject.scanned = None
            return _check_once(subject, check)
        from harness.checkers.history_files.linearizability_check import first_unsupported_operation

        found = first_unsupported_operation(subject, how.model)
        why = str(e) if found is None else found.why  # a reference to `e` would form a cycle
        hint = (
            "; to map an operation name to a supported one, pass --operation WORD=OPERATION"
            if (isinstance(e, UnknownOperation) if found is None else found.has_unknown_name)
            else ""
        )
        if how.model in ("register", "text") and why.endswith("not 'cas'"):
            hint += "; a write with an expected value is a cas, which --model cas-register checks"
        raise UsageError(f"{file}: cannot be checked with model {how.model}: {why}{hint}") from e
    return FileCheckResult(recorded, verdict, [*subject.warnings, *unused], count, subject)


def _unknown_if_nothing_observed(subject: HistoryUnderCheck, verdict: Verdict) -> Verdict | None:
    """Return an unknown verdict if no read observed a value, or None to keep the verdict.

    A single read of nil still proves a lost write. But if several reads are all empty, their values
    are probably missing from the file.
    """
    if verdict.valid == UNKNOWN or subject.has_observation:
        return None
    reads = sum(p.type == "ok" and p.invoke.f.lower() in READS for p in subject.pairs)
    if verdict.valid is False and reads < 2:
        return None
    why = "not decided: no read returned a value, so there is nothing to check"
    if reads and not subject.how.nil_is_a_value:
        why += "; pass --nil-is-a-value if the reads really returned nil"
    return Verdict(valid=UNKNOWN, why=why)


def _check_selected_model(subject: HistoryUnderCheck) -> Verdict:
    model = subject.how.model
    with enforce_limits(subject.how.seconds, subject.bytes) as meter:
        verdict = check_model(subject, model, meter)
    return with_likely_cause(subject, model, verdict)


def _warn_about_unused_keys(subject: HistoryUnderCheck) -> list[str]:
    """Return warnings about keys that have an initial value but no operation.

    Raises `UsageError` if the history has no keys.
    """
    if not isinstance(subject.initial, PerKey):
        return []
    if subject.has_transactions:
        keys = [key for t in subject.transactions() for _, key, _ in t.steps]
    elif subject.keyed:
        keys = [
            freeze(split_key_value(p.invoke, p.value)[0])
            for p in subject.pairs
            if p.value is not None
        ]
    else:
        raise UsageError(
            f"{subject.file}: --initial-per-key requires a history with keys; pass --initial "
            "instead, or add --independent if the values are [key, value] pairs"
        )
    return initial_values.unused_keys_warnings(subject.initial, keys)


def with_likely_cause(subject: HistoryUnderCheck, model: str, verdict: Verdict) -> Verdict:
    """Extend an invalid verdict's reason if other types or initial values would explain it."""
    if verdict.valid is not False:
        return verdict
    if not (cause := likely_cause(subject, model, verdict, check_model)):
        return verdict
    evidence = {**verdict.evidence, "likely_cause": cause}
    return replace(verdict, why=f"{verdict.why}; {cause}", evidence=evidence)


def is_weak(model: str) -> bool:
    """Return whether a name is an isolation level, or a consistency or convergence model."""
    return model in WEAK_MODELS


def check_model(subject: HistoryUnderCheck, model: str, meter: Meter) -> Verdict:
    """Check one model. Raises `UsageError`, or one of `MODEL_ERRORS` for a bad operation."""
    if not subject.form.timed:
        from harness.checkers.history_files.isolation_check import require_untimed_model

        require_untimed_model(subject, model)
    if model in CONVERGENT_MODELS:
        from harness.checkers import convergence
        from harness.checkers.history_files.imported_faults import ranking_of

        pairs = subject.recorded.primary_pairs if subject.ours else subject.pairs
        return convergence.check(
            pairs,
            model,
            final_reads=subject.final_reads,
            keyed=subject.keyed,
            initial=subject.initial,
            ranking=ranking_of(subject),
        )
    if model in LOG_MODELS:
        from harness.checkers.history_files.log_check import check_log_file

        return check_log_file(subject)
    if not is_weak(model):
        from harness.checkers.history_files.linearizability_check import check_linearizable

        return check_linearizable(subject, model, meter)
    from harness.checkers.history_files.isolation_check import check_weak_model

    return check_weak_model(subject, model, meter)


def explanation_lines(verdict: Verdict) -> list[str]:
    """Return lines that describe the first counterexample of a verdict, if it has one."""
    witness = next(iter(witnesses(verdict.evidence)), None)
    if witness is None:
        rows = [row for each in verdict.evidence.get("findings", ())[:1] for row in each["rows"]]
        return [f"{row['who']}: {row['what']}" for row in rows]
    prefixes = [f"longest linearizable prefix: {order.words}" for order in witness.orders]
    fewer = [] if witness.minimal else ["this counterexample may not be minimal"]
    return [*witness.words, *fewer, *prefixes]
