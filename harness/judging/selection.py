"""Selects the checkers that apply to a run."""

from collections.abc import Collection, Mapping, Set
from typing import Final

from harness.account.attempts import (
    PipelinesRequests,
    change_test,
    known_write_test,
    wait_test,
    write_test,
)
from harness.account.lost_writes import known_lost_writes
from harness.account.write_outages import ReportsOutages
from harness.checkers.coverage import Coverage
from harness.checkers.datatypes.expiry import WithoutClockTolerance, has_clock_faults
from harness.checkers.durability.reloaded_files import RELOAD_CHECK, ReloadedFiles
from harness.checkers.durability.wait_durability import WaitDurability
from harness.checkers.empty_shards import EmptyShardFaults
from harness.checkers.health.availability import Availability
from harness.checkers.health.crashes import Crashes, Invariants, UnexplainedDamage
from harness.checkers.health.failover import FailsOver
from harness.checkers.health.global_invariants import GlobalInvariants
from harness.checkers.health.hangs import Responsive
from harness.checkers.health.performance import Performance
from harness.checkers.health.recovery import Recovers
from harness.checkers.health.recovery_times import Redundancy
from harness.checkers.replication.divergence import ConsumersMatchPrimary, ReplicasMatchPrimary
from harness.checkers.replication.replies import AnsweredByReplica, WellFormedReplies
from harness.checkers.replication.sampled_reads import sampled_read_checkers
from harness.checkers.replication.slots import SlotOwnership
from harness.checkers.replication.split_brain import NoSplitBrain
from harness.checkers.replication.topology import CorrectTopology
from harness.checkers.scope import (
    untested,
)
from harness.checkers.verdict import Checker
from harness.checkers.written_steps import misdirected_steps
from harness.history.events import ReplicasCompared
from harness.history.record import ResolvedSpec, RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Scope
from harness.inputs.description import REPLICA_PROMISES
from harness.judging.not_recorded import replace_unsupported
from harness.judging.own_result import HasOwnResult
from harness.judging.requirements import under_write_concern
from harness.spec import ALL, Spec
from harness.violations.checks import CHECKS
from harness.workloads.base import Scripted, Workload

EXPIRY_CHECKS: Final = ("ttl", "exclusive")
# The features that only a run's history shows. `running.untestable` predicts each of them.
CONFIRMED_EVERYWHERE: Final = "confirmed-everywhere"
CONSUMER_GROUPS: Final = "consumer-groups"
EXPIRY_UNDER_CLOCK_FAULTS: Final = "expiry-under-clock-faults"
EXPLAINED_SILENCE: Final = "explained-silence"


def select_common_checks(conditions: Set[str]) -> set[str]:
    """Return the ids of the checks that the names of a run's events and features select."""
    return {name for name, each in CHECKS.items() if not conditions.isdisjoint(each.when)}


def common_checkers(
    own: Mapping[str, Checker],
    workload: Workload,
    recorded: Recorded,
    record: RunRecord,
    scope: Scope,
) -> dict[str, Checker]:
    """Return the checkers that a run has besides its workload's `own`."""
    promises = (record.asked.promises or ()) if record.asked else ()
    replicas_converge = any(name in promises for name in REPLICA_PROMISES)
    candidates = (
        _true_time_checker(own)
        | sampled_read_checkers(recorded, promised=replicas_converge)
        | _generic_checkers(workload, recorded, record, scope)
        | ({} if RELOAD_CHECK in own else {RELOAD_CHECK: ReloadedFiles()})
    )
    if isinstance(workload, HasOwnResult):
        candidates = workload.with_own_checkers(candidates, record.spec)
    features = features_of_run(own, workload, recorded, record)
    conditions = {name for name, has in features.items() if has}
    conditions |= {getattr(event.what, "NAME", "") for event in recorded.events}
    selected = select_common_checks(conditions)
    return {
        name: checker
        for name, checker in candidates.items()
        if name in selected and _can_check(checker, recorded)
    }


def _true_time_checker(workload_checkers: Mapping[str, Checker]) -> dict[str, Checker]:
    """Return the check `true-time` if the workload uses expiry.

    It repeats the expiry check without allowing for the clock faults; see `clock_exemptions`.
    """
    checker = next(filter(None, map(workload_checkers.get, EXPIRY_CHECKS)), None)
    return {"true-time": WithoutClockTolerance(checker)} if checker else {}


def _generic_checkers(
    workload: Workload, recorded: Recorded, record: RunRecord, scope: Scope
) -> dict[str, Checker]:
    """Return the checks and measurements that are independent of the workload."""
    spec = record.spec
    wait_checker = WaitDurability(
        _faults_that_harm("memory", record), _faults_that_harm("slots", record)
    )
    resolved = record.asked or ResolvedSpec()
    empty_shards = EmptyShardFaults(recorded, workload.reads)
    has_parts = type(workload).primary_part is not Workload.primary_part
    has_loss = spec.max_loss_s is not None and bool(known_lost_writes(recorded, workload))
    wait_of, timed_requests = wait_test(workload), workload.timed_requests
    program = workload if isinstance(workload, ReportsOutages) else None
    availability = Availability(
        spec.max_unavailable_s,
        workload.reads,
        workload.keys_of,
        steady=not spec.is_recorded,
        primary_part=workload.primary_part if has_parts else None,
        timed_requests=timed_requests,
        outages=program.write_outages if program else None,
        program_outage=program.longest_without_kept_write if program else None,
        lost_writes=lambda run: known_lost_writes(run, workload),
        wrote=known_write_test(workload),
        changed=change_test(workload),
        wait_of=wait_of,
    )
    outages_of = None if spec.is_recorded else availability.write_outages
    recovers = Recovers(spec.max_recovery_s, write_test(workload), workload.reads, outages_of)
    return {
        "invariants": Invariants(),
        "global-invariants": GlobalInvariants(workload),
        "replies": WellFormedReplies(),
        "demoted": AnsweredByReplica(),
        "copies": ReplicasMatchPrimary(),
        "consumers": ConsumersMatchPrimary(),
        "slots": SlotOwnership(),
        "routes": CorrectTopology(),
        "one-primary": NoSplitBrain(),
        "waited": wait_checker,
        "crashes": Crashes(),
        "damage": UnexplainedDamage(_faults_that_harm("disks", record)),
        "responsive": Responsive(),
        "fails-over": FailsOver(),
        "recovers": recovers,
        "redundancy": Redundancy(spec.max_degraded_s),
        "coverage": Coverage(
            minimum=workload.minimum if resolved.minimum is None else resolved.minimum,
            faults=_required_faults(record),
            random_faults=spec.nemesis == ALL,
            final=workload.final() is not None,
            min_ok=spec.require_ok,
            min_faults=spec.require_faults,
            tested=scope,
            untested=[
                *untested(scope, record, has_loss=has_loss),
                *empty_shards.untested(),
                *misdirected_steps(recorded, record),
            ],
        ),
        "availability": availability,
        "performance": Performance(
            spec.max_p99_s,
            workload.reads,
            workload.keys_of,
            wait_of,
            timed_requests,
            workload.connection_of if isinstance(workload, PipelinesRequests) else None,
        ),
    }


def features_of_run(
    own: Collection[str], workload: Workload, recorded: Recorded, record: RunRecord
) -> dict[str, bool]:
    """Return whether a run has each feature that `CheckDefinition.when` can name besides events."""
    resolved = record.asked or ResolvedSpec()
    examples = recorded.table.examples()
    checks_expiry = any(name in own for name in EXPIRY_CHECKS)
    return features_of_spec(
        record.spec,
        workload,
        record.faults,
        fails_over=bool(resolved.fails_over),
        reports_invariants=bool(resolved.invariants),
    ) | {
        CONFIRMED_EVERYWHERE: any(p.done and p.done.everywhere for p in examples),
        CONSUMER_GROUPS: any(e.what.groups for e in recorded.events.of(ReplicasCompared)),
        EXPIRY_UNDER_CLOCK_FAULTS: checks_expiry and has_clock_faults(recorded),
        EXPLAINED_SILENCE: Responsive.applies_to(recorded),
    }


def features_of_spec(
    spec: Spec,
    workload: Workload,
    faults: Collection[str],
    *,
    fails_over: bool,
    reports_invariants: bool,
) -> dict[str, bool]:
    """Return the part of `features_of_run` that is known before a run starts."""
    # A provider promotes on its own schedule, which `recovers` limits.
    only_requests = faults and set(faults) <= set(spec.requested_failovers)
    return {
        "automatic-failover": fails_over and not only_requests,
        "every-run": True,
        "generated-operations": not spec.is_recorded,
        "planned-faults": bool(faults),
        "reports-invariants": reports_invariants,
        "unscripted": not isinstance(workload, Scripted),
        "with-application": spec.application is not None,
    }


def _can_check(checker: Checker, recorded: Recorded) -> bool:
    """Return whether a history has a checker's input, which depends on how the run went."""
    return not hasattr(checker, "applies_to") or checker.applies_to(recorded)


def checkers_of_workload(
    workload: Workload, recorded: Recorded, record: RunRecord
) -> dict[str, Checker]:
    """Return the workload's checkers that apply to a history."""
    checkers = {
        name: checker
        for name, checker in replace_unsupported(workload.claims(), recorded).items()
        if _can_check(checker, recorded)
    }
    return under_write_concern(checkers, workload, record.spec, fenced=recorded.fenced)


def _faults_that_harm(resource: str, record: RunRecord) -> list[str]:
    """Return the planned fault kinds that can damage `resource`: `disks`, `memory` or `slots`."""
    harms = record.asked.harms if record.asked is not None else {}
    return [kind for kind in record.faults if resource in harms.get(kind, ())]


def _required_faults(record: RunRecord) -> list[str]:
    """Return the fault kinds that must have an effect for the run to be valid.

    These are the planned kinds, and the requested kinds that did not fit into the time limit. With
    `--nemesis all`, kinds that did not fit are not required.
    """
    unscheduled = record.no_room if record.spec.nemesis != ALL else []
    return [*record.faults, *unscheduled]
