"""Refuses the options that a run can never test, before anything starts.

`judging.selection` selects a run's checks from the events and features of its history. For a gate,
this module passes it the events and features that the run's parts can produce instead. Events that
only a violation produces are left out, because a gate on their check could never pass.
"""

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any, Final

from harness.db import Database
from harness.environments.protocol import CanStart, runs_models
from harness.errors import UsageError
from harness.history.event_types.global_invariants import InvariantsObserved, ReplicationObserved
from harness.history.event_types.redundancy import RedundancySeen
from harness.history.event_types.reloads import FileReloaded
from harness.history.event_types.replica_samples import ReplicasSampled
from harness.history.events import RoutesSeen, Settled, SlotsSeen, StalePrimaryProbes
from harness.judging.requirements import under_write_concern
from harness.judging.selection import (
    CONFIRMED_EVERYWHERE,
    CONSUMER_GROUPS,
    EXPIRY_CHECKS,
    EXPIRY_UNDER_CLOCK_FAULTS,
    EXPLAINED_SILENCE,
    features_of_spec,
    select_common_checks,
)
from harness.nemesis.definition import declared_facts
from harness.results import Run
from harness.running.building.assembly import RunParts
from harness.running.building.named_checks import refuse_missing_faults, refuse_unchecked_model
from harness.running.context import RunContext
from harness.running.execution.auditing import audit, look_for_crashes, probe_nodes, reload_files
from harness.running.execution.driving import drive
from harness.running.execution.record import watches_failovers
from harness.running.execution.replica_reader import samples_replicas
from harness.running.healing import watches_redundancy
from harness.running.phases import Phase, phases_of
from harness.running.resolution.client_kind import client_kind
from harness.violations.checks import CHECKS
from harness.workloads.base import Scripted, Workload

# The events that each phase records if the target's probes provide them.
_PROBE_EVENTS: Final[dict[Phase, tuple[Any, ...]]] = {
    drive: (StalePrimaryProbes,),
    probe_nodes: (SlotsSeen, RoutesSeen),
    audit: (ReplicationObserved,),
    look_for_crashes: (InvariantsObserved,),
    reload_files: (FileReloaded,),
}


def refuse_untestable(parts: RunParts) -> None:
    """Raise `UsageError` for an option that the run can never test."""
    spec = parts.spec
    possible = possible_checks(parts) if spec.gate else set()
    for name in spec.gate:
        if name not in CHECKS:  # a user's check, which `rules.check_workload` has found
            continue
        if reason := CHECKS[name].why_never_fails(spec):
            raise UsageError(f"--gate {name} can never fail, because {reason}")
        if name not in possible:
            applies = CHECKS[name].facts()["Applies"]
            raise UsageError(
                f"--gate {name} can never pass, because this run does not have that check; it "
                f"applies {applies}"
            )
    refuse_unchecked_model(parts)
    refuse_missing_faults(parts)


def possible_checks(parts: RunParts) -> set[str]:
    """Return the ids of the checks that a run has if its operations and faults take effect."""
    run = RunContext(parts, Run(Path()))  # nothing is started or written
    fenced = "fenced" in parts.target.features.promises
    own = under_write_concern(parts.workload.claims(), parts.workload, parts.spec, fenced=fenced)
    features = _possible_features(run, own)
    conditions = {name for name, has in features.items() if has}
    return {*own, *select_common_checks(conditions.union(_possible_events(run)))}


def _possible_features(run: RunContext, own: Collection[str]) -> dict[str, bool]:
    """Predict `features_of_run`."""
    spec, env, workload = run.spec, run.env, run.workload
    is_started = isinstance(env, CanStart)
    has_replicas = _may_have_replicas(run)
    is_scripted = isinstance(workload, Scripted)
    fails_over = watches_failovers(run) if is_started else _may_fail_over(run) and not is_scripted
    offered = {CONFIRMED_EVERYWHERE, CONSUMER_GROUPS}
    if _is_built_in(workload):
        offered &= workload.history_features
    changes_clocks = any(declared_facts(each).has("clock") for each in run.faults)
    return features_of_spec(
        spec,
        workload,
        run.parts.plan.kinds,
        fails_over=fails_over,
        reports_invariants=bool(run.target.features.broken_invariant),
    ) | {
        CONFIRMED_EVERYWHERE: CONFIRMED_EVERYWHERE in offered and is_started and has_replicas,
        CONSUMER_GROUPS: (
            CONSUMER_GROUPS in offered
            and has_replicas
            and "compare_replicas" not in run.probes.unchecked()
        ),
        EXPIRY_UNDER_CLOCK_FAULTS: changes_clocks and any(each in own for each in EXPIRY_CHECKS),
        EXPLAINED_SILENCE: (
            client_kind(spec).is_continuous and not runs_models(env) and env.name != "external"
        ),
    }


def _may_have_replicas(run: RunContext) -> bool:
    """Running servers reveal their replicas only once the run has connected."""
    shards = run.target.topology().shards
    return not isinstance(run.env, CanStart) or any(len(each.nodes) > 1 for each in shards)


def _may_fail_over(run: RunContext) -> bool:
    """Return whether running servers may turn out to have a `Database.failover_policy`."""
    target = run.target
    has_own_policy = type(target).failover_policy is not Database.failover_policy
    return not target.leaderless and (has_own_policy or bool(target.features.failover_ms))


def _possible_events(run: RunContext) -> Iterator[str]:
    """Yield the names of the events that select a check, and that the run's phases can record."""
    phases, of_probes = phases_of(run.parts), run.probes.possible_events()
    for phase, kinds in _PROBE_EVENTS.items():
        if phase in phases:
            yield from (each.NAME for each in kinds if each in of_probes)
    # The built-in workload `register` does not sample the replicas of running servers.
    may_sample = isinstance(run.env, CanStart) or not _is_built_in(run.workload)
    if drive in phases and may_sample and samples_replicas(run) and _may_have_replicas(run):
        yield ReplicasSampled.NAME
    if not isinstance(run.workload, Scripted):  # `refuse_missing_faults` decides about the faults
        yield Settled.NAME
    if watches_redundancy(run):
        yield RedundancySeen.NAME


def _is_built_in(workload: Workload) -> bool:
    return type(workload).__module__.startswith("harness.")
