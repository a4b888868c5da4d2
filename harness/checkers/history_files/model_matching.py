"""Which models fit a history, and which of them hold: `harness check --model all`.

A sequential model fits if it can take the operations. What is linearizable satisfies all weaker
models, so these are only judged where no sequential model explains the history.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from harness.checkers import convergence
from harness.checkers.budget import BudgetExceeded, limited
from harness.checkers.consistency import MODELS
from harness.checkers.consistency.checker import RepeatedSessions, Sessions, implied
from harness.checkers.history_files import named_models
from harness.checkers.history_files.check import (
    Checked,
    Reading,
    Subject,
    check_model,
    initial_hint,
    judged,
    levels_of,
    misfit,
)
from harness.checkers.history_files.named_models import UNFIT, has_operations
from harness.checkers.isolation import LEVELS, levels
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.observed import Repeated
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.errors import UsageError
from harness.models.transactions import Transactions
from harness.registry import load, names
from harness.verdicts import WORDS

ALL: Final = "all"
SECONDS: Final = 30.0  # for a file, unless they are given
STRICT: Final = "strict-serializable"
TRIED_MAX: Final = 1_000  # operations by which a model is found not to fit
WITNESSES: Final = ("witnesses", "contradicted_by", "violation")  # of the strongest model
BEST_FIRST: Final[Sequence[Valid]] = (True, UNKNOWN, False)
Verdicts = dict[str, Verdict]


def check_all(path: Path, how: Reading) -> Checked:
    """Check a history file against every model that fits. In the evidence, `models` has the verdict
    on each, the strongest first, and `holds` the strongest that hold. The whole is valid if a
    sequential model explains all operations. Raises `UsageError`."""

    def judge(subject: Subject) -> Verdict:
        try:
            return _Fitting(subject).verdict()
        except UNFIT as e:
            raise UsageError(f"{subject.file}: {e}") from e

    return judged(Subject(path, how), judge)


class _Fitting:
    """Judges all models of one history, each within its part of the time that is left."""

    def __init__(self, subject: Subject) -> None:
        self._subject = subject
        self._ends = time.monotonic() + (subject.how.seconds or SECONDS)

    def verdict(self) -> Verdict:
        """Return the verdict; raises `UsageError` where no model fits."""
        subject = self._subject
        with limited(self._ends - time.monotonic(), subject.bytes):
            pairs = subject.recorded.pairs
            of_transactions = subject.of_transactions
            _ = of_transactions or subject.keyed  # or an error
        if not any(p.type == "ok" for p in pairs):
            return Verdict(
                valid=UNKNOWN,
                why="no operation completed successfully, so there is nothing to check",
            )
        if of_transactions:
            found = self._levels()
            holds = _strongest(found, levels.implied)
        else:
            models = self._sequential() or self._real_time()
            holds = [name for name, its in models.items() if its.valid is True]
            found = self._with_convergent(models) | self._consistency(explained=bool(holds))
            holds = holds or _strongest(found, implied)
        if not found:
            used = ", ".join(dict.fromkeys(p.invoke.f for p in pairs))
            raise UsageError(
                f"{subject.file}: no model supports this combination of operations: "
                f"{used}{_closest(subject)}"
            )
        verdict = _summary(found, holds, len(pairs))
        verdict.why += initial_hint(subject, *next(iter(found.items())))
        return verdict

    def _sequential(self) -> Verdicts:
        """Judge the sequential models that fit: those that hold come first, then those that may."""
        subject, found = self._subject, Verdicts()
        fitting = [name for name in _named(subject) if not misfit(subject, name, TRIED_MAX)]
        for i, name in enumerate(fitting):
            try:
                found[name] = self._attempt(len(fitting) - i + 1, name)
            except (UsageError, *UNFIT):  # of an operation that was not tried
                continue
        return _best_first(found)

    def _with_convergent(self, sequential: Verdicts) -> Verdicts:
        """Return the verdicts on sequential models, then on the eventually consistent models that
        fit. Each of those is implied by one sequential model."""
        strong, weak = dict(sequential), Verdicts()
        for name, model in convergence.MODELS.items():
            if model.alias or not any(f in self._subject.names for f in model.adds):
                continue
            try:
                weak[name] = self._attempt(1, name)
            except (UsageError, *UNFIT):
                continue
            stronger = strong.get(model.linearizable)
            if stronger is not None and stronger.valid is True:
                weak[name] = Verdict(valid=True, why=f"implied by {model.linearizable}")
            elif stronger is not None and stronger.valid == UNKNOWN and weak[name].valid is False:
                strong[model.linearizable] = weak[name]
        return _best_first(strong) | weak

    def _real_time(self) -> Verdicts:
        """Judge operations that no sequential model takes by the level that has real time: weaker
        models alone would call a stale read valid."""
        if not self._subject.form.timed or not self._subject.of_steps:
            return {}
        try:
            return {STRICT: self._attempt(len(MODELS) + 1, STRICT)}
        except (UsageError, *UNFIT) as e:
            return {STRICT: _undecided(str(e))}

    def _consistency(self, *, explained: bool) -> Verdicts:
        """Judge the models of consistency. `explained`: the history is linearizable."""
        subject = self._subject
        pairs, keyed, initial = subject.recorded.pairs, subject.keyed, subject.initial
        try:
            try:
                sessions = Sessions(pairs, keyed=keyed, initial=initial)
            except Repeated as e:
                why = str(e)
                if explained:
                    return self._weaker(MODELS, implied, lambda _: _undecided(why), explained=True)
                sessions = RepeatedSessions(pairs, keyed=keyed, initial=initial, why=why)
        except ValueError:  # other operations than those of registers and lists
            return {}

        def judge(model: str) -> Verdict:
            its = sessions.judge(model)
            diagnosis = its.diagnosis.as_json() if its.diagnosis else {}
            return Verdict(valid=its.valid, why=its.why, evidence=diagnosis)

        return self._weaker(MODELS, implied, judge, explained=explained)

    def _levels(self) -> Verdicts:
        """Judge the levels of isolation."""
        subject, timed = self._subject, self._subject.form.timed
        known = [name for name, its in reversed([*LEVELS.items()]) if timed or not its.timed]
        grouped, strict = bool(subject.how.independent), None
        try:
            judge = Levels(subject.recorded.pairs, subject.initial, grouped=grouped, timed=timed)
        except Repeated as e:
            why = str(e)
            strict = self._attempt(2, STRICT) if timed else None
            if strict is not None and strict.valid is True:
                return self._weaker(known, levels.implied, lambda _: strict, explained=True)
            judge = levels_of(subject, why)

        def of_level(level: str) -> Verdict:
            its = judge.judge(level)
            if its.valid == UNKNOWN and level == STRICT and strict is not None:
                return strict
            why = f"{its.called}: {its.why}" if its.name else its.why
            shown: dict[str, Any] = {"contradicted_by": list(its.operations)}
            shown |= its.diagnosis.as_json() if its.valid is False else {}
            return Verdict(valid=its.valid, why=why, evidence=shown)

        return self._weaker(known, levels.implied, of_level, explained=False)

    def _weaker(
        self,
        known: Sequence[str],
        implied: Callable[[str], Sequence[str]],
        judge: Callable[[str], Verdict],
        *,
        explained: bool,
    ) -> Verdicts:
        """Judge models, the strongest first; what one that holds implies needs no look."""
        found = Verdicts()
        for i, name in enumerate(known):
            above = [n for n, v in found.items() if v.valid is True and name in implied(n)]
            if explained or above:
                stronger = above[0] if above else "a sequential model"
                found[name] = Verdict(valid=True, why=f"implied by {stronger}")
            else:
                found[name] = self._attempt(len(known) - i, name, judge)
        return found

    def _attempt(
        self, left: int, model: str, judge: Callable[[str], Verdict] | None = None
    ) -> Verdict:
        """Return the verdict on a model, within its part of the time. `left`: how many are to
        come. `judge`: None for a sequential model."""
        seconds = max(0.1, (self._ends - time.monotonic()) / left)
        try:
            with limited(seconds, self._subject.bytes) as meter:
                return check_model(self._subject, model, meter) if judge is None else judge(model)
        except BudgetExceeded as e:
            return _undecided(f"the checker exceeded its {e} budget")


def _named(subject: Subject) -> list[str]:
    """Return the names of the sequential models to try for single operations: each class once, and
    no model for operations that there are not."""
    used = {p.invoke.f for p in subject.recorded.pairs}
    kinds = {load("harness.models", name): name for name in names("harness.models")}
    return [
        name
        for kind, name in kinds.items()
        if kind is not Transactions  # which takes any operation without a value
        and used.intersection(getattr(kind, "beyond", used))
        and (subject.initial is None or named_models.takes_initial(name))
    ]


def _closest(subject: Subject) -> str:
    """Return a clause about the model that has all operation names and gets furthest before it
    refuses a value; nothing if there is none."""
    candidates = [
        n for n in _named(subject) if has_operations(named_models.model(n, None), subject.names)
    ]
    refused = [(found, name) for name in candidates if (found := misfit(subject, name))]
    if not refused:
        return ""
    found, name = max(refused)
    return f"; the closest model is {name}, which rejects {found.why}"


def _best_first(found: Verdicts) -> Verdicts:
    return dict(sorted(found.items(), key=lambda item: BEST_FIRST.index(item[1].valid)))


def _undecided(why: str) -> Verdict:
    return Verdict(valid=UNKNOWN, why=f"not decided: {why}")


def _strongest(found: Verdicts, implied: Callable[[str], Sequence[str]]) -> list[str]:
    """Return the models that hold, without those that others imply."""
    held = [name for name, its in found.items() if its.valid is True]
    return [n for n in held if not any(n in implied(other) for other in held if other != n)]


def _summary(found: Verdicts, holds: Sequence[str], operations: int) -> Verdict:
    """Return the verdict on all: that on the strongest."""
    first = next(iter(found.values()))
    evidence = {
        "operations": operations,
        "holds": list(holds),
        "models": {name: {"valid": its.valid, "why": its.why} for name, its in found.items()},
    }
    open_ = [name for name, its in found.items() if its.valid == UNKNOWN]
    told = "the history is not known to satisfy any of them" if open_ else "none of them holds"
    if holds:
        verb = "is known to satisfy" if open_ else "satisfies"
        told = f"the strongest that the history {verb}: {', '.join(holds)}"
    why = (
        f"{'1 model applies' if len(found) == 1 else f'{len(found)} models apply'} to this "
        f"history; {told}"
    )
    if open_:
        why += f"; not decided: {', '.join(open_)}"
    if first.valid is not True:
        evidence |= {k: v for k, v in first.evidence.items() if k in WITNESSES}
    return Verdict(valid=first.valid, why=why, evidence=evidence)


def model_lines(verdict: Verdict) -> list[str]:
    """Return a line for each model that was tried: whether it holds, and why not, if that was not
    told of the one before."""
    lines, told = [], ""
    for name, its in verdict.evidence.get("models", {}).items():
        why = "" if its["valid"] is True or its["why"] == told else f": {its['why']}"
        lines.append(f"{WORDS[its['valid']]:8} {name}{why}")
        told = its["why"]
    return lines
