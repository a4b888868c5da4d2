"""Answers which event caused a violation, and whether the target's design allows that.

Hunts, minimization, warnings, advice and the page of a minimized run all read `attribute`. The
answer decides no verdict, so it may load the target's class. See docs/design/failover-rules.md.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from harness.account.attempts import DescribesWrites
from harness.account.faults import Faults
from harness.account.loss_causes import Cause, Event
from harness.account.primary_changes import Change, PrimaryChanges
from harness.checkers.datatypes.queue import ELEMENT_LOST
from harness.checkers.durability.reloaded_files import RELOAD_CHECK
from harness.checkers.health.failover import is_forbidden_by_settings
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.checkers.replication.failover_promises import (
    REPLICATION_FAILOVER,
    FailoverPromises,
    loses_no_write,
)
from harness.errors import UsageError
from harness.history.recorded import Recorded
from harness.history.results import Design, Results
from harness.history.values.keyed_values import key_of
from harness.judging.clock_exemptions import is_due_to_clock_fault
from harness.judging.missing_writes import ViolationCause, cause_of
from harness.judging.restarts import restart_explains, settings_allow_loss
from harness.judging.violations import Violation, violations
from harness.spec import NONE, Spec
from harness.violations.wording import node_of

if TYPE_CHECKING:
    from harness.hunting import Hunting, RunFacts

STICKY_CLIENTS: Final = "stubborn"


class Attribution(NamedTuple):
    """The cause of a violation, and what the target's design says about it.

    Attributes:
        broken_promises: The planned failovers among the events, if they must cause no such thing.
        excusing: The events that would allow the violation if they had caused it.
    """

    found: ViolationCause
    design: Design
    broken_promises: Sequence[Change] = ()
    excusing: Sequence[Event] = ()

    @property
    def cause(self) -> Cause:
        return self.found.cause


def attribute(
    violation: Violation,
    results: Results,
    recorded: Recorded,
    workload: DescribesWrites | None = None,
    *,
    spec: Spec | None = None,
) -> Attribution:
    """Return the event behind a violation of a run, and whether the design allows the violation.

    Candidates that disagree about the design leave it undecided. Exceeding a limit is never
    allowed; pass a `spec` without that limit to ask about the loss itself.

    Args:
        workload: The run's workload, which lists the lost writes that no violation shows.
    """
    found = _attribute_alone(violation, results, recorded, workload, spec)
    if found.design is not Design.BUG or violation.id != ELEMENT_LOST.id:
        return found
    # The check lists all missing elements, although each pop without a reply may have taken one.
    has_open_pops = results.claims[violation.claim].evidence.get("pops_unknown")
    open_pops = _open_pops(violation.key, recorded) if has_open_pops else 0
    siblings = (
        each
        for each in (violations(results, recorded) if open_pops else ())
        if (each.claim, each.id, each.key) == (violation.claim, violation.id, violation.key)
    )
    designs = [_attribute_alone(e, results, recorded, workload, spec).design for e in siblings]
    bugs = designs.count(Design.BUG)
    may_be_taken = bugs < len(designs) and bugs <= open_pops
    return found._replace(design=Design.UNDECIDED) if may_be_taken else found


def _open_pops(queue: object, recorded: Recorded) -> int:
    """Return the number of pops from one queue whose outcome is unknown."""
    pops = recorded.primary_table.where(lambda p: p.invoke.f == "pop" and p.type == "info")
    return sum(key_of(each.invoke) == queue for each in pops)


def _attribute_alone(
    violation: Violation,
    results: Results,
    recorded: Recorded,
    workload: DescribesWrites | None,
    spec: Spec | None,
) -> Attribution:
    from harness.hunting import RunFacts, hunt_config_of  # too slow to import for `harness check`

    found, record = cause_of(violation, recorded), recorded.record
    if violation.claim in (OBSERVER_CHECK, RELOAD_CHECK):
        return Attribution(found, Design.BUG)  # these checks already allow for the faults
    if is_due_to_clock_fault(results.claims.get(violation.claim)):
        return Attribution(found, Design.ALLOWED)  # no lease survives a wrong clock
    if record is None:
        return Attribution(found, Design.UNDECIDED)
    if is_forbidden_by_settings(results.claims.get(violation.claim), recorded):
        return Attribution(found, Design.ALLOWED)
    try:
        hunting = hunt_config_of(record.spec.target, record.spec.program)
    except UsageError:  # the target of a stored run is not installed
        return Attribution(found, Design.UNDECIDED)
    lost = violation.rank == "lost"
    failovers = (results.tested.failovers if results.tested else None) or ()
    run = RunFacts(
        spec=spec or record.spec,
        injections=[(each.fault, each.details) for each in Faults.of(recorded)],
        failovers=[(each.old, each.new) for each in failovers],
        # Other violations, such as a wrong total, can appear long after the loss that caused them.
        restart_involved=not lost or restart_explains(found, recorded),
        settings=record.target.common_settings,
    )
    if _weaknesses(hunting, per_event=False).excuses(violation.claim, run, lost=lost):
        return Attribution(found, Design.ALLOWED)
    changes = (each for each in found.cause.events if isinstance(each, Change))
    planned = [each for each in changes if _is_ruled_out(violation, each, found.cause, recorded)]
    by_event = [
        (event, Design.BUG if event in planned else answer)
        for event in found.cause.events
        for answer in _answers(violation, event, found, hunting, run, recorded)
    ]
    answers = {answer for _, answer in by_event}
    design = Design.UNDECIDED if len(answers) > 1 else next(iter(answers), Design.BUG)
    # A check lists only a sample of the lost writes. In real time, no rule reports the others.
    is_sample = lost and OBSERVER_CHECK not in results.claims and bool(hunting.weaknesses)
    if design is not Design.BUG and is_sample and workload is not None:
        promises = FailoverPromises(recorded, workload)
        design = Design.BUG if any(each.violation for each in promises.evaluate()) else design
    return Attribution(found, design, planned, [e for e, a in by_event if a is Design.ALLOWED])


def _answers(
    violation: Violation,
    event: Event,
    found: ViolationCause,
    hunting: Hunting,
    run: RunFacts,
    recorded: Recorded,
) -> Iterator[Design]:
    """Yield the design's answer about one event: two if the write may or may not be confirmed."""
    record, lost = recorded.record, violation.rank == "lost"
    assert record is not None
    # A successor that lacks an earlier write is no stale primary, even if the write reappears.
    write = found.write
    if isinstance(event, Change) and write is not None and write.missed is not None:
        lost |= write.missed.node == event.new and write.written.answered < event.latest
    # No weakness can name a user's command, or know what a pod's controller does.
    is_foreign = not isinstance(event, Change) and (
        not hunting.weaknesses or event.fault.facts.is_opaque or event.fault.facts.has("gradual")
    )
    if lost and is_foreign and settings_allow_loss(record):
        yield Design.ALLOWED
    elif not hunting.weaknesses:
        claims_safety = recorded.fenced or record.spec.consistency or record.target.consistency
        is_about_data = lost or found.write is not None
        yield Design.UNDECIDED if is_about_data and not claims_safety else Design.BUG
    else:
        weaknesses, facts = (
            _weaknesses(hunting, per_event=True),
            _facts_of(event, found, run, recorded),
        )
        unconfirmed = replace(facts, spec=replace(facts.spec, write_concern=NONE))
        cases = {True: [facts], False: [unconfirmed], None: [facts, unconfirmed]}
        for each in cases[found.is_confirmed] if lost or found.write else [unconfirmed]:
            is_excused = weaknesses.excuses(violation.claim, each, lost=lost)
            yield Design.ALLOWED if is_excused else Design.BUG


def _weaknesses(hunting: Hunting, *, per_event: bool) -> Hunting:
    return replace(hunting, weaknesses=[w for w in hunting.weaknesses if w.per_event is per_event])


def _facts_of(event: Event, found: ViolationCause, run: RunFacts, recorded: Recorded) -> RunFacts:
    """Return the facts of a run in which only this event and its preconditions had occurred."""
    if isinstance(event, Change):
        since = 0 if found.write is None else found.write.written.sent
        faults = PrimaryChanges.of(recorded).faults_that_emptied(event, since, found.slots)
        failovers = [(event.old or "", event.new or "")]
    else:
        earlier = Faults.of(recorded).possibly_active(0, event.stopped)
        faults = [
            *earlier.where(
                lambda f: f.facts.keeps_memory and f.facts.has("reconfigures", "reshards")
            )
        ]
        failovers = [("", event.node or "")] if found.cause.has_second_primary else []
    injections = [(each.fault, each.details) for each in faults]
    if not isinstance(event, Change):
        injections.append((event.fault.fault, {**event.fault.details, "was_primary": True}))
    return replace(
        run,
        injections=injections,
        failovers=failovers,
        restart_involved=not isinstance(event, Change),
    )


def _is_ruled_out(violation: Violation, change: Change, cause: Cause, recorded: Recorded) -> bool:
    """Return whether a promotion was a planned failover that must not cause such a violation."""
    if cause.has_second_primary or not loses_no_write(change, recorded):
        return False
    # Only FAILOVER demotes the old primary before clients are sent to the new primary.
    is_sticky = recorded.record is not None and recorded.record.spec.clients == STICKY_CLIENTS
    if violation.rank == "lost" or (change.command == REPLICATION_FAILOVER and not is_sticky):
        return True
    # An application may write what it has read at the old primary.
    if violation.wrong is None or recorded.is_traffic:
        return False
    shown = [violation.wrong] if violation.type.missing else [o.index for o in violation.operations]
    pairs = (recorded.by_index[index] for index in shown)
    return not any(
        node_of(each) in (change.old, None) and each.outcome.time >= change.earliest
        for each in pairs
    )
