"""The requirement of the faults that act only on an application."""

from typing import Final

from harness.db import Database
from harness.environments.protocol import CanMoveEndpoint, Environment
from harness.nemesis.availability import Requirement

# Satisfies the requirement in the example that `harness list` prints for a fault.
EXAMPLE_OPTIONS: Final = ("--application", "python app.py")


def is_only_listed(env: Environment) -> bool:
    """Return whether `harness list` created an environment, with example options."""
    return isinstance(env, CanMoveEndpoint) and env.given.only_listed


def _check_has_applications(target: Database, env: Environment) -> str | None:
    if is_only_listed(env) or (isinstance(env, CanMoveEndpoint) and env.admits):
        return None
    return (
        "it acts only on an application; pass --application or --driver, or use `harness up` or "
        "the pytest fixture"
    )


def needs_application(fault: object) -> bool:
    """Return whether a fault is unavailable to the harness's own workloads."""
    return APPLICATIONS in getattr(fault, "requires", ())


APPLICATIONS = Requirement("an application under test", _check_has_applications)
