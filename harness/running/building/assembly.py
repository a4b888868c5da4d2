"""Creates the parts of a run from its spec: environment, target, workload and fault plan."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from harness.client import WriteConcern
from harness.db import Database, TargetOptions
from harness.environments.external import parse_nodes
from harness.environments.guard import clean_earlier_runs
from harness.environments.pods import ManagesPods
from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.protocol import (
    CanReplay,
    CanStart,
    Environment,
    EnvironmentClass,
    EnvironmentOptions,
    HasMonitors,
    Preloads,
)
from harness.errors import HarnessError, UsageError, WrongTarget, redacting_errors
from harness.history.record import Plan
from harness.host import Address
from harness.inputs.addresses import format_server_addresses
from harness.inputs.credentials import Credentials
from harness.inputs.known_secrets import learn, learn_environment
from harness.inputs.password_command import PasswordCommand
from harness.inputs.redacted_log import redact_logs
from harness.inputs.refused_logins import RefusedLogins
from harness.inputs.stored_secrets import with_secrets
from harness.inputs.unknown_names import UnknownName
from harness.nemesis.disk import needs_disk_library
from harness.nemesis.protocol import Fault
from harness.nemesis.system import System
from harness.running.building.limit_plan import plan_for_limits
from harness.running.building.plan import (
    check_operations,
    complete_plan,
    generate_plan,
    read_whole_plan,
)
from harness.running.building.written_plan import with_literal_victims
from harness.running.execution.driver_worker import DriverProcess, DriverWorker
from harness.running.execution.worker import Worker, WorkerOptions, routing_of
from harness.running.resolution import rules
from harness.running.resolution.client_kind import WorkloadFactory, client_kind
from harness.running.resolution.resolving import (
    Resolved,
    make_workload,
    named_faults,
    registered_faults,
    resolve,
)
from harness.spec import ALL, NONE, Spec
from harness.workloads.base import Workload

VALIDATED_INTERVALS = 100  # bounds the plan that is generated only to validate a spec
WorkerType = Callable[[Database, Workload, WorkerOptions], Worker]


@dataclass(frozen=True, kw_only=True)
class RunParts:
    """The objects that make up a run.

    Attributes:
        spec: The run's settings. Includes any generated simulator configuration, and names the
            target that matches the servers that were discovered.
        prefix: The prefix of every key.
        faults: One instance of each kind of fault in the plan.
        concern: The acknowledgements required for each write.
        has_given_password: Whether the user passed a password, which a repetition needs again.
        has_generated_plan: Whether the plan comes from the seed, so that its shards are open.
    """

    spec: Spec
    env: Environment
    target: Database
    workload: Workload
    prefix: str
    protocol: str
    worker: WorkerType
    system: System[Any, Any]
    plan: Plan
    faults: Sequence[Fault]
    concern: WriteConcern | None
    has_given_password: bool = False
    has_generated_plan: bool = False

    @property
    def credentials(self) -> Credentials:
        """The login of the servers, which may come from a command or from a Kubernetes Secret."""
        return self.target.options.credentials


def assemble(
    spec: Spec,
    folder: Path,
    *,
    password: str | None = None,
    plan: Plan | None = None,
    trace: Path | None = None,
) -> RunParts:
    """Resolve a spec and build its parts, but start nothing. Raises `UsageError`.

    Args:
        folder: The run's results folder.
        plan: The fault plan to use instead of the spec's own.
        trace: The file for the trace of a simulated run.
    """
    spec, plan = with_secrets((spec, plan))
    learn([password])
    learn_environment()
    spec.without_secrets()  # learns the secrets of the options
    with redacting_errors():
        parts = _assemble(spec, folder, password, plan, trace)
    learn([parts.credentials.password, parts.credentials.sentinel_password])
    return replace(parts, has_given_password=bool(password) and spec.password_command is None)


@contextlib.contextmanager
def redacting_run(folder: Path) -> Iterator[None]:
    """Redact the error of a run, and the logs that its programs have written by themselves."""
    with redacting_errors():
        try:
            yield
        finally:
            redact_logs(folder / "logs")


def _assemble(
    spec: Spec, folder: Path, password: str | None, plan: Plan | None, trace: Path | None
) -> RunParts:
    where = "the plan"
    if plan is None and spec.plan is not None:
        plan, where = with_secrets(read_whole_plan(Path(spec.plan))), f"--plan {spec.plan}"
    try:
        resolved = resolve(spec, password, None if plan is None else plan.faults)
    except UnknownName as e:
        raise _narrowed_to_target(e, spec, folder, password) from None
    try:
        return build(resolved, folder, plan, where, trace)
    except WrongTarget as e:
        model = {"consistency": e.changes.get("consistency")}
        if spec.consistency or not client_kind(resolved.spec).can_suggest(model):
            e.changes.pop("consistency", None)
        if (right := spec.changed(**e.changes)) is None:
            raise
        raise UsageError(f"{e}. Run: {right.command()}") from None


def build(
    resolved: Resolved, folder: Path, plan: Plan | None, where: str, trace: Path | None
) -> RunParts:
    """Create the parts of a run. Raises `UsageError`, in which `where` names the plan."""
    spec, fixed_faults = resolved.spec, None if plan is None else plan.faults
    if attaches(resolved.environment):
        resolved = replace(resolved, credentials=_attached_login(resolved))
    env = _create_environment(
        resolved, folder, faults=fixed_faults is not None or spec.nemesis != NONE, trace=trace
    )
    client_kind(spec).prepare_environment(env, folder)
    # Servers that the harness starts do not use TLS, even if their clients connect with TLS.
    if isinstance(env, CanStart):
        resolved = replace(resolved, credentials=replace(resolved.credentials, tls=False))
    if isinstance(env, ManagesPods):  # passwords may come from Secrets
        resolved = replace(resolved, credentials=env.given.credentials)
    if isinstance(env, HasMonitors) and env.monitors:
        resolved = resolved.with_sentinels()
    spec = resolved.spec
    target = _create_database(resolved, env, folder)
    client_kind(spec).prepare_target(env, target)
    moves_slots = spec.nemesis != ALL and any(
        f.traits.moves_slots for f in resolved.faults.values()
    )
    workload = _checked_workload(
        resolved, env, target, folder, moving=moves_slots, fault_free=not fixed_faults
    )
    if resolved.concern is not None and isinstance(env, CanStart):
        rules.check_replicas(spec, resolved.concern, target)
    any_node = routing_of(spec, target) == "any"
    prefix = key_prefix(env, folder, spec.key_prefix)
    system = System(
        env,
        target,
        spec.beyond_tolerance,
        any_node=any_node,
        concurrency=spec.concurrency,
        filler_prefix=None if workload.sees_all_keys else f"{prefix}filler:",
        knows_keys=type(workload).keys_of is not Workload.keys_of,
    )
    if fixed_faults is None:
        named = list(resolved.faults.values())
        full_plan = plan_for_limits(
            resolved,
            system,
            lambda each: generate_plan(each, system, named, workload.depends_on),
        )
    else:
        full_plan = complete_plan(fixed_faults, spec, system, resolved.faults, where)
    if plan is not None and plan.written_victims is not None:
        full_plan = with_literal_victims(full_plan, plan.faults, system, where)
    if plan is not None and plan.operations is not None:
        check_operations(plan.operations, spec, where)
        full_plan = msgspec.structs.replace(full_plan, operations=plan.operations)
    if plan is not None:
        full_plan = msgspec.structs.replace(
            full_plan, is_final=plan.is_final, overtime_faults=plan.overtime_faults
        )
    faults = [resolved.faults[kind] for kind in full_plan.kinds]
    rules.check_faults(spec, faults)
    _intercept_system_calls(env, target, faults, full_plan)
    return RunParts(
        spec=spec,
        env=env,
        target=target,
        workload=workload,
        system=system,
        plan=full_plan,
        has_generated_plan=plan is None,
        faults=faults,
        concern=resolved.concern,
        prefix=prefix,
        protocol=resolved.protocol,
        worker=_worker_type(resolved, env, folder),
    )


def validate_variant(parts: RunParts, spec: Spec, folder: Path) -> None:
    """Raise `UsageError` unless a run's target and environment can also run `spec`.

    The spec may differ in its workload, faults and timing. Nothing is started or contacted.
    """
    workload = parts.workload
    if spec.workload != parts.spec.workload:
        workload = _checked_workload(
            resolve(spec, plan=()),
            parts.env,
            parts.target,
            folder,
            moving=any(f.traits.moves_slots for f in parts.faults),
            fault_free=not parts.faults,
        )
    if spec.plan is None and spec.nemesis != ALL:
        enough_s = VALIDATED_INTERVALS * max(spec.fault_interval_s, spec.rest_s or 0, 0.3)
        spec = spec.changed(**spec.lasting(min(spec.time_limit_s, enough_s))) or spec
        faults = named_faults(spec)
        # `generate_plan` would construct the target in other environments to explain a refusal.
        for fault in faults:
            if reason := fault.available(parts.target, parts.env):
                raise UsageError(reason)
        if generate_plan(spec, parts.system, faults, workload.depends_on).no_room:
            raise UsageError(f"the run is too short for --nemesis {spec.nemesis}")


def _narrowed_to_target(
    error: UnknownName, spec: Spec, folder: Path, password: str | None
) -> UnknownName:
    """Return an error that suggests only the workloads or faults that suit the spec's target."""
    suitable = []
    if error.kind == "workload":
        for name in error.known:
            with contextlib.suppress(HarnessError):
                variant = resolve(msgspec.structs.replace(spec, workload=name), password, ()).spec
                suitable += [name] if client_kind(variant).can_suggest({"workload": name}) else []
    # Creating the target of running servers would connect to them, only to report a typo.
    elif error.kind == "fault" and not spec.addresses:
        with contextlib.suppress(HarnessError):
            resolved = resolve(spec, password, ())
            env = _create_environment(resolved, folder, faults=True, trace=None)
            client_kind(resolved.spec).prepare_environment(env, folder)
            target = _create_database(resolved, env, folder)
            faults = registered_faults(error.known)
            suitable = [fault.name for fault in faults if fault.available(target, env) is None]
            suitable += [*spec.fault_commands, ALL, NONE]
    return UnknownName(error.kind, error.name, suitable, spec.system) if suitable else error


def _intercept_system_calls(
    env: Environment, target: Database, faults: Sequence[Fault], plan: Plan
) -> None:
    """Prepare real processes for the plan's disk and clock faults. Raises `UsageError`."""
    needed = [fault.traits for fault in faults if fault.traits.preloads]
    if isinstance(env, Preloads) and needed:
        env.preload()
    if not isinstance(env, Preloading):
        return
    if any("wall-clock" in each.disturbs for each in needed):
        env.require_clocks()
    env.calls_libc = target.calls_libc
    env.prefers_supervisor = (
        not target.calls_libc
        and any("disks" in each.disturbs for each in needed)
        and not any(needs_disk_library(each.arguments) for each in plan.faults)
    )


def _worker_type(resolved: Resolved, env: Environment, folder: Path) -> WorkerType:
    """Return the constructor of the run's workers. Raises `UsageError`."""
    new_process = _driver_factory(resolved, env, folder)
    if resolved.spec.client_program is None or new_process is None:
        return resolved.worker
    new_process()  # reports a missing program before any server starts
    return partial(DriverWorker, new_process)


def _driver_factory(
    resolved: Resolved, env: Environment, folder: Path
) -> Callable[[], DriverProcess] | None:
    """Return the constructor of the driver's processes. `harness up` has only the file's driver."""
    spec, password = resolved.spec, resolved.credentials.password
    command = spec.client_program or (spec.database.driver if spec.database else None)
    return partial(DriverProcess, command, folder, env, password) if command else None


def _create_database(resolved: Resolved, env: Environment, folder: Path) -> Database:
    """Create the database of a run. Raises `UsageError` for options that it does not support."""
    spec = resolved.spec
    prefix = key_prefix(env, folder, spec.key_prefix)
    target = resolved.target(
        env,
        TargetOptions(
            **spec.options_for(TargetOptions, derived=("timeout_s",)),
            credentials=resolved.credentials,
            timeout_s=spec.timeout_s or max(1.0, spec.min_default_timeout_s),
            given=_given_addresses(spec),
            description=spec.database,
            new_driver=_driver_factory(resolved, env, folder),
            probe_prefix=TargetOptions.probe_prefix if isinstance(env, CanStart) else prefix,
        ),
    )
    if "options" not in vars(target):
        raise UsageError(
            f"the constructor of the target {spec.target} must call super().__init__(env, options)"
        )
    rules.check_target(spec, target)
    return target


def workload_for(parts: RunParts, spec: Spec, folder: Path) -> Workload:
    """Create another instance of the run's workload, for a subset of its clients."""
    moving = any(fault.traits.moves_slots for fault in parts.faults)
    kind = type(parts.workload)
    return _create_workload(
        spec,
        parts.env,
        parts.target,
        folder,
        kind,
        parts.protocol,
        moving=moving,
        fault_free=not parts.faults,
    )


def _checked_workload(
    resolved: Resolved, env: Environment, target: Database, folder: Path, **traits: bool
) -> Workload:
    """Create a workload. Raises `UsageError` unless it suits the target and the options."""
    spec, kind = resolved.spec, resolved.workload
    workload = _create_workload(spec, env, target, folder, kind, resolved.protocol, **traits)
    rules.check_workload(spec, workload, target)
    return workload


def _create_workload(
    spec: Spec,
    env: Environment,
    target: Database,
    folder: Path,
    kind: WorkloadFactory,
    protocol: str,
    *,
    moving: bool,
    fault_free: bool,
) -> Workload:
    return make_workload(
        spec,
        env.nodes,
        target.describe(),
        key_prefix(env, folder, spec.key_prefix),
        promises=target.features.promises,
        owned=isinstance(env, CanStart),
        replicas_of=partial(_replica_count, target),
        kind=kind,
        moving=moving,
        protocol=protocol,
        leaderless=routing_of(spec, target) == "any",
        fault_free=fault_free,
    )


def _given_addresses(spec: Spec) -> Sequence[Address]:
    return parse_nodes(spec.addresses) if spec.addresses else []


def attaches(environment: EnvironmentClass) -> bool:
    """Return whether an environment uses running servers, so that it is not a `CanStart`."""
    return not hasattr(environment, "start")


def _attached_login(resolved: Resolved) -> Credentials:
    """Return the credentials for running servers. Runs --password-command; raises `UsageError`."""
    spec, login = resolved.spec, replace(resolved.credentials, refusals=RefusedLogins())
    if spec.password_command is None:
        return login
    if resolved.target.protocol != "redis" or spec.database is not None:
        raise UsageError(
            f"--password-command applies only to Redis targets, not to target {spec.target}; set "
            "HARNESS_PASSWORD instead"
        )
    command = PasswordCommand(spec.password_command)
    return replace(login, password=command.current(), command=command)


def _create_environment(
    resolved: Resolved, folder: Path, *, faults: bool, trace: Path | None
) -> Environment:
    """Create the environment. Raises `UsageError` for options that it does not support.

    `faults` is whether the run may inject any fault.
    """
    spec, addresses = resolved.spec, resolved.spec.addresses
    if attaches(resolved.environment):
        # Discovery would miss the servers that a killed run left paused, stopped or partitioned.
        with contextlib.suppress(OSError):  # a run that needs a guard reports this when it opens
            clean_earlier_runs()
    if addresses and "INFO" not in spec.without:  # Redis targets discover nodes with INFO
        addresses = format_server_addresses(
            resolved.target.nodes_behind(_given_addresses(spec), resolved.credentials)
        )
    env = resolved.environment(
        EnvironmentOptions(
            **spec.options_for(EnvironmentOptions, derived=("nodes", "addresses")),
            nodes=spec.node_count,
            run_dir=folder,
            addresses=addresses,
            faults=faults,
            trace=trace,
            credentials=resolved.credentials,
            own=spec.env_options,
            target_protocol=resolved.target.protocol,
        )
    )
    rules.check_environment(spec, env, resolved.target)
    if trace is not None and not isinstance(env, CanReplay):
        raise UsageError("--trace requires --env simulated")
    return env


def _replica_count(target: Database, keys: Sequence[str]) -> int:
    """Return the current number of replicas of the keys' shard; 0 if the keys span shards."""
    shard = target.topology().of_keys(keys)
    return 0 if shard is None else len(shard.nodes) - 1


def key_prefix(env: Environment, folder: Path, user_prefix: str | None = None) -> str:
    """Return the prefix of every key. On existing servers it is unique to this run."""
    return "h:" if isinstance(env, CanStart) else f"{user_prefix or ''}harness:{folder.name}:"
