"""The capability of a target to look after a deployment that the harness did not start."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Protocol, runtime_checkable

from harness.history.event_types.observations import BlindSpot
from harness.history.schema.deployment import Repair


@runtime_checkable
class ProtectsDeployment(Protocol):
    """A target that knows what attached servers permit, and restores their roles in `close`.

    Attributes:
        elects: Whether the database manages its own roles.
        pending_repair: What `close` has left for the user to restore.
    """

    elects: bool
    pending_repair: Repair | None

    async def blind_spots(self) -> Sequence[BlindSpot]:
        """Return the members that the servers know, but that are not part of the run."""
        ...

    async def refused_faults(self) -> set[str]:
        """Return the failover faults that the harness may be unable to inject or to undo."""
        ...

    def promoting(self, node: str) -> AbstractContextManager[None]:
        """Return the context for a command that promotes a replica, which `close` must undo."""
        ...
