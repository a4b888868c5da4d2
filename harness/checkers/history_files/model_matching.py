"""Finds the models that apply to a history, and checks each: `harness check --model all`.

A sequential model applies if it supports the operations. A linearizable history satisfies all
weaker models, so those are checked only if no sequential model holds.
"""

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from harness.checkers import convergence
from harness.checkers.budget import BudgetExceeded, enforce_limits
from harness.checkers.consistency import MODELS
from harness.checkers.consistency.checker import RepeatedValueSessions, Sessions, implied_models
from harness.checkers.history_files import named_models
from harness.checkers.history_files.check import (
    HistoryFileOptions,
    HistoryUnderCheck,
    check_model,
    check_subject,
)
from harness.checkers.history_files.isolation_check import levels_of
from harness.checkers.history_files.linearizability_check import first_unsupported_operation
from harness.checkers.history_files.log_check import is_log_history
from harness.checkers.history_files.named_models import MODEL_ERRORS, has_operations
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.isolation import LEVELS, levels
from harness.checkers.isolation.checker import Levels, limited_by_time
from harness.checkers.isolation.outcome import RepeatedValue
from harness.checkers.model_names import LOG_MODEL
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.checkers.witness import Witness, as_evidence
from harness.errors import UsageError
from harness.history.schema.reasons import Reason
from harness.models.transactions import Transactions
from harness.registry import load, names
from harness.verdicts import VERDICT_NAMES

DEFAULT_BUDGET_S: Final = 30.0  # the default time budget per file
STRICT: Final = "strict-serializable"
MAX_SAMPLED_OPERATIONS: Final = 1_000  # operations tried to find out whether a model applies
# The fields that the overall verdict copies from the strongest model's evidence.
COUNTEREXAMPLE_FIELDS: Final = (
    "witnesses",
    "contradicted_by",
    "cycle",
    "unexplained",
    "violation",
    "findings",
)
VERDICTS_BEST_FIRST: Final[Sequence[Valid]] = (True, UNKNOWN, False)
Verdicts = dict[str, Verdict]


def check_all(path: Path, how: HistoryFileOptions) -> FileCheckResult:
    """Check a history file against every model that applies. Raises `UsageError`.

    In the evidence, `models` has the verdict of each model, the strongest first, and `holds` lists
    the strongest that hold. The overall verdict is that of the first model.
    """

    def check(subject: HistoryUnderCheck) -> Verdict:
        try:
            return _ModelMatcher(subject).verdict()
        except MODEL_ERRORS as e:
            raise UsageError(f"{subject.file}: {e}") from e

    return check_subject(HistoryUnderCheck(path, how), check)


class _ModelMatcher:
    """Checks all applicable models on one history, each with a share of the remaining time."""

    def __init__(self, subject: HistoryUnderCheck) -> None:
        self._subject = subject
        self._deadline = time.monotonic() + (subject.how.seconds or DEFAULT_BUDGET_S)

    def verdict(self) -> Verdict:
        """Return the combined verdict of all models. Raises `UsageError` if no model applies."""
        subject = self._subject
        with enforce_limits(self._deadline - time.monotonic(), subject.bytes):
            pairs = subject.recorded.pairs
            has_transactions = subject.has_transactions
            is_log = is_log_history(subject)
            _ = is_log or has_transactions or subject.keyed  # raises if the keys are ambiguous
        if not any(p.type == "ok" for p in pairs):
            return Verdict(
                valid=UNKNOWN,
                why="no operation completed successfully, so there is nothing to check",
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        if is_log:
            log = self._check_with_time_share(1, LOG_MODEL)
            verdict = _combine_verdicts(
                {LOG_MODEL: log}, [LOG_MODEL] if log.valid is True else [], len(pairs)
            )
            verdict.why += f"; {log.why}" if log.valid is True else ""  # it states the limits
            return verdict
        if has_transactions:
            found = self._check_isolation_levels()
            holds = _strongest_valid_models(found, levels.implied_levels)
        else:
            models = self._check_sequential_models() or self._check_strict_serializability()
            holds = [name for name, result in models.items() if result.valid is True]
            found = self._add_convergent_verdicts(models) | self._check_consistency_models(
                explained=bool(holds)
            )
            holds = holds or _strongest_valid_models(found, implied_models)
        if not found:
            used = ", ".join(dict.fromkeys(p.invoke.f for p in pairs))
            raise UsageError(
                f"{subject.file}: no model supports this combination of operations: "
                f"{used}{_closest_model_hint(subject)}"
            )
        return _combine_verdicts(found, holds, len(pairs))

    def _check_sequential_models(self) -> Verdicts:
        """Check the applicable sequential models. Valid ones come first, then unknown ones."""
        subject, found = self._subject, Verdicts()
        applicable = [
            name
            for name in _candidate_model_names(subject)
            if not first_unsupported_operation(subject, name, MAX_SAMPLED_OPERATIONS)
        ]
        for i, name in enumerate(applicable):
            try:
                found[name] = self._check_with_time_share(len(applicable) - i + 1, name)
            # The model rejects an operation that comes after the first few, on which it was tried.
            except (UsageError, *MODEL_ERRORS):
                continue
        return _sort_best_first(found)

    def _add_convergent_verdicts(self, sequential: Verdicts) -> Verdicts:
        """Return the sequential models' verdicts plus those of the eventually consistent models.

        Each eventually consistent model is implied by one sequential model.
        """
        strong, weak = dict(sequential), Verdicts()
        for name, model in convergence.MODELS.items():
            if model.alias or not any(f in self._subject.names for f in model.adds):
                continue
            try:
                weak[name] = self._check_with_time_share(1, name)
            except (UsageError, *MODEL_ERRORS):
                continue
            stronger = strong.get(model.linearizable)
            if stronger is not None and stronger.valid is True:
                weak[name] = Verdict(valid=True, why=f"implied by {model.linearizable}")
            # A violation of the weaker model also decides the sequential model that implies it.
            elif stronger is not None and stronger.valid == UNKNOWN and weak[name].valid is False:
                strong[model.linearizable] = weak[name]
        return _sort_best_first(strong) | weak

    def _check_strict_serializability(self) -> Verdicts:
        """Check strict serializability, for operations that no sequential model supports.

        The weaker models alone would accept a stale read.
        """
        if not self._subject.form.timed or not self._subject.has_single_steps:
            return {}
        try:
            return {STRICT: self._check_with_time_share(len(MODELS) + 1, STRICT)}
        except (UsageError, *MODEL_ERRORS) as e:
            return {STRICT: _unknown_verdict(str(e))}

    def _check_consistency_models(self, *, explained: bool) -> Verdicts:
        """Check the sequential, causal and session consistency models.

        Args:
            explained: Whether the history is known to be linearizable, which implies all these
                models.
        """
        subject = self._subject
        pairs, keyed, initial = subject.recorded.pairs, subject.keyed, subject.initial
        try:
            try:
                sessions = Sessions(pairs, keyed=keyed, initial=initial)
            except RepeatedValue as e:
                why = str(e)
                if explained:
                    return self._check_strongest_first(
                        MODELS, implied_models, lambda _: _unknown_verdict(why), explained=True
                    )
                sessions = RepeatedValueSessions(pairs, keyed=keyed, initial=initial, why=why)
        except ValueError:  # the history has operations other than register and list operations
            return {}

        def check(model: str) -> Verdict:
            each = sessions.judge(model)
            found = Witness(operations=each.operations, diagnosis=each.diagnosis)
            shown = as_evidence(found) if each.valid is False else {}
            return Verdict(valid=each.valid, why=each.why, evidence=shown, reasons=each.reasons)

        return self._check_strongest_first(MODELS, implied_models, check, explained=explained)

    def _check_isolation_levels(self) -> Verdicts:
        """Check every isolation level that the file's timestamps allow, the strongest first."""
        subject, timed = self._subject, self._subject.form.timed
        known = [name for name, each in reversed([*LEVELS.items()]) if timed or not each.timed]
        grouped, strict, why = bool(subject.how.independent), None, ""
        checker: Levels | None = None
        try:
            checker = Levels(subject.recorded.pairs, subject.initial, grouped=grouped, timed=timed)
        except RepeatedValue as e:
            why = str(e)
        if timed and (checker is None or checker.needs_search_over_reads):
            strict = self._check_with_time_share(2, STRICT)
            if strict.valid is True:
                return self._check_strongest_first(
                    known, levels.implied_levels, lambda _: strict, explained=True
                )
        checker = checker or levels_of(subject, why)

        def check_one_level(level: str) -> Verdict:
            each = checker.check_level(level)
            if each.valid == UNKNOWN and level == STRICT and strict is not None:
                return strict
            why = f"{each.display_name}: {each.why}" if each.name else each.why
            shown = each.counterexample()
            return Verdict(valid=each.valid, why=why, evidence=shown, reasons=each.reasons)

        return self._check_strongest_first(
            known, levels.implied_levels, check_one_level, explained=False
        )

    def _check_strongest_first(
        self,
        known: Sequence[str],
        implied: Callable[[str], Sequence[str]],
        check: Callable[[str], Verdict],
        *,
        explained: bool,
    ) -> Verdicts:
        """Check models from the strongest down, skipping any that a valid model implies."""
        found = Verdicts()
        for i, name in enumerate(known):
            above = [n for n, v in found.items() if v.valid is True and name in implied(n)]
            if explained or above:
                stronger = above[0] if above else "a sequential model"
                found[name] = Verdict(valid=True, why=f"implied by {stronger}")
            else:
                found[name] = self._check_with_time_share(len(known) - i, name, check)
        return found

    def _check_with_time_share(
        self, left: int, model: str, check: Callable[[str], Verdict] | None = None
    ) -> Verdict:
        """Check one model with an equal share of the time for the `left` models that remain.

        `check` defaults to `check_model`.
        """
        seconds = max(0.1, (self._deadline - time.monotonic()) / left)
        try:
            with enforce_limits(seconds, self._subject.bytes) as meter:
                if check is None:
                    return check_model(self._subject, model, meter)
                with limited_by_time(self._subject.how.seconds):
                    return check(model)
        except BudgetExceeded as e:
            return _unknown_verdict(f"the checker exceeded its {e} budget", Reason.BUDGET)


def _candidate_model_names(subject: HistoryUnderCheck) -> list[str]:
    """Return the names of the sequential models to try.

    Each class appears once. A model that extends a simpler one is skipped unless the history uses
    its extra operations.
    """
    used = {p.invoke.f for p in subject.recorded.pairs}
    kinds = {load(named_models.GROUP, name): name for name in names(named_models.GROUP)}
    return [
        name
        for kind, name in kinds.items()
        if kind is not Transactions  # `Transactions` would accept any operation without a value
        and used.intersection(getattr(kind, "beyond", used))
        and (subject.initial is None or named_models.takes_initial(name))
    ]


def _closest_model_hint(subject: HistoryUnderCheck) -> str:
    """Return a hint that names the closest model and the operation it rejects, or "".

    The closest model supports all operation names and accepts the longest prefix of the history.
    """
    candidates = [
        n
        for n in _candidate_model_names(subject)
        if has_operations(named_models.model(n, None), subject.names)
    ]
    refused = [
        (found, name)
        for name in candidates
        if (found := first_unsupported_operation(subject, name))
    ]
    if not refused:
        return ""
    found, name = max(refused)
    return f"; the closest model is {name}, which rejects {found.why}"


def _sort_best_first(found: Verdicts) -> Verdicts:
    return dict(sorted(found.items(), key=lambda item: VERDICTS_BEST_FIRST.index(item[1].valid)))


def _unknown_verdict(why: str, *reasons: Reason) -> Verdict:
    return Verdict(valid=UNKNOWN, why=f"not decided: {why}", reasons=reasons)


def _strongest_valid_models(found: Verdicts, implied: Callable[[str], Sequence[str]]) -> list[str]:
    """Return the valid models that no other valid model implies."""
    held = [name for name, result in found.items() if result.valid is True]
    return [n for n in held if not any(n in implied(other) for other in held if other != n)]


def _combine_verdicts(found: Verdicts, holds: Sequence[str], operations: int) -> Verdict:
    """Combine the verdicts. The overall result is that of the first, strongest model."""
    first = next(iter(found.values()))
    evidence = {
        "operations": operations,
        "holds": list(holds),
        "models": {
            name: {"valid": result.valid, "why": result.why} for name, result in found.items()
        },
    }
    undecided = [name for name, result in found.items() if result.valid == UNKNOWN]
    conclusion = (
        "the history is not known to satisfy any of them" if undecided else "none of them holds"
    )
    if holds:
        verb = "is known to satisfy" if undecided else "satisfies"
        conclusion = f"the strongest that the history {verb}: {', '.join(holds)}"
    why = (
        f"{'1 model applies' if len(found) == 1 else f'{len(found)} models apply'} to this "
        f"history; {conclusion}"
    )
    if undecided:
        why += f"; not decided: {', '.join(undecided)}"
    if first.valid is not True:
        evidence |= {k: v for k, v in first.evidence.items() if k in COUNTEREXAMPLE_FIELDS}
    return Verdict(valid=first.valid, why=why, evidence=evidence, reasons=first.reasons)


def model_lines(verdict: Verdict) -> list[str]:
    """Return one line per model, with its result and, unless it repeats, the reason."""
    lines, previous_why = [], ""
    for name, result in verdict.evidence.get("models", {}).items():
        why = (
            "" if result["valid"] is True or result["why"] == previous_why else f": {result['why']}"
        )
        lines.append(f"{VERDICT_NAMES[result['valid']]:8} {name}{why}")
        previous_why = result["why"]
    return lines
