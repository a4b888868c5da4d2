"""Grades the causes that the product names for a sampled run's lost writes."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import StrEnum

from harness.account.loss_causes import Cause, Event
from harness.account.primary_changes import Change
from harness.history.results import Design
from harness.judging.attribution import attribute
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.missing_writes import cause_of_write
from harness.judging.violations import Violation
from tests.support.loss_oracle.oracle import Oracle, Term, Truth
from tests.support.loss_oracle.writes import lost_writes

MIN_AGREEMENT = {"all": 0.9, "resharding": 0.5, "counter": 0.5}  # of the leading violations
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
        writes: The grades of all lost elements in the runs of `set`.
        leading: The grades of the runs' leading losses: of "all", and by workload and resharding.
        undecided: The runs with a violation of which the product cannot say whether it is allowed.
        remarks: For each answer that is not `Grade.RIGHT`, the number of lost writes that have it.
    """

    writes: Counter[Grade] = field(default_factory=Counter)
    leading: dict[str, Counter[Grade]] = field(default_factory=lambda: defaultdict(Counter))
    undecided: list[str] = field(default_factory=list)
    remarks: Counter[str] = field(default_factory=Counter)

    def add(self, checked: CheckedRun) -> None:
        recorded, name = checked.recorded, checked.run.path.parent.name
        oracle, spec = Oracle(checked), checked.record.spec
        for write, read in lost_writes(checked):
            cause = cause_of_write(write.pair, recorded)
            self.writes[self._grade(name, cause, oracle.truth(write, read))] += 1
        violations = failures(checked.results, recorded)
        answers = [attribute(each, checked.results, recorded) for each in violations]
        if any(each.design is Design.UNDECIDED for each in answers):
            self.undecided.append(name)
        if (loss := leading_loss(checked)) is not None:
            cause, truth = answers[violations.index(loss)].cause, _truth_of(loss, oracle, checked)
            grade = self._grade(f"{name}, leading {loss.id}", cause, truth)
            reshards = any(each.startswith("move-") for each in spec.nemesis.split(","))
            for group in ("all", spec.workload, *["resharding"] * reshards):
                self.leading[group][grade] += 1

    def _grade(self, name: str, cause: Cause, truth: Truth | None) -> Grade:
        grade = grade_of(cause, truth)
        if grade is not Grade.RIGHT:
            named = " or ".join(map(str, cause.events)) or "nothing"
            self.remarks[f"{name}: {grade}: {named}; the oracle: {truth and truth.cause}"] += 1
        return grade

    @property
    def meets_goals(self) -> bool:
        return (
            all(
                self.leading[group][Grade.RIGHT] >= share * self.leading[group].total()
                for group, share in MIN_AGREEMENT.items()
            )
            and not self.leading["all"][Grade.WRONG]
            and len(self.undecided) <= MAX_UNDECIDED_SHARE * self.leading["all"].total()
        )

    def __str__(self) -> str:
        columns = {**dict(sorted(self.leading.items())), "set's writes": self.writes}
        rows = {grade: [each[grade] for each in columns.values()] for grade in Grade}
        rows = {"": list(columns), **rows, "total": [each.total() for each in columns.values()]}
        return "\n".join(
            [
                *(f"{count:5} x {remark}" for remark, count in self.remarks.items()),
                *("".join(f"{e:>13}" for e in row) + f"  {name}" for name, row in rows.items()),
                f"undecided runs: {len(self.undecided)} {' '.join(self.undecided)}".rstrip(),
            ]
        )


def leading_loss(checked: CheckedRun) -> Violation | None:
    """Return the first violation in which a reply lacks a write, be it lost or stale."""
    return next((e for e in failures(checked.results, checked.recorded) if e.type.missing), None)


def _truth_of(violation: Violation, oracle: Oracle, checked: CheckedRun) -> Truth | None:
    """Return why a violation's reply lacks its value, or else the latest write that it lacks.

    A sum names no increment, so an event that lost an earlier increment is sufficient too.
    """
    if violation.wrong is None:
        return None
    read = checked.recorded.by_index[violation.wrong]
    keys = checked.workload.keys_of(read.invoke)
    writes = [e for e in oracle.writes if e.key in keys and e.pair.invoke.time < read.outcome.time]
    named = [each for each in writes if each.value == violation.value]
    if not named or checked.record.spec.workload == "counter":
        named = [e for e in writes if e.pair.type == "ok" if e.pair.outcome.time < read.invoke.time]
    truths = [truth for each in reversed(named) if (truth := oracle.truth(each, read))]
    others = [term for each in truths for term in (each.cause, *each.also_sufficient)]
    return Truth(truths[0].cause, others) if truths else None
