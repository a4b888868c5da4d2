"""The capabilities of environments in which a controller, and not the harness, restarts servers."""

from collections.abc import Iterable, Mapping
from typing import Protocol, runtime_checkable

from harness.environments.protocol import Environment, EnvironmentOptions
from harness.errors import EnvironmentFailed
from harness.history.event_types.observations import BlindSpot


class RemovalRefused(EnvironmentFailed):
    """The cluster refused to delete or evict a pod, which keeps running."""


@runtime_checkable
class DescribesPods(Protocol):
    """An environment that knows the pod of each process."""

    def pod_labels(self, process: str) -> Mapping[str, str]: ...

    def exec_prefix(self, process: str) -> list[str]:
        """Return the command with which the user runs a program in a process's container."""
        ...


@runtime_checkable
class ManagesPods(Environment, Protocol):
    """An environment whose hosts are pods. `given` includes the passwords from Secrets."""

    given: EnvironmentOptions
    has_removed_pods: bool

    def why_forbidden(self, action: str) -> str | None:
        """Return why the cluster does not allow `delete-pod`, `evict` or `partition`, or None."""
        ...

    def pod_name(self, host: str) -> str: ...

    async def remove_pod(self, host: str, *, evict: bool, grace_s: int | None = None) -> None:
        """Delete or evict a pod, and wait until it has stopped. Raises `RemovalRefused`."""
        ...

    async def await_pod(self, host: str) -> bool:
        """Return whether the host has a ready pod within the environment's time limit."""
        ...

    async def await_processes(self, timeout_s: float) -> None:
        """Wait until all processes run, or the time is over."""
        ...

    def blind_spots(self) -> Iterable[BlindSpot]:
        """Return what the environment could not observe, with the times of `now`."""
        ...
