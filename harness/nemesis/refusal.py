"""Explains why a requested fault is unavailable, and in which environments it would be available.

An environment's capabilities do not decide that alone: the target must run there, and must meet the
fault's other requirements. So the advice comes from constructing the same target in each one.
"""

import contextlib
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from harness.db import Database, features_of
from harness.environments.protocol import ENVIRONMENTS, Environment
from harness.environments.unopened import unopened_environment
from harness.nemesis.availability import Requirement
from harness.nemesis.definition import variant_of
from harness.nemesis.protocol import Fault
from harness.registry import usable_names

Deployment = tuple[Database, Environment]


def why_refused(fault: Fault, target: Database, env: Environment) -> str | None:
    """Return `Fault.available` with advice for the user. A refusal takes longer to compute."""
    if fault.available(target, env) is None:
        return None
    return explain_refusal(fault, target, env, deployments_like(target, env))


def explain_refusal(
    fault: Fault, target: Database, env: Environment, deployments: Sequence[Deployment]
) -> str | None:
    """Like `why_refused`, given the result of `deployments_like`."""
    if (reason := fault.available(target, env)) is None:
        return None
    suitable = [e.name for t, e in deployments if fault.available(t, e) is None]
    if env.name in suitable:  # the run lacks an option, which the reason names
        return reason
    if suitable:
        *others, last = sorted(suitable, key=lambda name: name != "local")
        listed = f"{', '.join(others)} or {last}" if others else last
        return f"{reason}; the fault is available with --env {listed}"
    # No environment helps, so the obstacle is a capability that the target lacks, or else the
    # requirement at which the best environment fails.
    requires: Sequence[Requirement] = getattr(variant_of(fault, target), "requires", ())
    for each in requires:
        if each.is_target_capability and (lacking := each.check(target, env)):
            return lacking
    best = max((_count_met(requires, t, e) for t, e in deployments), default=0)
    if _count_met(requires, target, env) < best < len(requires):
        return requires[best].check(target, env) or reason
    return reason


def deployments_like(target: Database, env: Environment) -> list[Deployment]:
    """Return the target, with its options and node count, in each environment that can run it."""
    found: list[Deployment] = []
    kind = type(target)
    with tempfile.TemporaryDirectory() as folder:
        for name in usable_names(ENVIRONMENTS):
            # A plug-in may raise anything in an environment that its author did not foresee.
            with contextlib.suppress(Exception):
                other = unopened_environment(
                    name,
                    Path(folder),
                    nodes=len(env.nodes),
                    runs_binary=features_of(kind).runs_binary,
                )
                found.append((kind(other, replace(target.options, given=())), other))
    return found


def _count_met(requires: Sequence[Requirement], target: Database, env: Environment) -> int:
    """Return how many requirements precede the first unmet one."""
    return next((i for i, each in enumerate(requires) if each.check(target, env)), len(requires))
