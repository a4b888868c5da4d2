"""test.json: what a run was asked to do, and what it found."""

from __future__ import annotations

from datetime import UTC, datetime

import msgspec

from harness.history.record import Asked, Found, Promise, RunRecord
from harness.inputs.suggestions import options_of
from harness.running.assembly import key_prefix
from harness.running.context import RunContext
from harness.workloads.base import Scripted


def record_of(run: RunContext, *, started: bool = False) -> RunRecord:
    """Return the content of test.json, as far as it is known by now. `started`: whether the servers
    have."""
    spec, plan, target = run.spec, run.parts.plan, run.target
    remedies = list(target.remedies(plan.kinds))
    sooner = target.features.sooner
    weakness = volatile(run)
    return RunRecord(
        spec=spec,
        command=spec.command(),
        faults=plan.kinds,
        plan=list(plan.faults),
        no_room=list(plan.no_room),
        operations=None if plan.operations is None else list(plan.operations),
        started=datetime.now(UTC).isoformat(timespec="seconds"),
        target=target.describe(),
        environment=run.env.describe(),
        versions=run.versions,
        volatile=weakness and str(weakness),
        compares=_compares(run),
        prefix=key_prefix(run.env, run.folder.path),
        nodes=list(run.env.nodes),
        remedies=[str(each) for each in remedies],
        sooner=str(sooner),
        suggested_options={
            str(each): options_of(each) for each in (weakness, *remedies, sooner) if each
        },
        asked=_asked(run),
        found=_found(run) if started else None,
    )


def begin_time(run: RunContext) -> None:
    """The clients begin now: the time of the history counts from here. test.json tells when that
    was, so that logs can be compared with it."""
    run.begin_time()
    now = datetime.now(UTC).astimezone()
    if run.env.simulated:
        now = datetime.fromtimestamp(run.env.now() / 1e9, UTC)
    record = msgspec.structs.replace(run.folder.read_record(), clients_began=now.isoformat())
    run.folder.write_record(record)


def _asked(run: RunContext) -> Asked:
    parts = {"target": run.target, "environment": run.env, "workload": run.workload}
    drawn = run.parts.plan.operations is None  # else there are as many of each kind as there are
    return Asked(
        classes={name: _class(each) for name, each in parts.items()},
        promises=sorted(run.target.features.promises),
        minimum=dict(run.workload.minimum) if drawn else {},
        harms={fault.name: fault.traits.harms for fault in run.faults},
        claims=list(run.workload.claims()),
        invariants=bool(run.target.features.broken_invariant),
        under=_promises(run),
        protocol=run.parts.protocol,
        unchecked=run.probes.unchecked(),
    )


def _promises(run: RunContext) -> dict[str, Promise]:
    target = run.target
    found = {f.name: target.promise_under(f.name, f.traits.known_to_disturb) for f in run.faults}
    return {name: promise for name, promise in found.items() if promise is not None}


def _class(made: object) -> str:
    return f"{type(made).__module__}:{type(made).__qualname__}"


def _found(run: RunContext) -> Found:
    target = run.target
    settings = target.features.found_settings
    shards = list(target.topology().shards)
    return Found(shards=shards, settings={node: dict(its) for node, its in settings.items()})


def volatile(run: RunContext) -> str | None:
    """Return why the target may lose data when its processes are killed, if faults do that."""
    ends = any(fault.traits.ends_processes for fault in run.faults)
    synced = run.concern is not None and run.concern.local  # clients wait until the disk has it
    return run.target.features.volatile if ends and not synced else None


def _compares(run: RunContext) -> bool:
    replicated = any(len(shard.nodes) > 1 for shard in run.target.topology().shards)
    offered = "compare_replicas" not in run.probes.unchecked()
    return replicated and offered and not isinstance(run.workload, Scripted)
