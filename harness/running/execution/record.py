"""Builds test.json, the record of a run's configuration and of the servers that it found."""

import time
from datetime import UTC, datetime

import msgspec

from harness.environments.protocol import SimulatesBinaries, runs_models
from harness.history.fault_table import SHADOWABLE
from harness.history.record import (
    DiscoveredServers,
    EnvironmentInfo,
    Promise,
    ResolvedSpec,
    RunRecord,
)
from harness.inputs.credentials import PASSWORD_VARIABLE
from harness.inputs.suggestions import options_of
from harness.judging.requirements import resolve_requirements
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Fault
from harness.running.building.assembly import key_prefix
from harness.running.building.named_checks import survives_node_loss
from harness.running.context import RunContext
from harness.running.execution.clients import client_host
from harness.running.execution.compatibility import compatibility_of
from harness.running.execution.worker import routing_of
from harness.running.resolution.client_kind import client_kind
from harness.running.resolution.resolving import configured_hold_s
from harness.running.resolution.rules import has_short_timeout
from harness.workloads.base import Scripted

# A name for which no target declares a guarantee of its own.
UNLISTED_FAULT = "fault-command"


def build_run_record(run: RunContext, *, started: bool = False) -> RunRecord:
    """Return the content of test.json, as far as it is known.

    Args:
        started: Whether the servers are up, so that their configuration can be included.
    """
    spec, plan, target = run.spec, run.parts.plan, run.target
    remedies = list(target.remedies([*plan.kinds, *_extended_faults(run)]))
    sooner = target.features.sooner
    loss_warning = data_loss_warning(run)
    info, servers = target.describe(), compatibility_of(run)
    if warning := _short_timeout_warning(run):
        info = msgspec.structs.replace(info, warnings=[*info.warnings, warning])
    return RunRecord(
        spec=msgspec.structs.replace(spec, disposable=False),  # a repetition needs new consent
        command=spec.command(),
        faults=plan.kinds,
        plan=list(plan.faults),
        no_room=list(plan.no_room),
        written_victims=None if plan.written_victims is None else list(plan.written_victims),
        operations=None if plan.operations is None else list(plan.operations),
        started=datetime.now(UTC).isoformat(timespec="seconds"),
        target=info if servers is None else servers.describe(info),
        environment=_describe_environment(run),
        versions=run.versions,
        volatile=loss_warning and str(loss_warning),
        compares=_compares_replicas(run),
        prefix=key_prefix(run.env, run.folder.path, run.spec.key_prefix),
        nodes=list(run.env.nodes),
        remedies=[str(each) for each in remedies],
        sooner=str(sooner),
        suggested_options={
            str(each): options_of(each) for each in (loss_warning, *remedies, sooner) if each
        },
        follow_ups=run.follow_ups,
        requirements=resolve_requirements(spec, run.workload, target.features.promises),
        asked=_resolved_spec(run),
        found=_discovered_configuration(run) if started else None,
        password_variables=[PASSWORD_VARIABLE] if run.parts.has_given_password else [],
    )


def start_history_clock(run: RunContext) -> None:
    """Set the history's time zero, and store its wall-clock time for comparison with the logs."""
    run.begin_time()
    now = datetime.now(UTC).astimezone()
    if runs_models(run.env):
        now = datetime.fromtimestamp(run.env.now() / 1e9, UTC)
    elif run.env.simulated:  # real servers log their wall clocks, which the sandbox also gives us
        now = datetime.fromtimestamp(time.time(), UTC)  # noqa: TID251
    record = msgspec.structs.replace(run.folder.read_record(), clients_began=now.isoformat())
    run.folder.write_record(record)


def _describe_environment(run: RunContext) -> EnvironmentInfo:
    """Return the environment's description. With zones, add the host of each client."""
    info = run.env.describe()
    if info.zones is None:
        return info
    routing = routing_of(run.spec, run.target)
    clients = [client_host(run.parts, worker, routing) for worker in range(run.spec.concurrency)]
    return msgspec.structs.replace(info, zones=msgspec.structs.replace(info.zones, clients=clients))


def _short_timeout_warning(run: RunContext) -> str | None:
    """Return a warning if --timeout may end the wait for a write concern before the next fsync."""
    if not run.concern or not client_kind(run.spec).obeys_timeout:
        return None
    if not has_short_timeout(run.spec, run.concern):
        return None
    return (
        f"with --timeout {run.spec.timeout_s:g}, a write may stay unconfirmed unless the server "
        f"syncs every write at once; pass --timeout {run.concern.sufficient_timeout_s:g} or more"
    )


def _resolved_spec(run: RunContext) -> ResolvedSpec:
    parts = {"target": run.target, "environment": run.env, "workload": run.workload}
    # A run that replays a fixed list of operations need not reach the workload's minimum number of
    # successful operations.
    generated = run.parts.plan.operations is None
    features = run.target.features
    usual_failover = "a planned handover" if features.hands_over else "forced"
    return ResolvedSpec(
        classes={name: _class_name(each) for name, each in parts.items()},
        promises=sorted(run.target.features.promises),
        minimum=dict(run.workload.minimum) if generated else {},
        harms={fault.name: fault.traits.harms for fault in run.faults},
        facts={fault.name: declared_facts(fault) for fault in run.faults},
        claims=list(run.workload.claims()),
        invariants=bool(run.target.features.broken_invariant),
        under=_guarantees_by_fault(run),
        protocol=run.parts.protocol,
        unchecked=run.probes.unchecked(),
        fails_over=watches_failovers(run),
        manual_failover=run.target.features.manual_failover or usual_failover,
        failover_timeout_ms=features.failover_timeout_ms or features.takeover_ms,
        reloads=isinstance(run.env, SimulatesBinaries),
        survives_node_loss=survives_node_loss(run.parts),
        configured_hold_s=configured_hold_s(msgspec.structs.asdict(run.spec)),
    )


def watches_failovers(run: RunContext) -> bool:
    """Return whether the check `fails-over` applies.

    Its polling would change the trace of a Python model, and a script records no primaries.
    """
    target = run.target
    if runs_models(run.env) or target.leaderless or isinstance(run.workload, Scripted):
        return False
    return any(target.failover_policy(s) for s in target.topology().shards if len(s.nodes) > 1)


def _guarantees_by_fault(run: RunContext) -> dict[str, Promise]:
    found = {fault.name: _guarantee_under(fault, run) for fault in run.faults}
    return {name: promise for name, promise in found.items() if promise is not None}


def _guarantee_under(fault: Fault, run: RunContext) -> Promise | None:
    """Return the target's guarantee for a fault's name, or else for the fault that it extends."""
    disturbs = fault.traits.known_to_disturb
    general = run.target.promise_under(UNLISTED_FAULT, disturbs)
    if fault.name in SHADOWABLE and fault.name in run.spec.fault_commands:
        return general
    names = filter(None, (fault.name, declared_facts(fault).built_in))
    specific = (run.target.promise_under(name, disturbs) for name in names)
    return next((promise for promise in specific if promise != general), general)


def _extended_faults(run: RunContext) -> list[str]:
    """Return the built-in faults that the plan contains only under other names."""
    kinds = run.parts.plan.kinds
    extended = (declared_facts(fault).built_in for fault in run.faults if fault.name in kinds)
    return [name for name in extended if name and name not in kinds]


def _class_name(instance: object) -> str:
    return f"{type(instance).__module__}:{type(instance).__qualname__}"


def _discovered_configuration(run: RunContext) -> DiscoveredServers:
    target = run.target
    settings = target.features.found_settings
    shards = list(target.topology().shards)
    return DiscoveredServers(
        shards=shards, settings={node: dict(values) for node, values in settings.items()}
    )


def data_loss_warning(run: RunContext) -> str | None:
    """Return why the target may lose data when it is killed.

    Returns None if it cannot lose data, or if no fault of the run kills processes.
    """
    saves = run.target.features.saves_at_shutdown
    kills = any(f.traits.ends_processes and not (f.traits.graceful and saves) for f in run.faults)
    synced = run.concern is not None and run.concern.local  # clients wait for fsync
    return run.target.features.volatile if kills and not synced else None


def _compares_replicas(run: RunContext) -> bool:
    replicated = any(len(shard.nodes) > 1 for shard in run.target.topology().shards)
    offered = "compare_replicas" not in run.probes.unchecked()
    return replicated and offered and not isinstance(run.workload, Scripted)
