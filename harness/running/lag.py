"""By how much replicas were behind their primaries during a run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from harness.db import Probes
from harness.history.events import LagSeen

TIMES_A_LINE = 100  # of the history


class Lag:
    """Keeps what changes."""

    def __init__(self, probes: Probes, unit: str) -> None:
        self._probes, self._unit = probes, unit
        self._seen: list[tuple[int, Mapping[str, int]]] = []

    async def look(self, now: int) -> None:
        """Note how far the replicas are. `now`: nanoseconds since the clients began."""
        self._note(now, await self._probes.lag())

    def end(self, now: int) -> None:
        """Note that nobody looks any more."""
        self._note(now, {})

    def _note(self, now: int, behind: Mapping[str, int]) -> None:
        if behind != (self._seen[-1][1] if self._seen else {}):
            self._seen.append((now, behind))

    def events(self) -> Iterator[LagSeen]:
        """Yield what was seen, in lines of the history."""
        for start in range(0, len(self._seen), TIMES_A_LINE):
            seen = self._seen[start : start + TIMES_A_LINE]
            nodes = sorted({node for _, behind in seen for node in behind})
            yield LagSeen(
                unit=self._unit,
                times=[time for time, _ in seen],
                behind={node: [behind.get(node) for _, behind in seen] for node in nodes},
            )
