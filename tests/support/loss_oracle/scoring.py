"""Grades the causes that the product names for a sampled run's lost writes."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum

from harness.account.loss_causes import Cause, Event
from harness.account.primary_changes import Change
from harness.history.operations import Pair
from harness.history.results import Design
from harness.judging.attribution import attribute
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.missing_writes import cause_of_write
from harness.judging.violation_time import endpoints, write_of
from harness.judging.violations import Violation
from tests.support.loss_oracle.oracle import Oracle, Term, Truth, lost_writes
from tests.support.loss_oracle.sampling import Samples

MIN_AGREEMENT = 0.98
MAX_UNDECIDED_SHARE = 0.05


class Grade(StrEnum):
    RIGHT = "the cause is stated as a fact"
    SUFFICIENT = "an equally sufficient event is stated as a fact"
    LISTED = "the candidates include the cause"
    UNLISTED = "the candidates lack the cause"
    WRONG = "a wrong event is stated as a fact"
    UNGRADED = "the oracle has no answer"


def is_beginning_of(event: Event, term: Term) -> bool:
    """Return whether an event has a term's kind and node, and bounds that contain its beginning."""
    if isinstance(event, Change):
        is_in_bounds = event.earliest <= term.latest and term.earliest <= event.latest
        return term.kind == "promotion" and event.new == term.node and is_in_bounds
    is_in_bounds = event.fault.began <= term.started <= event.fault.possibly_until
    return term.kind == "restart" and event.node == term.node and is_in_bounds


def grade_of(cause: Cause, truth: Truth | None) -> Grade:
    if truth is None:
        return Grade.UNGRADED
    is_named = any(is_beginning_of(each, truth.cause) for each in cause.events)
    if cause.event is None:
        return Grade.LISTED if is_named else Grade.UNLISTED
    if is_named:
        return Grade.RIGHT
    is_sufficient = any(is_beginning_of(cause.event, each) for each in truth.also_sufficient)
    return Grade.SUFFICIENT if is_sufficient else Grade.WRONG


@dataclass
class Score:
    """The grades of the runs that were added.

    Attributes:
        runs: The number of runs, by target.
        leading: The grade of each run's leading violation, among those that are lost writes.
        undecided: The runs with a violation of which the product cannot say whether it is allowed.
        remarks: For each answer that is not `Grade.RIGHT`, the number of lost writes that have it.
    """

    runs: Counter[str] = field(default_factory=Counter)
    writes: Counter[Grade] = field(default_factory=Counter)
    leading: Counter[Grade] = field(default_factory=Counter)
    undecided: list[str] = field(default_factory=list)
    remarks: Counter[str] = field(default_factory=Counter)

    def add(self, checked: CheckedRun) -> None:
        recorded, name = checked.recorded, checked.run.path.parent.name
        oracle, lost = Oracle(Samples.read(checked.run), recorded), lost_writes(checked)
        self.runs[checked.record.spec.target] += 1
        for write in lost:
            cause = cause_of_write(write, recorded)
            self.writes[self._grade(name, cause, oracle.truth(write))] += 1
        violations = failures(checked.results, recorded)
        answers = [attribute(each, checked.results, recorded) for each in violations]
        if any(each.design is Design.UNDECIDED for each in answers):
            self.undecided.append(name)
        for violation, answer in zip(violations, answers, strict=True):
            if violation.rank == "lost":
                write = _write_of(violation, checked)
                truth = oracle.truth(write) if write in lost else None
                self.leading[self._grade(f"{name}, leading violation", answer.cause, truth)] += 1
                break

    def _grade(self, name: str, cause: Cause, truth: Truth | None) -> Grade:
        grade = grade_of(cause, truth)
        if grade is not Grade.RIGHT:
            named = " or ".join(map(str, cause.events)) or "nothing"
            self.remarks[f"{name}: {grade}: {named}; the oracle: {truth and truth.cause}"] += 1
        return grade

    def share_of_writes(self, *grades: Grade) -> float:
        """Return a share of the lost writes for which the oracle has an answer."""
        graded = self.writes.total() - self.writes[Grade.UNGRADED]
        return sum(self.writes[each] for each in grades) / max(graded, 1)

    @property
    def meets_goals(self) -> bool:
        return (
            self.share_of_writes(Grade.RIGHT) >= MIN_AGREEMENT
            and not self.leading[Grade.WRONG]
            and len(self.undecided) <= MAX_UNDECIDED_SHARE * self.runs.total()
        )

    def __str__(self) -> str:
        targets = ", ".join(f"{count} {target}" for target, count in sorted(self.runs.items()))
        return "\n".join(
            [
                *(f"{count:5} x {remark}" for remark, count in self.remarks.items()),
                f"{self.runs.total()} runs with a loss: {targets}",
                "writes  leading violations",
                *(f"{self.writes[each]:6} {self.leading[each]:8}  {each}" for each in Grade),
                f"agreement: {self.share_of_writes(Grade.RIGHT):.2%} of the graded writes",
                f"undecided runs: {len(self.undecided)} {' '.join(self.undecided)}".rstrip(),
            ]
        )


def _write_of(violation: Violation, checked: CheckedRun) -> Pair | None:
    if (ends := endpoints(violation, checked.recorded)) is None:
        return None
    first = ends[0]
    return first if first.invoke.f == "add" else write_of(violation.value, first, checked.recorded)
