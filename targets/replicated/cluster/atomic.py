"""Slots that servers move themselves, all at once.

Valkey 9.0 and later tells the source whom to give them to (`CLUSTER MIGRATESLOTS`). Redis 8.4 and
later tells the new owner to fetch them (`CLUSTER MIGRATION IMPORT`), which tries again by itself
until that is done or cancelled; so an import that has failed is still under way. The replies are
read as Redis' documentation and its `cluster_asm.c` have them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from targets.control import ControlPath, fields

_ENDED = frozenset({"success", "failed", "canceled", "cancelled", "completed"})


class AtomicMoves:
    """Begins such moves, and tells which are under way."""

    def __init__(self, control: ControlPath) -> None:
        self._control = control
        self._imports: bool | None = None  # whether new owners fetch slots; None: not known yet

    async def begin(self, first: int, last: int, source: str, target: tuple[str, str]) -> None:
        """Begin to move slots from a node to another one, (node, id). Raises
        `EnvironmentFailed`."""
        node, id = target
        if self._imports is None:
            info = fields(await self._control.ask(node, "INFO", "server"))
            self._imports = "valkey_version" not in info
        if self._imports:
            await self._control.ask(node, "CLUSTER", "MIGRATION", "IMPORT", first, last)
        else:
            slots = "SLOTSRANGE", first, last
            await self._control.ask(source, "CLUSTER", "MIGRATESLOTS", *slots, "NODE", id)

    async def under_way(self, node: str) -> list[str]:
        """Return, in words, the moves that a primary takes part in. Raises `EnvironmentFailed`."""
        if self._imports is None:
            return []
        how = ("MIGRATION", "STATUS", "ALL") if self._imports else ("GETSLOTMIGRATIONS",)
        jobs = await self._control.ask(node, "CLUSTER", *how)
        found = [dict(zip(job[::2], job[1::2], strict=True)) for job in jobs]
        return [f"{its.get('slot_ranges') or its.get('slots')} at {node}"
                for its in found if not _has_ended(its)]  # fmt: skip


def _has_ended(its: Mapping[str, Any]) -> bool:
    again = its["state"] == "failed" and its.get("operation") == "import"
    return its["state"] in _ENDED and not again
