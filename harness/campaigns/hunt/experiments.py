"""Repeats a simulated run with one change, to test a bug's name or to judge a violation.

Any change also changes the timing, so a failure that disappears proves little. A failure that
remains is decisive, because the repeat is an ordinary run that is judged by itself.

The experiments belong to the job of their run, so `runs.jsonl` has their results.
"""

import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness import pipeline
from harness.account.faults import Faults
from harness.account.loss_causes import Event
from harness.account.primary_changes import Change
from harness.campaigns.clues import catalogue_of
from harness.campaigns.load import cpu_time
from harness.campaigns.outcome import (
    PASSWORD_ENV_VAR,
    Experiment,
    RunFailure,
    RunSummary,
    Signature,
    outcome_of,
)
from harness.campaigns.unexpected import unjudged_violations
from harness.errors import HarnessError
from harness.history.fault_timeline import FaultSpan
from harness.history.record import PlannedFault
from harness.hunting import Precondition, RunChange
from harness.inputs.user_errors import describe_exception
from harness.judging.attribution import attribute
from harness.judging.baseline import KnownFailure
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.headline import violation_headline
from harness.judging.violations import Violation
from harness.results import Run
from harness.spec import Spec
from harness.verdicts import UNKNOWN

REPEAT: Final = "repeat"  # the folder, inside a run's, of the repeat that shows a new failure
MAX_SHARE: Final = 0.2  # the CPU time of experiments, relative to that of the hunt's runs
# Further tests of a name leave the rest for unjudged runs, and for the first test of each group.
RETEST_SHARE: Final = 0.08
BORROWED_SHARE: Final = 0.75  # of --for; the rest is for the first tests of later groups
MIN_BASIS_S: Final = 60.0  # a shorter hunt may experiment as much as a hunt of this length
BRIEF_FAULT_S: Final = 0.05  # too short for a failover


class Allowance(NamedTuple):
    """What a hunt has done so far, which limits the experiments on its next run.

    Attributes:
        runs_s, experiments_s: CPU time. Each parallel job may use one of `jobs` parts of the rest.
        expected_s: CPU time that the runs will take, against which unjudged runs may borrow.
        tested: The label of the bug and the signature of each group that has had an experiment.
        confirmed: The labels of bugs.
    """

    runs_s: float = 0.0
    experiments_s: float = 0.0
    expected_s: float = 0.0
    jobs: int = 1
    tested: frozenset[tuple[str, Signature]] = frozenset()
    confirmed: frozenset[str] = frozenset()

    def spare_s(self, share: float, basis_s: float) -> float:
        return (share * max(self.runs_s, basis_s, MIN_BASIS_S) - self.experiments_s) / self.jobs


class _Repeat(NamedTuple):
    checked: CheckedRun
    outcome: RunSummary

    def like(self, wanted: Signature) -> list[RunFailure]:
        """Return the same failures that the design does not allow."""
        return [each for each in self.outcome.failures if _is_same(wanted, each.signature)]

    def has_violation(self, wanted: Signature) -> bool:
        found = failures(self.checked.results, self.checked.recorded)
        return any(_is_same(wanted, Signature.of(each)) for each in found)

    def is_free_of(self, wanted: Signature) -> bool:
        """Return whether the failed check has decided, and found only what the design allows."""
        check = self.checked.results.claims.get(wanted.claim)
        is_decided = check is not None and check.valid != UNKNOWN and not self.outcome.is_unjudged
        return is_decided and not any(
            each.claim == wanted.claim or _is_same(wanted, each) for each in self.outcome.signatures
        )


def _is_same(one: Signature, other: Signature) -> bool:
    """Compare the failures of two runs. With other timing, another check may notice a loss."""
    if "crash" in (one.type.rank, other.type.rank):
        return (one.type.rank, one.cause) == (other.type.rank, other.cause)
    return one.claim == other.claim or one.type.rank == other.type.rank == "lost"


class Experiments:
    """The experiments on one simulated run, whose files are in `outcome.folder`.

    Args:
        outcome, fixed, baseline: The result and the arguments of `run_one`.
    """

    def __init__(
        self,
        outcome: RunSummary,
        fixed: Collection[str] | None,
        baseline: Sequence[KnownFailure],
        allowance: Allowance,
    ) -> None:
        self._outcome, self._fixed, self._baseline = outcome, fixed, baseline
        self._allowance, self._began_s = allowance, cpu_time()
        self._scratch = Path(outcome.folder).with_name(REPEAT)

    def run(self) -> RunSummary:
        """Return the outcome with the results of the experiments."""
        outcome = self._outcome
        names = (each.clues.bug for each in outcome.failures if self._is_accepted(each))
        try:
            for bug in dict.fromkeys(filter(None, names)):
                outcome = self._with_tested_name(outcome, bug)
            if outcome.is_unjudged:
                outcome = self._judged(outcome)
        except Exception as e:  # otherwise the hunt would count the failing run as unknown
            outcome = replace(outcome, error=f"an experiment failed: {describe_exception(e)}")
        return replace(outcome, experiments_cpu_s=round(cpu_time() - self._began_s, 2))

    @cached_property
    def _original(self) -> CheckedRun:
        return pipeline.load_checked_run(Run(Path(self._outcome.folder)))

    def _is_accepted(self, failure: RunFailure) -> bool:
        return bool(failure.accepted_by(self._baseline, self._outcome.spec))

    def _can_afford(self, repeats: int, share: float, basis_s: float = 0.0) -> bool:
        needed_s = cpu_time() - self._began_s + repeats * self._outcome.cpu_s
        return needed_s <= self._allowance.spare_s(share, basis_s)

    def _repeat(self, spec: Spec, faults: Sequence[PlannedFault]) -> _Repeat | None:
        """Execute a changed run, which replaces the previous repeat. None if it has no verdict."""
        run, plan = Run(self._scratch), self._original.record.whole_plan
        shutil.rmtree(run.path, ignore_errors=True)
        plan = replace(plan, faults=tuple(faults))
        try:
            pipeline.execute(spec, run, plan=plan, password=os.environ.get(PASSWORD_ENV_VAR))
            checked = pipeline.judge(run)
            return _Repeat(checked, outcome_of(checked, self._fixed, self._baseline))
        except HarnessError:  # for example, the server refuses a setting
            return None

    def _keep_repeat(self) -> None:
        if not (kept := Path(self._outcome.folder) / REPEAT).exists():
            self._scratch.rename(kept)

    # --- names

    def _with_tested_name(self, outcome: RunSummary, bug: str) -> RunSummary:
        catalogue = catalogue_of(outcome.spec.target)
        precondition = catalogue and catalogue.precondition(bug)
        if not precondition or precondition.removal is None:
            return outcome
        named = [each for each in outcome.failures if each.clues.bug == bug]
        tested_groups = [group for label, group in self._allowance.tested if label == bug]
        is_retest = all(any(g.includes(each.signature) for g in tested_groups) for each in named)
        if is_retest and not self._can_afford(1, RETEST_SHARE):
            return outcome
        experiment = self._test_name(named, precondition, precondition.removal)

        def tested(failure: RunFailure) -> RunFailure:
            name = "" if experiment.result == "remained" else bug
            return replace(failure, clues=replace(failure.clues, bug=name), experiment=experiment)

        found = [tested(each) if each in named else each for each in outcome.failures]
        if experiment.result != "remained":
            return replace(outcome, failures=found)
        return replace(outcome, failures=found, unknown_cause=None, is_unjudged=False)

    def _test_name(
        self, named: Sequence[RunFailure], precondition: Precondition, removal: RunChange
    ) -> Experiment:
        """Repeat the run without a precondition, and then compare both forms with another seed."""
        bug, spec, faults = named[0].clues.bug, self._outcome.spec, self._original.record.plan
        changed, fewer = removal.applied_to(spec), [*filter(removal.retains, faults)]
        experiment = Experiment("undecided", bug, str(removal))

        def is_unexplained(failure: RunFailure) -> bool:
            if failure.clues.bug == bug:
                return not precondition.may_recur
            return not self._is_accepted(failure)

        for seed in (spec.seed, spec.seed + 1):
            if (repeat := self._repeat(replace(changed, seed=seed), fewer)) is None:
                return experiment
            if any(is_unexplained(f) for each in named for f in repeat.like(each.signature)):
                self._keep_repeat()
                return replace(experiment, result="remained")
            if not all(repeat.is_free_of(each.signature) for each in named):
                return experiment
            experiment = replace(experiment, result="vanished")
            needed = 2 if seed == spec.seed else 1
            if bug in self._allowance.confirmed or not self._can_afford(needed, RETEST_SHARE):
                return experiment
        # A failure that another seed alone removes may have vanished by luck.
        control = self._repeat(replace(spec, seed=spec.seed + 1), faults)
        has_recurred = control and any(each.clues.bug == bug for each in control.outcome.failures)
        return replace(experiment, result="confirmed") if has_recurred else experiment

    # --- unjudged runs

    def _judged(self, outcome: RunSummary) -> RunSummary:
        """Separate the candidates that would excuse a violation from those that would not."""
        violations, excusing, others = self._candidates()
        signatures = {Signature.of(each) for each in violations}
        for repeat in self._repeats_without(excusing, others):
            for violation in violations:
                found = repeat.like(Signature.of(violation))
                if new := next((each for each in found if not self._is_accepted(each)), None):
                    self._keep_repeat()
                    return self._with_failure(outcome, violation, new)
            if all(map(repeat.is_free_of, signatures)):
                break
            if repeat.outcome.failures:
                return outcome
        else:
            return outcome
        # The violation may have vanished by luck, so the excusing events must cause it alone.
        for repeat in self._repeats_without(others, excusing):
            has_recurred = any(map(repeat.has_violation, signatures))
            if has_recurred and all(map(repeat.is_free_of, signatures)):
                return replace(outcome, is_unjudged=False)
            if repeat.outcome.failures:
                break
        return outcome

    def _candidates(self) -> tuple[list[Violation], list[Event], list[Event]]:
        """Return the unjudged violations, their excusing candidates, and the other candidates."""
        checked = self._original
        violations = unjudged_violations(checked)
        found = [
            attribute(v, checked.results, checked.recorded, checked.workload) for v in violations
        ]
        excusing = [event for each in found for event in each.excusing]
        others = [event for each in found for event in each.cause.events if event not in excusing]
        return violations, excusing, others

    def _repeats_without(
        self, removed: Sequence[Event], kept: Sequence[Event]
    ) -> Iterator[_Repeat]:
        """Yield a repeat with the run's seed, and then with another, while the budget lasts."""
        checked, spec = self._original, self._outcome.spec
        plan = plan_without(checked.record.plan, Faults.of(checked.recorded), removed, kept)
        for seed in (spec.seed, spec.seed + 1) if removed and kept else ():
            is_affordable = self._can_afford(1, MAX_SHARE, self._allowance.expected_s)
            if is_affordable and (repeat := self._repeat(replace(spec, seed=seed), plan)):
                yield repeat

    def _with_failure(
        self, outcome: RunSummary, violation: Violation, found: RunFailure
    ) -> RunSummary:
        """Add a violation of the original run that a repeat has shown to be a failure."""
        failure = replace(
            found,
            signature=Signature.of(violation),
            headline=violation_headline(violation, self._original.recorded),
            start_ns=violation.start_ns,
            experiment=Experiment("remained", change="the excusing events removed"),
        )
        return replace(
            outcome,
            verdict=False,
            headline=failure.headline,
            violations=[(violation.claim, violation.kind), *outcome.violations],
            signatures=[failure.signature, *outcome.signatures],
            failures=[failure, *outcome.failures],
            unknown_cause=None,
            is_unjudged=False,
        )


def plan_without(
    plan: Sequence[PlannedFault],
    faults: Iterable[FaultSpan],
    removed: Sequence[Event],
    kept: Sequence[Event],
) -> list[PlannedFault]:
    """Return a run's faults without the causes of some events, but with those of others.

    One fault may both restart a primary and provoke its failover. A pause then leaves only
    the failover, and a brief outage only the restart. Every outage becomes brief then, because
    a later one would provoke the failover instead.
    """
    unwanted = {fault.number for fault in map(_fault_behind, removed) if fault}
    needed = {fault.number for fault in map(_fault_behind, kept) if fault}
    removes_failover, keeps_failover = (None in map(_fault_behind, e) for e in (removed, kept))
    restarts = {e.fault.number: e.node for e in removed if not isinstance(e, Change)}
    harmless = {each.number for each in faults if each.facts.has("momentary", "only-delays")}
    changed = []
    for number, fault in enumerate(plan):
        if keeps_failover and (node := restarts.get(number)):
            changed.append(replace(fault, fault="pause", arguments={"victim": node}))
        elif number in unwanted - needed:
            continue
        elif removes_failover and not keeps_failover and number not in harmless:
            changed.append(replace(fault, until_s=min(fault.until_s, fault.at_s + BRIEF_FAULT_S)))
        else:
            changed.append(fault)
    return changed


def _fault_behind(event: Event) -> FaultSpan | None:
    """Return None for a failover that no fault requested."""
    return event.request if isinstance(event, Change) else event.fault
