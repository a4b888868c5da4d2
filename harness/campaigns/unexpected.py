"""Separates the violations that hunts and shrinking look for from failures by design."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.primary_changes import Change, PrimaryChanges, Restart
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.checkers.replication.failover_promises import FailoverPromises
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.hunting import Hunting, RunFacts, hunt_config_of
from harness.judging.attribution import Causes, causes_of, is_ruled_out
from harness.judging.failures import failures
from harness.judging.restarts import restart_explains
from harness.judging.violations import Violation
from harness.pipeline import CheckedRun
from harness.spec import FLAGS, NONE
from harness.verdicts import UNKNOWN, Valid


def requested_checks(results: Results, fixed: Collection[str] | None) -> set[str]:
    """Return the checks that the user's options require, as opposed to generated options.

    `fixed` names the fields of the spec that the user chose; None means all.
    """
    requested = results.requirements.requested if results.requirements else {}
    generated = {f"--{FLAGS[name]}" for name in FLAGS if fixed is not None and name not in fixed}
    return {name for name, options in requested.items() if generated.isdisjoint(options.split())}


def unexpected_violations(
    judged: CheckedRun, fixed: Collection[str] | None = None
) -> list[Violation]:
    """Return a run's violations, the most severe first, except those that the target's design
    allows or may allow.

    The `requested_checks` never fail by design.
    """
    requested = requested_checks(judged.results, fixed)
    found = failures(judged.results, judged.recorded)
    return [each for each in found if each.claim in requested or not is_by_design(each, judged)]


def is_by_design(violation: Violation, judged: CheckedRun) -> bool:
    """Return whether the target's design allows a violation, or may allow it."""
    return judge_by_design(violation, judged) is not False


def unjudged_violations(judged: CheckedRun) -> list[Violation]:
    """Return the violations whose cause may be an event that excuses them, or one that does not."""
    found = failures(judged.results, judged.recorded)
    return [each for each in found if judge_by_design(each, judged) == UNKNOWN]


def count_judged_changes(judged: CheckedRun) -> int:
    """Return the number of a run's promotions, if its target's design is applied to each."""
    spec = judged.record.spec
    if not any(each.per_event for each in hunt_config_of(spec.target, spec.program).weaknesses):
        return 0
    return sum(each.new is not None for each in PrimaryChanges.of(judged.recorded).changes)


def judge_by_design(violation: Violation, judged: CheckedRun) -> Valid:
    """Return whether the target's design allows a violation; unknown if its cause is unclear."""
    if violation.claim == OBSERVER_CHECK:
        return False  # its rules already allow for the faults
    results, spec = judged.results, judged.record.spec
    hunting = hunt_config_of(spec.target, spec.program)
    of_run, of_event = (
        replace(hunting, weaknesses=[w for w in hunting.weaknesses if w.per_event is per_event])
        for per_event in (False, True)
    )
    failovers = (results.tested.failovers if results.tested else None) or ()
    lost = violation.rank == "lost"
    run = RunFacts(
        spec=spec,
        injections=[(each.fault, each.details) for each in Faults.of(judged.recorded)],
        failovers=[(each.old, each.new) for each in failovers],
        # Other violations, such as a wrong total, can appear long after the loss that caused them.
        restart_involved=not lost or restart_explains(violation, judged.recorded),
        settings=judged.record.target.common_settings,
    )
    if of_run.excuses(violation.claim, run, lost=lost):
        return True
    return bool(of_event.weaknesses) and _judge_by_events(violation, of_event, run, judged)


def _judge_by_events(
    violation: Violation, hunting: Hunting, run: RunFacts, judged: CheckedRun
) -> Valid:
    recorded, lost = judged.recorded, violation.rank == "lost"
    if lost and OBSERVER_CHECK not in judged.results.claims and _breaks_a_promise(judged):
        return False  # a check lists only a sample of the lost writes
    causes = causes_of(violation, recorded)
    allowed = [
        hunting.excuses(violation.claim, _facts_of(event, causes, run, recorded), lost=lost)
        and not (isinstance(event, Change) and is_ruled_out(violation, event, recorded))
        for event in causes.events
    ]
    if not any(allowed) or not lost:
        return any(allowed)
    # Most writes are lost in the first promotion that follows them, if they are lost at all.
    is_first_allowed = next(
        is_allowed
        for event, is_allowed in zip(causes.events, allowed, strict=True)
        if is_allowed or isinstance(event, Change)
    )
    return is_first_allowed or UNKNOWN


def _breaks_a_promise(judged: CheckedRun) -> bool:
    promises = FailoverPromises(judged.recorded, judged.workload)
    return any(each.violation for each in promises.evaluate())


def _facts_of(
    event: Change | Restart, causes: Causes, run: RunFacts, recorded: Recorded
) -> RunFacts:
    """Return the facts of a run in which only this event and its preconditions had occurred."""
    spec = run.spec if causes.is_confirmed else replace(run.spec, write_concern=NONE)
    since = 0 if causes.write is None else causes.write.sent
    if isinstance(event, Change):
        faults = PrimaryChanges.of(recorded).faults_that_emptied(event, since)
        injections = [(each.fault, each.details) for each in faults]
        failovers = [(event.old or "", event.new or "")]
        return replace(
            run, spec=spec, injections=injections, failovers=failovers, restart_involved=False
        )
    earlier = Faults.of(recorded).possibly_active(0, event.latest)
    changed = earlier.where(
        lambda f: f.facts.keeps_memory and f.facts.has("reconfigures", "reshards")
    )
    injections = [(each.fault, each.details) for each in changed]
    injections.append((event.fault.fault, {**event.fault.details, "was_primary": True}))
    return replace(run, spec=spec, injections=injections, failovers=[], restart_involved=True)
