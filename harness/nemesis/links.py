"""The links of a process, and their counters."""

from __future__ import annotations

from typing import Any, Literal, TypedDict, get_args

from harness.nemesis import victims
from harness.nemesis.system import System

Way = Literal["both", "in", "out"]
WAYS: tuple[Way, ...] = get_args(Way)


class _Optional(TypedDict, total=False):
    way: Way


class OfLinks(victims.Victim, _Optional):
    """The arguments of a fault on the links of a process. `way`: to it, from it, or both."""


def of(system: System[Any, Any], process: str, way: Way = "both") -> list[tuple[str, str]]:
    """Return the directed pairs (from, to) of a process and each other one."""
    everyone = (*system.env.processes, *system.env.client_hosts)
    others = [n for n in everyone if n != process]
    pairs = [pair for other in others for pair in ((process, other), (other, process))]
    return [pair for pair in pairs if way == "both" or pair[way == "in"] == process]


async def shape(system: System[Any, Any], process: str, way: Way, **changes: float) -> None:
    """Change some arguments of `Network.shape` for the links of a process; other faults keep
    theirs."""
    for source, sink in of(system, process, way):
        its = system.shapes.setdefault((source, sink), {})
        its |= changes
        await system.network.shape(source, sink, **its)


async def count(system: System[Any, Any], process: str, what: str) -> int:
    """Return the sum of a counter, such as `delayed`, over the links of a process."""
    stats = await system.network.stats()
    return sum(stats[pair].get(what, 0) for pair in of(system, process) if pair in stats)
