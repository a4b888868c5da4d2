"""The parts of a run: environment, target, workload, plan, made of what its spec names."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from harness.client import WriteConcern
from harness.db import Database, TargetOptions
from harness.environments.external import parse_nodes
from harness.environments.protocol import (
    CanReplay,
    CanStart,
    Environment,
    EnvironmentOptions,
    HasMonitors,
    Preloads,
    ServesApplications,
)
from harness.errors import UsageError
from harness.history.record import Plan
from harness.history.sentences import counted
from harness.host import Address
from harness.inputs.addresses import joined
from harness.nemesis.protocol import Fault
from harness.nemesis.system import System
from harness.running.plan import check_operations, complete, draw_plan, read_whole_plan
from harness.running.resolving import Resolved, make_workload, resolve
from harness.running.worker import Worker
from harness.spec import ALL, NONE, Spec
from harness.workloads.base import Workload

TRAFFIC = "traffic.bin"  # what other programs say, in the folder of a run


@dataclass(frozen=True, kw_only=True)
class Parts:
    """The parts of a run. `spec`: includes the world, if the seed has drawn one, and has the target
    that suits what was found. `faults`: one of each kind in the plan. `concern`: what must have a
    write before clients take it as acknowledged."""

    spec: Spec
    env: Environment
    target: Database
    workload: Workload
    prefix: str
    protocol: str
    worker: type[Worker]
    system: System[Any, Any]
    plan: Plan
    faults: Sequence[Fault]
    concern: WriteConcern | None


def assemble(
    spec: Spec,
    folder: Path,
    *,
    password: str | None = None,
    plan: Plan | None = None,
    trace: Path | None = None,
) -> Parts:
    """Return the parts of a run whose results are written to a folder; start nothing. `plan`:
    replaces the spec's own. `trace`: the file for all events of a simulated run. Raises
    `UsageError` if the spec can't be run."""
    where = "the plan"
    if plan is None and spec.plan is not None:
        plan, where = read_whole_plan(Path(spec.plan)), f"--plan {spec.plan}"
    given = None if plan is None else plan.faults
    asked = resolve(spec, password, given)
    env = _environment(asked, folder, faults=given is not None or spec.nemesis != NONE, trace=trace)
    if spec.is_recorded:
        _admit(env, spec, folder)
    if isinstance(env, CanStart):  # its servers are without, whatever an application uses
        asked = replace(asked, credentials=replace(asked.credentials, tls=False))
    if isinstance(env, HasMonitors) and env.monitors:
        asked = asked.watched()
    spec = asked.spec
    target: Database = asked.target(
        env,
        TargetOptions(
            binary=spec.binary,
            program=spec.program,
            options=spec.options,
            credentials=asked.credentials,
            timeout_s=spec.timeout_s or 1.0,
            bug=spec.bug,
            given=_given(spec),
        ),
    )
    if spec.clients is not None and target.features.client_discovery:
        raise UsageError(
            f"--clients cannot be used with target {spec.target}, whose clients discover the "
            "primary by querying the servers"
        )
    moving = spec.nemesis != ALL and any(f.traits.moves_slots for f in asked.faults.values())
    workload = _workload(spec, env, target, folder, asked.workload, asked.protocol, moving=moving)
    _check_processes(spec, env, workload)
    if asked.concern is not None and isinstance(env, CanStart):
        _check_replicas(spec, asked.concern, target)
    system = System(env, target, beyond_tolerance=spec.beyond_tolerance)
    if given is None:
        made = draw_plan(spec, system, list(asked.faults.values()), workload.depends_on)
    else:
        made = complete(given, spec, system, asked.faults, where)
    if plan is not None and plan.operations is not None:
        if spec.client_processes is not None:
            raise UsageError(
                f"{where} lists individual operations, so it cannot be used with --client-processes"
            )
        check_operations(plan.operations, spec, where)
        made = msgspec.structs.replace(made, operations=plan.operations)
    if isinstance(env, Preloads) and any(asked.faults[k].traits.preloads for k in made.kinds):
        env.preload()
    return Parts(
        spec=spec, env=env, target=target, workload=workload, system=system, plan=made,
        faults=[asked.faults[kind] for kind in made.kinds], concern=asked.concern,
        prefix=key_prefix(env, folder), protocol=asked.protocol, worker=asked.worker,
    )  # fmt: skip


def workload_for(parts: Parts, spec: Spec, folder: Path) -> Workload:
    """Return another workload of a run, for a share of its clients."""
    moving = any(fault.traits.moves_slots for fault in parts.faults)
    kind = type(parts.workload)
    return _workload(spec, parts.env, parts.target, folder, kind, parts.protocol, moving=moving)


def _workload(
    spec: Spec,
    env: Environment,
    target: Database,
    folder: Path,
    kind: Any,
    protocol: str,
    *,
    moving: bool,
) -> Workload:
    return make_workload(
        spec, env.nodes, target.describe(), key_prefix(env, folder),
        promises=target.features.promises, owned=isinstance(env, CanStart),
        replicas_of=partial(_replicas_of, target), kind=kind, moving=moving, protocol=protocol,
        leaderless=target.leaderless,
    )  # fmt: skip


def _check_processes(spec: Spec, env: Environment, workload: Workload) -> None:
    """Raise `UsageError` if clients can't be in processes of their own."""
    if spec.client_processes is None:
        return
    if env.simulated:
        raise UsageError(
            "--client-processes cannot be used in a simulation, which runs in a single process"
        )
    if not workload.independent_keys:
        raise UsageError(
            f"--client-processes cannot be used with workload {spec.workload}, whose clients "
            "share state; use --workload register, set, counter, bank, lock, list-append or "
            "rw-register"
        )


def _given(spec: Spec) -> Sequence[Address]:
    return parse_nodes(spec.addresses) if spec.addresses else []


def _environment(asked: Resolved, folder: Path, *, faults: bool, trace: Path | None) -> Environment:
    """Return the environment of a run. `faults`: whether it may have any. Raises `UsageError` for
    options that it can't meet."""
    spec, addresses = asked.spec, asked.spec.addresses
    if addresses:
        addresses = joined(asked.target.nodes_behind(_given(spec), asked.credentials))
    env: Environment = asked.environment(
        EnvironmentOptions(
            nodes=spec.node_count,
            run_dir=folder,
            seed=spec.seed,
            addresses=addresses,
            first_port=spec.first_port,
            place=spec.place,
            faults=faults,
            world=spec.world,
            trace=trace,
            credentials=asked.credentials,
            own=spec.env_options,
        )
    )
    if spec.nodes is not None and len(env.nodes) != spec.nodes:
        raise UsageError(
            f"--nodes {spec.nodes} does not match the {counted(len(env.nodes), 'node')} of --env "
            f"{env.name}; remove --nodes"
        )
    if trace is not None and not isinstance(env, CanReplay):
        raise UsageError("--trace requires --env simulated")
    if isinstance(env, CanStart):
        _refuse_login(spec)
    return env


def _refuse_login(spec: Spec) -> None:
    """Raise `UsageError` for what servers that the harness starts have no use for."""
    given = {"--user": spec.username, "--tls-ca": spec.tls_ca, "--tls-cert": spec.tls_cert}
    for flag, value in given.items():
        if value:
            raise UsageError(
                f"{flag} applies only to servers that are already running; pass their addresses "
                f"with --nodes host:port,…, or remove {flag}"
            )
    if spec.tls and not spec.is_recorded:
        raise UsageError(
            "--tls requires either running servers (--nodes host:port,…) or your own client "
            "program (--application or --driver)"
        )


def _admit(env: Environment, spec: Spec, folder: Path) -> None:
    """Let other programs in, before faults are drawn that disturb them. Raises `UsageError`."""
    if not isinstance(env, ServesApplications):
        raise UsageError(
            f"--env {env.name} cannot be used with external client programs, because they cannot "
            "connect to its servers"
        )
    env.admit(folder / TRAFFIC, tls=spec.tls)


def _check_replicas(spec: Spec, concern: WriteConcern, target: Database) -> None:
    """Raise `UsageError` for a write concern that wants more replicas than there are."""
    replicas = min((len(shard.nodes) - 1 for shard in target.topology().shards), default=None)
    if replicas is not None and concern.replicas > replicas:
        raise UsageError(
            f"--write-concern {spec.write_concern} requires more replicas than are available: a "
            f"primary has only {replicas}"
        )


def _replicas_of(target: Database, keys: Sequence[str]) -> int:
    """Return how many replicas the shard of some keys has now; 0 if no shard has them all."""
    shard = target.topology().of_keys(keys)
    return 0 if shard is None else len(shard.nodes) - 1


def key_prefix(env: Environment, folder: Path) -> str:
    """Return the prefix of every key, unique to this run where servers may have other keys."""
    return "h:" if isinstance(env, CanStart) else f"harness:{folder.name}:"
