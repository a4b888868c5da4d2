"""The requirements of faults, and the reasons why a target or an environment does not meet them."""

import contextlib
import functools
from collections.abc import Callable
from typing import Any, NamedTuple

from harness.db import TARGETS, Database, HasLog, features_of
from harness.environments.pods import ManagesPods
from harness.environments.protocol import (
    CanCutClients,
    CanKill,
    CanPartition,
    CanPause,
    CanStart,
    Environment,
    SimulatesBinaries,
)
from harness.errors import UsageError
from harness.registry import load, names

CUSTOM_FAULT_HINT = "; use --fault-command to inject the fault with your own commands"


def unavailable_reason(
    target: Database,
    env: Environment,
    *,
    environment: tuple[type | tuple[type, ...], str] | None = None,
    capability: tuple[type, str] | None = None,
    nodes: int = 1,
) -> str | None:
    """Return why a fault is not available, or None if it is.

    The reason recommends no environment, because that depends on all requirements; see `refusal`.

    Args:
        environment: The protocol (or alternatives) that the environment must implement, and the
            error text if it does not.
        capability: The protocol that the target must implement, and the error text if it does not.
        nodes: The minimum number of nodes.
    """
    if environment is not None and not isinstance(env, environment[0]):
        kind, what = environment
        if isinstance(env, SimulatesBinaries):
            return f"the {env.name} environment {what} with real servers"
        custom_hint = "" if env.simulated or isinstance(env, CanStart) else CUSTOM_FAULT_HINT
        if isinstance(env, ManagesPods) and kind in (CanKill, CanPause):
            custom_hint = "; signals from inside a container cannot stop PID 1, so use delete-pod"
        return f"the {env.name} environment {what}{custom_hint}"
    if capability is not None and not isinstance(target, capability[0]):
        kind, what = capability
        return f"target {target.name} {what}{_hint_for_capability(kind, tuple(names(TARGETS)))}"
    if capability is not None and (reason := target.why_unsupported(capability[0])):
        return reason
    if len(env.nodes) < nodes:
        return f"it needs at least {nodes} nodes; increase --nodes"
    return None


@functools.cache  # `harness list` needs each hint for every target and environment
def _hint_for_capability(kind: type, _registered: tuple[str, ...]) -> str:
    """Return a hint that names the targets that implement `kind`."""
    members = _own_members(kind)
    return _format_supported_by_hint(lambda found: all(hasattr(found, name) for name in members))


def _format_supported_by_hint(supports: Callable[[Any], object]) -> str:
    """Return ` (supported by: a, b)` for the targets that pass `supports`, or ""."""
    supporting = []
    for name in names(TARGETS):
        with contextlib.suppress(ImportError, AttributeError, UsageError):
            if supports(load(TARGETS, name)):
                supporting.append(name)
    return f" (supported by: {', '.join(supporting)})" if supporting else ""


def _own_members(kind: type[Any]) -> list[str]:
    """Return the public members that the protocol `kind` adds to its base protocol."""
    return [m for m in vars(kind) if not m.startswith("_")]


class Requirement(NamedTuple):
    """A condition for a fault to be available.

    Attributes:
        summary: The condition as a noun phrase, for documentation.
        check: Returns the reason why the condition is not met, or None.
        is_target_capability: Whether the condition is only that the target has a capability.
    """

    summary: str
    check: Callable[[Database, Environment], str | None]
    is_target_capability: bool = False


def environment_can(protocol: type | tuple[type, ...], action: str) -> Requirement:
    """Require an environment that implements a protocol, or one of several."""
    return Requirement(
        f"an environment that can {action}",
        lambda target, env: unavailable_reason(
            target, env, environment=(protocol, f"cannot {action}")
        ),
    )


def if_permitted(requirement: Requirement, action: str) -> Requirement:
    """Also require that a Kubernetes cluster's permissions and policies allow an action."""
    return requirement._replace(
        check=lambda target, env: (
            requirement.check(target, env)
            or (env.why_forbidden(action) if isinstance(env, ManagesPods) else None)
        )
    )


def target_has(protocol: type, feature: str, otherwise: str = "") -> Requirement:
    """Require a target that implements a protocol.

    Args:
        feature: The capability as a noun phrase, for documentation.
        otherwise: The error text that follows "target NAME"; by default "does not support FEATURE".
    """
    capability = protocol, otherwise or f"does not support {feature}"
    return Requirement(
        feature,
        lambda target, env: unavailable_reason(target, env, capability=capability),
        is_target_capability=True,
    )


def target_feature(field: str, feature: str, otherwise: str) -> Requirement:
    """Require a target that sets a field of `Features`.

    Args:
        feature: The capability as a noun phrase, for documentation.
        otherwise: The error text that follows "target NAME".
    """

    def check(target: Database, env: Environment) -> str | None:
        if getattr(target.features, field):
            return None
        hint = _format_supported_by_hint(lambda kind: getattr(features_of(kind), field))
        return f"target {target.name} {otherwise}{hint}"

    return Requirement(feature, check, is_target_capability=True)


def target_is(summary: str, condition: Callable[[Any], object], otherwise: str) -> Requirement:
    """Require a condition on the target's configuration.

    Args:
        otherwise: The error text if the condition is false. `{name}` stands for the target's name.
    """
    return Requirement(
        summary,
        lambda target, env: None if condition(target) else otherwise.format(name=target.name),
    )


def min_nodes(count: int) -> Requirement:
    return Requirement(
        f"at least {count} nodes", lambda target, env: unavailable_reason(target, env, nodes=count)
    )


KILLS = environment_can(CanKill, "kill processes")
PAUSES = environment_can(CanPause, "pause processes")
NODE_LINKS = if_permitted(
    environment_can(CanPartition, "block or delay traffic between nodes"), "partition"
)
ANY_LINKS = environment_can((CanPartition, CanCutClients), "block or delay network traffic")
_CAN_START_CHECK = CanStart, "only attaches to running nodes, and cannot start new processes"
STARTS = Requirement(
    "an environment that can start processes",
    lambda target, env: unavailable_reason(target, env, environment=_CAN_START_CHECK),
)
LOG = target_has(HasLog, "a separate transaction log", "has no separate transaction log")
