"""A process of the target's log loses its disk."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, TypedDict

from msgspec import Meta

from harness.db import HasLog, Target
from harness.environments.protocol import CanKill, CanWipe, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System

READMITTED_NS = 20 * 10**9
WIPES = (CanWipe, "cannot erase disks")
LOG = (HasLog, "has no separate transaction log")


class WipeArguments(TypedDict):
    """Arguments of `wipe`. `number`: from 1, among the AZs whose loss is tolerated on injection."""

    number: Annotated[int, Meta(ge=1)]


class Wipe:
    """Kill a replica of the transaction log and erase its disk. Healing restarts the replica and
    waits until it is readmitted as a voting member."""

    name = "wipe"
    traits = Traits(
        layer=Layer.PROCESSES, disturbs=frozenset({"processes", "disks"}), ends_processes=True
    )
    takes = WipeArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=WIPES, capability=LOG)

    def draw(self, chance: DrawContext, system: System[CanWipe, HasLog]) -> Arguments:
        return {"number": chance.rng.randint(1, len(system.azs))}

    async def inject(self, system: System[CanWipe, HasLog], arguments: Arguments) -> Wiped:
        process = spare(system, arguments["number"])
        wiped = Wiped(system, process)
        async with rolled_back_on_failure(wiped):
            await wiped.kill()
            await system.env.wipe(process)
        return wiped


def spare(system: System[CanKill, HasLog], number: int) -> str:
    """Return the process of that number, from 1, among those of the log whose loss is tolerated
    now. Raises `Skipped` if there is none."""
    able = [p for p in system.azs if p not in system.down and system.tolerated([p])]
    if not able:
        raise Skipped("losing a log replica would exceed the target's fault tolerance")
    return able[(number - 1) % len(able)]


class Wiped:
    def __init__(self, system: System[CanKill, HasLog], process: str) -> None:
        self.did: dict[str, Any] = {"process": process}
        self._system = system
        self._process = process
        self._effective = False

    async def kill(self, *, drop_held: bool = False) -> None:
        """Kill the process, which counts as lost until it is readmitted. `drop_held`: what
        cuts hold of it never arrives."""
        self._system.down.add(self._process)
        self._system.wiped.add(self._process)
        await self._system.env.kill(self._process, drop_held=drop_held)

    async def heal(self) -> Effect:
        system, process = self._system, self._process
        if await system.env.state(process) == "dead":
            self._effective = True
            await system.target.restart(process)
        system.down.discard(process)
        began = system.env.now()
        while not await system.target.readmitted(process):
            if system.env.now() - began > READMITTED_NS:
                raise EnvironmentFailed(
                    f"{process} did not rejoin the transaction log as a voting member in time"
                )
            await asyncio.sleep(0.05)
        system.wiped.discard(process)
        readmitted_ms = round((system.env.now() - began) / 1e6)
        return Effect(self._effective, {"process": process, "readmitted_ms": readmitted_ms})
