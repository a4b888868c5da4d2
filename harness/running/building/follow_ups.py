"""Validates the runs with other faults or another workload that advice may suggest.

Whether such a run is possible depends on the target and the environment. Creating them executes
users' code and may contact servers, which a report must not do. The changes are therefore validated
against the run's own objects before it starts, and those that pass are stored in test.json.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from harness.running.building.assembly import RunParts, validate_variant
from harness.running.building.named_checks import promotes_only_on_request
from harness.running.resolution.client_kind import client_kind
from harness.spec import ALL, NONE, Spec
from harness.wording.remedies import LOSS_LIMIT, Purpose
from harness.workloads.base import Scripted

Changes = dict[str, Any]  # new values for fields of `Spec`
MIN_ELECTION_RUN_S: Final = 30.0  # shorter runs shorten their faults, which may prevent elections


def follow_ups(
    parts: RunParts, folder: Path, unsuitable: Collection[str] = ()
) -> dict[str, Changes]:
    """Return the first valid change to the run's spec for each `Purpose`.

    Args:
        unsuitable: The faults that no change may select.
    """
    found: dict[str, Changes] = {}
    if isinstance(parts.workload, Scripted):
        return found
    clients = client_kind(parts.spec)
    for purpose, changes in _candidates(parts):
        if not clients.can_suggest(changes):
            continue
        if any(name in unsuitable for name in changes.get("nemesis", "").split(",")):
            continue
        if purpose not in found and (spec := parts.spec.changed(**changes)):
            # A user's class may raise anything for a run that it was not written for.
            with contextlib.suppress(Exception):
                validate_variant(parts, spec, folder)
                found[str(purpose)] = changes
    return found


def failover_hint(parts: RunParts, valid_changes: Mapping[str, Changes]) -> str | None:
    """Return the command that tests a failover, if the run's faults certainly cannot cause one.

    Args:
        valid_changes: The result of `follow_ups`.
    """
    changes = valid_changes.get(Purpose.FAILOVER)
    is_manual = promotes_only_on_request(parts.spec, parts.system)
    if not parts.faults or changes is None or not is_manual:
        return None
    if any(
        fault.traits.moves_primary or "roles" in fault.traits.disturbs for fault in parts.faults
    ):
        return None
    spec = parts.spec.changed(**changes)
    if spec is None:
        return None
    return (
        f"these faults cannot cause a failover, because {spec.system} never promotes a replica by "
        f"itself; to test one, run: {spec.command()}"
    )


def _candidates(parts: RunParts) -> Iterator[tuple[str, Changes]]:
    spec = parts.spec
    has_replicas = not parts.target.leaderless and len(parts.env.nodes) > 1
    # A provider allows no other faults.
    is_managed = bool(spec.requested_failovers)
    if has_replicas and not is_managed:
        yield from ((Purpose.FAILOVER, changes) for changes in _failovers(parts))
    if parts.plan.operations is None:
        yield Purpose.LOSS_LIMIT, {"workload": "set", **LOSS_LIMIT}
        if has_replicas and spec.workload != "replica-reads":
            yield Purpose.STALENESS, {"workload": "replica-reads", "keys": None, "max_loss_s": None}
    if is_managed:
        return
    # Added faults overlap the run's own, so that following the advice never tests less.
    named = [] if spec.nemesis in (ALL, NONE) else [spec.nemesis]
    if not any(fault.traits.ends_processes for fault in parts.faults):
        yield Purpose.CRASH, _with_faults(spec, *named, "kill")
    if not any("links" in fault.traits.disturbs for fault in parts.faults):
        yield Purpose.PARTITION, _with_faults(spec, *named, "partition")
    # A simulated run is minimized by `harness shrink` instead.
    if len(parts.plan.kinds) > 1 and not parts.env.simulated:
        for kind in parts.plan.kinds:
            yield f"{Purpose.ONLY} {kind}", _with_faults(spec, kind)


def _failovers(parts: RunParts) -> Iterator[Changes]:
    """Yield the ways to replace a primary, starting with the database's own election."""
    spec, features = parts.spec, parts.target.features
    if features.failover_ms or features.lease_ms:
        longer = spec.lasting(MIN_ELECTION_RUN_S) if spec.time_limit_s < MIN_ELECTION_RUN_S else {}
        yield _with_faults(spec, "partition-primary") | longer | {"interval_s": None}
    for nemesis in ("partition,failover", "partition-primary,failover", "server-failover"):
        yield _with_faults(spec, nemesis)


def _with_faults(spec: Spec, *faults: str) -> Changes:
    """Return the changes that select faults, and that drop the options of all other faults."""
    names = list(dict.fromkeys(",".join(faults).split(",")))
    changes: Changes = {"nemesis": ",".join(names), "plan": None}
    for field in ("fault_commands", "require_faults"):
        if by_fault := getattr(spec, field):
            changes[field] = {name: value for name, value in by_fault.items() if name in names}
    return changes
