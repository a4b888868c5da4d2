"""Targets that drop keys, either by configured eviction or without any reason."""

from harness.history.events import Evicted
from tests.extensions.faulty_servers import TargetDropsWrites as Forgetful

__all__ = ["Forgetful", "FullCache"]


class FullCache(Forgetful):
    """A target that drops writes and reports evictions, as a cache at its memory limit does."""

    async def evicted(self) -> list[Evicted]:
        return [Evicted(node="n1", keys=7, policy="allkeys-lru")]
