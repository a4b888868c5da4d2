"""Waits until the resources of a killed run are cleaned up."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.support.environments.deployments import Deployment
from tests.support.leftovers import differences

CLEANUP_TIMEOUT_S = 60.0


@dataclass
class KillScenario:
    """A run to kill, and how to detect the resources that it leaves behind.

    Attributes:
        options: The options of `harness run`.
        observe: Returns a snapshot of the resources that the run may change.
        prefix: A command that wraps the harness, e.g. to enter a network namespace.
        env: Additional environment variables.
    """

    options: list[str]
    observe: Callable[[], dict[str, object]]
    prefix: list[str] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)


def wait_until_restored(case: KillScenario | Deployment, before: dict[str, object]) -> None:
    began = time.monotonic()
    while found := differences(before, case.observe()):
        assert time.monotonic() - began < CLEANUP_TIMEOUT_S, found
        time.sleep(0.5)
