"""Selects the checkers that apply to a run."""

from __future__ import annotations

from collections.abc import Mapping

from harness.account.attempts import (
    PipelinesRequests,
    ReportsAttempts,
    change_test,
    known_write_test,
    wait_test,
    write_test,
)
from harness.account.lost_writes import known_lost_writes
from harness.checkers.coverage import Coverage
from harness.checkers.datatypes.expiry import WithoutClockTolerance, has_clock_faults
from harness.checkers.durability.interference import UnrecordedTraffic
from harness.checkers.durability.reloaded_files import RELOAD_CHECK, ReloadedFiles
from harness.checkers.durability.wait_durability import WaitDurability
from harness.checkers.empty_shards import EmptyShardFaults
from harness.checkers.health.availability import Availability
from harness.checkers.health.crashes import Crashes, Invariants, UnexplainedDamage
from harness.checkers.health.exit_code import ExitCode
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
from harness.history.event_types.reloads import FileReloaded
from harness.history.events import ReplicasCompared
from harness.history.record import ResolvedSpec, RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Scope
from harness.inputs.description import REPLICA_PROMISES
from harness.judging.not_recorded import replace_unsupported
from harness.judging.requirements import under_write_concern
from harness.spec import ALL
from harness.violations.checks import CHECKS
from harness.workloads.base import Scripted, Workload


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
    return (
        _true_time_checker(own, recorded)
        | sampled_read_checkers(recorded, promised=replicas_converge)
        | _generic_checkers(workload, recorded, record, scope)
        | _reload_checker(own, recorded)
    )


def _reload_checker(own: Mapping[str, Checker], recorded: Recorded) -> dict[str, Checker]:
    """Return the check of reloaded files, unless the workload has a check with that id."""
    applies = RELOAD_CHECK not in own and recorded.events.of(FileReloaded)
    return {RELOAD_CHECK: ReloadedFiles()} if applies else {}


def _true_time_checker(
    workload_checkers: Mapping[str, Checker], recorded: Recorded
) -> dict[str, Checker]:
    """Return the check `true-time` if the workload uses expiry and faults changed clocks.

    It repeats the expiry check without allowing for the clock faults; see `clock_exemptions`.
    """
    checker = workload_checkers.get("ttl") or workload_checkers.get("exclusive")
    return (
        {"true-time": WithoutClockTolerance(checker)}
        if checker and has_clock_faults(recorded)
        else {}
    )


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
    availability = Availability(
        spec.max_unavailable_s,
        workload.reads,
        workload.keys_of,
        steady=not spec.is_recorded,
        primary_part=workload.primary_part if has_parts else None,
        timed_requests=timed_requests,
        attempts=workload.write_attempts if isinstance(workload, ReportsAttempts) else None,
        lost_writes=lambda run: known_lost_writes(run, workload),
        wrote=known_write_test(workload),
        changed=change_test(workload),
        wait_of=wait_of,
    )
    outages_of = None if spec.is_recorded else availability.write_outages
    recovers = Recovers(spec.max_recovery_s, write_test(workload), workload.reads, outages_of)
    candidates: dict[str, Checker] = {
        "invariants": Invariants(),
        "global-invariants": GlobalInvariants(workload),
        "replies": WellFormedReplies(),
        "demoted": AnsweredByReplica(),
        "copies": ReplicasMatchPrimary(),
        "consumers": ConsumersMatchPrimary(),
        "others": UnrecordedTraffic(),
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
        "application": ExitCode(spec.repeat_s),
    }
    present = {name for name, has in features_of_run(workload, recorded, record).items() if has}
    present |= {getattr(event.what, "NAME", "") for event in recorded.events}
    return {
        name: checker
        for name, checker in candidates.items()
        if not CHECKS[name].when or present.intersection(CHECKS[name].when)
        if _can_check(checker, recorded)
    }


def features_of_run(workload: Workload, recorded: Recorded, record: RunRecord) -> dict[str, bool]:
    """Return whether a run has each feature that `CheckDefinition.when` can name besides events."""
    resolved = record.asked or ResolvedSpec()
    examples = recorded.table.examples()
    # A provider promotes on its own schedule, which `recovers` limits.
    only_requests = record.faults and set(record.faults) <= set(record.spec.requested_failovers)
    return {
        "automatic-failover": bool(resolved.fails_over) and not only_requests,
        "confirmed-everywhere": any(p.done and p.done.everywhere for p in examples),
        "consumer-groups": any(e.what.groups for e in recorded.events.of(ReplicasCompared)),
        "generated-operations": not record.spec.is_recorded,
        "planned-faults": bool(record.faults),
        "reports-invariants": bool(resolved.invariants),
        "unscripted": not isinstance(workload, Scripted),
        "with-application": record.spec.application is not None,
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
