"""Determines what a run needs in order to test the checks that its options name.

An option is refused only if it is certain that no run of these parts can test it. In any other
case the run starts, and is unknown if it has not tested the option.
"""

from collections.abc import Sequence
from typing import Any

from harness.environments.protocol import CanStart
from harness.errors import UsageError
from harness.inputs.description import WEAKER_PROMISES
from harness.judging.requirements import check_of_model
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Fault
from harness.nemesis.system import System
from harness.running.building.assembly import RunParts
from harness.running.building.named_occasions import named_occasions
from harness.running.resolution.client_kind import client_kind
from harness.spec import ALL, Spec
from harness.violations.checks import CHECKS


def promotes_only_on_request(spec: Spec, system: System[Any, Any]) -> bool:
    """Return whether it is certain that nothing but a fault promotes a replica.

    An operator may manage servers that the harness did not start, and a user's program may hold
    elections that the harness knows nothing about.
    """
    return isinstance(system.env, CanStart) and spec.program is None and not system.target.elects


def survives_node_loss(parts: RunParts) -> bool:
    """Return False if writes cannot resume until a stopped primary returns, by design."""
    needed = parts.concern.replicas if parts.concern else 0
    shards = parts.target.topology().shards
    has_spare = not shards or any(len(each.nodes) > needed + 1 for each in shards)
    return has_spare and not promotes_only_on_request(parts.spec, parts.system)


def refuse_missing_faults(parts: RunParts) -> None:
    """Raise `UsageError` for an option whose occasion the run's faults cannot cause."""
    spec = parts.spec
    if client_kind(spec).requests_faults or parts.plan.no_room:
        return
    for option, occasion in named_occasions(spec, needing_faults=True).items():
        if advice := _missing_fault(option, occasion, parts):
            raise UsageError(f"{option} cannot be tested, because {advice}")


def refuse_unchecked_model(parts: RunParts) -> None:
    """Raise `UsageError` unless a check decides --consistency. A user's check may have any id."""
    spec, own = parts.spec, parts.workload.claims()
    if not spec.consistency or check_of_model(spec.consistency, own) or own.keys() - CHECKS.keys():
        return
    if not _overrides_weaker_claim(parts):
        raise UsageError(
            f"--consistency {spec.consistency} cannot be tested, because workload {spec.workload} "
            "does not check that model; pass --workload register, or remove --consistency"
        )


def _overrides_weaker_claim(parts: RunParts) -> bool:
    """Return whether --consistency selects stricter checks than the database's own claim does."""
    claimed = parts.target.describe().consistency
    is_weaker = bool(claimed) and check_of_model(claimed, ["consistency"]) is not None
    return is_weaker or any(each in parts.target.features.promises for each in WEAKER_PROMISES)


def _missing_fault(option: str, occasion: str, parts: RunParts) -> str:
    """Return why the run's faults cannot cause an occasion, with the remedy; "" if they may."""
    needs_failover, allows_restart = "failover" in occasion, "restart" in occasion
    if not needs_failover and "fault" not in occasion:
        return ""  # the workload causes it
    if needs_failover and not isinstance(parts.env, CanStart):
        return ""  # the owner of running servers may cause it
    elects = len(parts.env.nodes) > 1 and not promotes_only_on_request(parts.spec, parts.system)
    example = "kill" if allows_restart or elects or not needs_failover else "partition,failover"
    if not parts.faults:
        return f"the run has no faults; add one, as with --nemesis {example}"
    if (
        option != "--max-loss"
        or parts.spec.nemesis == ALL
        or _may_lose_data(parts.faults, elects=elects)
    ):
        return ""
    names = ",".join(parts.plan.kinds)
    return f"{names} cannot cause a {occasion} here; add a fault that can, such as {example}"


def _may_lose_data(faults: Sequence[Fault], *, elects: bool) -> bool:
    return any(
        facts.is_opaque
        or facts.moves_primary
        or facts.has("reshards", "hands-over")
        or not facts.keeps_memory
        or (elects and not facts.has("blocks-clients"))
        for facts in map(declared_facts, faults)
    )
