"""The other AZs, as Raft sees them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from targets.memorydb_py.log.messages import Message

Reply = Callable[[Message], None]


class Peers(Protocol):
    def send(self, name: str, message: Message) -> None:
        """Send a message to another AZ, if it is connected; else drop it."""
        ...

    def arriving(self, name: str) -> float:
        """Return when a part of a request of another AZ last came; 0 if none is under way."""
        ...

    def heard(self, name: str) -> float:
        """Return when anything last came from another AZ, 0.0 if it is not connected."""
        ...
