"""Verdicts on models of consistency below linearizability."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Any, Final, NamedTuple

from harness.checkers.consistency import causal, memory, operations
from harness.checkers.consistency.sessions import GUARANTEES, Operations, Undecided, contradiction
from harness.checkers.isolation import sentences
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import forbidden
from harness.checkers.isolation.observed import Observed
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.checkers.witness import Diagnosis, Witness, as_evidence, diagnosis_of_anomaly
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded

# Operations are transactions of one step, so these levels are models of consistency, too.
LEVELS: Final[dict[str, str]] = {
    "sequential": "strong-session-serializable",
    "causal-convergence": "causal",
}
CAUSAL: Final = {"causal-memory": memory.contradiction, "causal": causal.contradiction}
MODELS: Final = (*LEVELS, *CAUSAL, *GUARANTEES)  # none implies one before it
NAMED: Final = {  # in a verdict
    "causal-convergence": "causal convergence",
    "causal-memory": "causal memory",
    "causal": "causal consistency",
}
_ANOMALIES: Final = forbidden("read-committed")  # reads that no order of writes explains

# Reads need not show all earlier appends to a list, as far as a guarantee of sessions goes.
WEAK_VERSIONS: Final = ("incompatible-order",)


def implied(model: str) -> tuple[str, ...]:
    """Return the models that one of MODELS implies. Causal memory and convergence do not imply each
    other. Guarantees of sessions speak of one order of writes, which only convergence has."""
    return {
        "sequential": MODELS[1:],
        "causal-convergence": ("causal", *GUARANTEES),
        "causal-memory": ("causal",),
    }.get(model, ())


class Judged(NamedTuple):
    """The verdict on a model. `operations`: those that contradict it, by the index of their
    invocation. `diagnosis`: None unless the violation is a named anomaly."""

    valid: Valid
    why: str = ""
    operations: tuple[int, ...] = ()
    diagnosis: Diagnosis | None = None


class Sessions:
    """Judges the models for one history of reads, writes, appends and compare-and-sets. Processes
    are sessions."""

    def __init__(
        self, pairs: Iterable[Pair] | Observed, *, keyed: bool, initial: Any = None
    ) -> None:
        """`keyed`: values are [key, value]. `initial`: the first value of every register. Raises
        ValueError for other operations, or where a value is written twice."""
        if not isinstance(pairs, Observed):
            pairs = operations.observe(pairs, keyed=keyed, initial=initial)
        self.observed: Observed = pairs

    @property
    def saw_writes(self) -> bool:
        """Whether a read returned what was written: else nothing could contradict a model."""
        return any(read.value is not None for read in self.observed.reads)

    @cached_property
    def _operations(self) -> Operations:
        return Operations(self.observed)

    @cached_property
    def _levels(self) -> Levels:
        return Levels(self.observed.transactions[1:], self.observed.initial, timed=False)

    def judge(self, model: str) -> Judged:
        """Judge one of MODELS."""
        transactions = self.observed.transactions
        allowed = () if model in LEVELS else WEAK_VERSIONS
        for anomaly in self.observed.anomalies:
            if anomaly.name in _ANOMALIES and anomaly.name not in allowed:
                began = tuple(t.began for t in anomaly.transactions)
                keys = [] if anomaly.key is None else [anomaly.key]
                named = diagnosis_of_anomaly(anomaly.name, keys)
                return Judged(False, sentences.anomaly(anomaly), began, named)
        if model in LEVELS:
            found = self._levels.judge(LEVELS[model])
            diagnosis = found.diagnosis if found.valid is False else None
            return Judged(found.valid, found.why, tuple(found.operations), diagnosis)
        try:
            if model in CAUSAL:
                broken = CAUSAL[model](self.observed, self._operations)
            else:
                broken = contradiction(self._operations, model)
        except Undecided as e:
            return Judged(UNKNOWN, f"not decided: {e}")
        if broken is None:
            return Judged(True)
        shown = sorted(transactions[i].began for i in broken.operations if i)
        return Judged(False, broken.why, tuple(shown))

    def judge_all(self) -> dict[str, Judged]:
        """Judge all of MODELS, the strongest first. What contradicts a model contradicts those that
        imply it, too, so that these need no look."""
        found: dict[str, Judged] = {}
        for model in reversed(MODELS):
            others = (found[each] for each in implied(model))
            broken = next((judged for judged in others if judged.valid is False), None)
            found[model] = broken or self.judge(model)
        return {model: found[model] for model in MODELS}


class RepeatedSessions(Sessions):
    """Checks the models for a history with repeated values; see `isolation.repeats`."""

    def __init__(self, pairs: Iterable[Pair], *, keyed: bool, initial: Any, why: str) -> None:
        """`why`: names a repeated value, as the reason for an unknown verdict."""
        certain, guessed = operations.unique_transactions(pairs, keyed=keyed, initial=initial)
        super().__init__(operations.observe_transactions(guessed or (), initial), keyed=keyed)
        self._certain = Sessions(operations.observe_transactions(certain, initial), keyed=keyed)
        self._why = why

    def judge(self, model: str) -> Judged:
        guessed = super().judge(model)
        if guessed.valid is True:
            return guessed
        found = self._certain.judge(model)
        return Judged(UNKNOWN, f"not decided: {self._why}") if found.valid is True else found


class Consistency:
    """The claim that the operations of a history have a model of consistency, one of MODELS.
    `keyed`, `initial`: see `Sessions`."""

    def __init__(self, model: str, *, keyed: bool = False, initial: Any = None) -> None:
        self.model = model
        self.initial = initial
        self.keyed = keyed

    def check(self, recorded: Recorded, /) -> Verdict:
        """Return the verdict. Raises ValueError as `Sessions` does."""
        return self.verdict(Sessions(recorded.pairs, keyed=self.keyed, initial=self.initial))

    def verdict(self, sessions: Sessions) -> Verdict:
        """Return the verdict on operations that have already been analyzed."""
        judged = sessions.judge(self.model)
        count = len(sessions.observed.transactions) - 1
        evidence: dict[str, Any] = {"model": self.model, "operations": count, "keyed": self.keyed}
        if judged.operations:
            diagnosis = judged.diagnosis or Diagnosis(id="no-serial-order")
            evidence |= as_evidence(Witness(operations=judged.operations, diagnosis=diagnosis))
        name = NAMED.get(self.model, self.model)
        if judged.valid is not True:
            why = f"not {name}: {judged.why}" if judged.valid is False else judged.why
            return Verdict(valid=judged.valid, why=why, evidence=evidence)
        if not sessions.saw_writes:
            why = "no read returned a written value, so the history cannot show a violation"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = f"{count} operations satisfy {name}"
        return Verdict(valid=True, why=why, evidence=evidence)


def check(history: History, model: str, *, keyed: bool = False) -> Verdict:
    """Return the verdict on a history for one of MODELS; raises ValueError as `Sessions` does."""
    return Consistency(model, keyed=keyed).check(Recorded(history))
