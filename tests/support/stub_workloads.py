"""Workloads for tests that need only a few members."""

from typing import Any

from harness.workloads.base import Workload


class Unchecked(Workload):
    """A workload without checkers."""

    def claims(self) -> dict[str, Any]:
        return {}


def stub_workload(**members: Any) -> Workload:
    """Return a workload that has these members, and the defaults of all others."""
    workload = Unchecked()
    vars(workload).update(members)
    return workload
