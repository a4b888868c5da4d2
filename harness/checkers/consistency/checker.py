"""Checks a history against the consistency models that are weaker than linearizability."""

from collections.abc import Iterable
from functools import cached_property
from typing import Any, Final, NamedTuple

from harness.checkers.consistency import causal, causal_memory, operations
from harness.checkers.consistency.sessions import GUARANTEES, Operations, Undecided, contradiction
from harness.checkers.isolation import explanations
from harness.checkers.isolation.analysis import AnalyzedHistory
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import forbidden_anomalies
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.checkers.witness import Diagnosis, Witness, as_evidence, diagnosis_of_anomaly
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason

# These models are checked as isolation levels, with each operation as a transaction.
LEVELS: Final[dict[str, str]] = {
    "sequential": "strong-session-serializable",
    "causal-convergence": "causal",
}
CAUSAL: Final = {"causal-memory": causal_memory.contradiction, "causal": causal.contradiction}
MODELS: Final = (*LEVELS, *CAUSAL, *GUARANTEES)  # strongest first: no model implies an earlier one
DISPLAY_NAMES: Final = {  # the names that verdicts use
    "causal-convergence": "causal convergence",
    "causal-memory": "causal memory",
    "causal": "causal consistency",
}
# Reads that no order of writes explains.
_ALWAYS_FORBIDDEN_ANOMALIES: Final = forbidden_anomalies("read-committed")

NO_WRITE_SEEN: Final = "no read returned a written value, so the history cannot show a violation"

# Session guarantees allow a read of a list to skip earlier appends.
ALLOWED_ANOMALIES: Final = ("incompatible-order",)


def implied_models(model: str) -> tuple[str, ...]:
    """Return the models that one of `MODELS` implies.

    Causal memory and causal convergence do not imply each other. Session guarantees assume a single
    order of writes, which causal convergence provides and causal memory does not.
    """
    return {
        "sequential": MODELS[1:],
        "causal-convergence": ("causal", *GUARANTEES),
        "causal-memory": ("causal",),
    }.get(model, ())


class ModelResult(NamedTuple):
    """The result of checking one consistency model.

    Attributes:
        valid: Whether the model holds.
        why: The explanation of a violation, or the reason for an unknown result.
        operations: The violating operations, by the index of their invocation.
        diagnosis: None unless the violation is a named anomaly.
        reasons: The codes for an unknown result.
    """

    valid: Valid
    why: str = ""
    operations: tuple[int, ...] = ()
    diagnosis: Diagnosis | None = None
    reasons: tuple[str, ...] = ()


class Sessions:
    """Checks consistency models on a history of reads, writes, appends and compare-and-sets.

    Each process is a session.
    """

    def __init__(
        self, pairs: Iterable[Pair] | AnalyzedHistory, *, keyed: bool, initial: Any = None
    ) -> None:
        """Analyze the reads and writes of a history.

        Args:
            keyed: Whether the values of operations are [key, value].
            initial: The initial value of every register.

        Raises:
            ValueError: An operation is not supported, or a value is written twice.
        """
        if not isinstance(pairs, AnalyzedHistory):
            pairs = operations.observe(pairs, keyed=keyed, initial=initial)
        self.observed: AnalyzedHistory = pairs

    @property
    def saw_writes(self) -> bool:
        """Whether any read returned a written value. If none did, the history proves nothing."""
        return any(read.value is not None for read in self.observed.reads)

    @cached_property
    def _operations(self) -> Operations:
        return Operations(self.observed)

    @cached_property
    def _levels(self) -> Levels:
        return Levels(self.observed.transactions[1:], self.observed.initial, timed=False)

    def judge(self, model: str) -> ModelResult:
        """Check the history against one of `MODELS`."""
        transactions = self.observed.transactions
        allowed = () if model in LEVELS else ALLOWED_ANOMALIES
        for anomaly in self.observed.anomalies:
            if anomaly.name in _ALWAYS_FORBIDDEN_ANOMALIES and anomaly.name not in allowed:
                began = tuple(t.began for t in anomaly.transactions)
                keys = [] if anomaly.key is None else [anomaly.key]
                named = diagnosis_of_anomaly(anomaly.name, keys)
                return ModelResult(False, explanations.explain_anomaly(anomaly), began, named)
        if model in LEVELS:
            return _check_as_level(self._levels, model)
        try:
            if model in CAUSAL:
                violation = CAUSAL[model](self.observed, self._operations)
            else:
                violation = contradiction(self._operations, model)
        except Undecided as e:
            return ModelResult(UNKNOWN, f"not decided: {e}", reasons=(Reason.BUDGET,))
        if violation is None:
            return ModelResult(True)
        shown = sorted(transactions[i].began for i in violation.operations if i)
        return ModelResult(False, violation.why, tuple(shown))

    def check_all_models(self) -> dict[str, ModelResult]:
        """Check all of `MODELS`, and return the results with the strongest first.

        A violation of one model is reused for every model that implies it.
        """
        found: dict[str, ModelResult] = {}
        for model in reversed(MODELS):
            others = (found[each] for each in implied_models(model))
            violation = next((result for result in others if result.valid is False), None)
            found[model] = violation or self.judge(model)
        return {model: found[model] for model in MODELS}


def _check_as_level(levels: Levels, model: str) -> ModelResult:
    """Check a model that is equivalent to an isolation level."""
    found = levels.check_level(LEVELS[model])
    diagnosis = found.diagnosis if found.valid is False else None
    return ModelResult(found.valid, found.why, tuple(found.operations), diagnosis, found.reasons)


class RepeatedValueSessions(Sessions):
    """Checks consistency models on a history in which some value is written more than once.

    The writer of a repeated value is ambiguous; see `isolation.repeated_values`. A model holds if
    it holds with guessed writers, and is violated if the unambiguous operations violate it.
    Otherwise the result is unknown, unless the search of the isolation checker applies.
    """

    def __init__(self, pairs: Iterable[Pair], *, keyed: bool, initial: Any, why: str) -> None:
        """Analyze two rewrites of the history in which every read has a unique writer.

        One guesses which write each read of a repeated value saw, and the other keeps only the
        unambiguous operations.

        Args:
            why: Names a repeated value; used as the reason for an unknown verdict.
        """
        self._pairs, self._keyed = [*pairs], keyed
        certain, guessed = operations.unique_transactions(self._pairs, keyed=keyed, initial=initial)
        super().__init__(operations.observe_transactions(guessed or (), initial), keyed=keyed)
        self._certain = Sessions(operations.observe_transactions(certain, initial), keyed=keyed)
        self._why = why

    def judge(self, model: str) -> ModelResult:
        guessed = super().judge(model)
        if guessed.valid is True:
            return guessed
        found = self._certain.judge(model)
        if found.valid is not True:
            return found
        if model in LEVELS and self._search is not None:
            return _check_as_level(self._search, model)
        return ModelResult(UNKNOWN, f"not decided: {self._why}")

    @cached_property
    def _search(self) -> Levels | None:
        return operations.searchable_levels(
            self._pairs, keyed=self._keyed, initial=self.observed.initial, timed=False
        )


class Consistency:
    """Checks that a history satisfies a consistency model, one of `MODELS`.

    See `Sessions` for `keyed` and `initial`.
    """

    def __init__(self, model: str, *, keyed: bool = False, initial: Any = None) -> None:
        self.model = model
        self.initial = initial
        self.keyed = keyed

    def check(self, recorded: Recorded, /) -> Verdict:
        """Return the verdict. Raises ValueError as `Sessions` does."""
        return self.verdict(Sessions(recorded.pairs, keyed=self.keyed, initial=self.initial))

    def verdict(self, sessions: Sessions) -> Verdict:
        """Return the verdict on operations that have already been analyzed."""
        result = sessions.judge(self.model)
        count = len(sessions.observed.transactions) - 1
        evidence: dict[str, Any] = {"model": self.model, "operations": count, "keyed": self.keyed}
        if result.operations:
            diagnosis = result.diagnosis or Diagnosis(id="no-serial-order")
            evidence |= as_evidence(Witness(operations=result.operations, diagnosis=diagnosis))
        name = DISPLAY_NAMES.get(self.model, self.model)
        if result.valid is not True:
            why = f"not {name}: {result.why}" if result.valid is False else result.why
            return Verdict(valid=result.valid, why=why, evidence=evidence, reasons=result.reasons)
        if not sessions.saw_writes:
            return Verdict(
                valid=UNKNOWN, why=NO_WRITE_SEEN, evidence=evidence, reasons=(Reason.NO_WRITE_SEEN,)
            )
        why = f"{count} operations satisfy {name}"
        return Verdict(valid=True, why=why, evidence=evidence)


def check(history: History, model: str, *, keyed: bool = False) -> Verdict:
    """Return the verdict on a history for one of MODELS; raises ValueError as `Sessions` does."""
    return Consistency(model, keyed=keyed).check(Recorded(history))
