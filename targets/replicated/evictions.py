"""What servers drop because their memory is full, and they are told to."""

from __future__ import annotations

from collections.abc import Sequence

from harness.errors import EnvironmentFailed
from harness.history.events import Evicted
from targets.control import ControlPath, fields


class Evictions:
    """Counts them from `begin` on. A server that was restarted counts from 0 again."""

    def __init__(self, control: ControlPath, nodes: Sequence[str]) -> None:
        self._control = control
        self._nodes = nodes
        self._before: dict[str, int] = {}

    async def begin(self) -> None:
        self._before = {node: count for node in self._nodes if (count := await self._count(node))}

    async def found(self) -> list[Evicted]:
        """Return the nodes that have evicted keys since."""
        found = []
        for node in self._nodes:
            now, before = await self._count(node), self._before.get(node, 0)
            keys = now - before if now >= before else now
            if keys:
                found.append(Evicted(node=node, keys=keys, policy=await self._policy(node)))
        return found

    async def _count(self, node: str) -> int:
        text = (await self._info(node, "stats")).get("evicted_keys", "")
        return int(text) if text.isdecimal() else 0

    async def _policy(self, node: str) -> str:
        return (await self._info(node, "memory")).get("maxmemory_policy", "unknown")

    async def _info(self, node: str, section: str) -> dict[str, str]:
        """Return what a server says of itself; nothing if it does not answer."""
        try:
            return fields(await self._control.ask(node, "INFO", section, timeout_s=1.0))
        except EnvironmentFailed:
            return {}
