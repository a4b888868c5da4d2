"""Answers which event caused a violation, and whether the target's design allows that.

Hunts, minimization, warnings, advice and the page of a minimized run all read `attribute`. The
answer decides no verdict, so it may load the target's class. See docs/design/failover-rules.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.loss_causes import Cause, Event
from harness.account.primary_changes import Change, PrimaryChanges
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.checkers.replication.failover_promises import REPLICATION_FAILOVER, loses_no_write
from harness.errors import UsageError
from harness.history.recorded import Recorded
from harness.history.results import Design, Results
from harness.judging.missing_writes import ViolationCause, cause_of
from harness.judging.restarts import restart_explains
from harness.judging.violations import Violation
from harness.spec import NONE, Spec
from harness.violations.wording import node_of

if TYPE_CHECKING:
    from harness.hunting import Hunting, RunFacts

STICKY_CLIENTS: Final = "stubborn"


class Attribution(NamedTuple):
    """The cause of a violation, and what the target's design says about it.

    Attributes:
        broken_promises: The planned failovers among the events, if they must cause no such thing.
    """

    found: ViolationCause
    design: Design
    broken_promises: Sequence[Change] = ()

    @property
    def cause(self) -> Cause:
        return self.found.cause


def attribute(
    violation: Violation, results: Results, recorded: Recorded, spec: Spec | None = None
) -> Attribution:
    """Return the event behind a violation of a run, and whether the design allows the violation.

    Candidates that disagree about the design leave it undecided. Exceeding a limit is never
    allowed; pass a `spec` without that limit to ask about the loss itself.
    """
    from harness.hunting import RunFacts, hunt_config_of  # too slow to import for `harness check`

    found, record = cause_of(violation, recorded), recorded.record
    if violation.claim == OBSERVER_CHECK:
        return Attribution(found, Design.BUG)  # its rules already allow for the faults
    if record is None:
        return Attribution(found, Design.UNDECIDED)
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
    of_event = _weaknesses(hunting, per_event=True)
    allowed = [
        event not in planned
        and of_event.excuses(violation.claim, _facts_of(event, found, run, recorded), lost=lost)
        for event in found.cause.events
    ]
    if not any(allowed):
        return Attribution(found, Design.BUG, planned)
    return Attribution(found, Design.ALLOWED if all(allowed) else Design.UNDECIDED, planned)


def _weaknesses(hunting: Hunting, *, per_event: bool) -> Hunting:
    return replace(hunting, weaknesses=[w for w in hunting.weaknesses if w.per_event is per_event])


def _facts_of(event: Event, found: ViolationCause, run: RunFacts, recorded: Recorded) -> RunFacts:
    """Return the facts of a run in which only this event and its preconditions had occurred."""
    spec = run.spec if found.is_confirmed else replace(run.spec, write_concern=NONE)
    if isinstance(event, Change):
        since = 0 if found.write is None else found.write.written.sent
        faults = PrimaryChanges.of(recorded).faults_that_emptied(event, since)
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
        spec=spec,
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
