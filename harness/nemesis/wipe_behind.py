"""One process of the log falls behind, a second one loses its disk, and the third is cut off.

The first two are a majority, and neither has what was committed last. A log that lets them go on
loses it; a right one waits for the third. That takes three faults in one order, the last two beyond
what the target tolerates, so no cycle or storm draws it. No copy is destroyed that is the only one:
the target promises to lose nothing, and to go on when the cut is healed.
"""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, TypedDict

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment, Grudge
from harness.nemesis import grudges
from harness.nemesis.availability import lacking
from harness.nemesis.partition import Cut, prepared
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow import CUTS
from harness.nemesis.system import System
from harness.nemesis.wipe import LOG, WIPES, Wiped

BEHIND_MS = (250, 450)  # the others may have to elect a leader first


class WipeBehindArguments(TypedDict):
    """Arguments of `wipe-behind`. `number`: of the process of the log that falls behind, from 1;
    the next one is wiped. `behind_ms`: for how long it does."""

    number: Annotated[int, Meta(ge=1)]
    behind_ms: Annotated[int, Meta(ge=1, le=10_000)]


class WipeBehind:
    """Make one transaction log replica lag, erase the second's disk, and partition the third. The
    first is partitioned briefly, and reconnects when the second restarts with an empty disk. The
    log must then wait for the third."""

    name = "wipe-behind"
    traits = Traits(
        layer=Layer.PROCESSES, disturbs=frozenset({"links", "processes", "disks"}), in_all=False,
        stops_everything=True, ends_processes=True,
    )  # fmt: skip
    takes: type[Any] = WipeBehindArguments
    _victim: type[Wiped] = Wiped

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=WIPES, capability=LOG) or lacking(
            target, env, environment=CUTS
        )

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        number = chance.rng.randint(1, len(system.azs))
        return {"number": number, "behind_ms": chance.rng.randint(*BEHIND_MS)}

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        return int(arguments["behind_ms"])

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Outvoted:
        azs, number = system.azs, arguments["number"] - 1
        if system.grudges or not {*azs}.isdisjoint(system.down | system.paused | system.wiped):
            raise Skipped("another fault has partitioned the network or stopped a log replica")
        behind, wiped, last = (azs[(number + n) % len(azs)] for n in range(3))
        first = await prepared(system, _apart(behind, system), {})
        async with rolled_back_on_failure(first):
            await system.network.apply(system.grudge())
            await asyncio.sleep(arguments["behind_ms"] / 1000)
            grudge, before = _apart(last, system), await system.network.stats()
        cut = Cut(system, system.hold(grudge), grudge, before, {})
        did = {"process": wiped, "behind": behind, "cut_off": last}
        outvoted = Outvoted(self._victim(system, wiped), cut, did)
        async with rolled_back_on_failure(outvoted), rolled_back_on_failure(first):
            await outvoted.wiped.kill(drop_held=True)
            await self._harm(system, outvoted, arguments)
            await first.heal()  # which applies the other cut
            await system.target.restart(wiped)
        return outvoted

    async def _harm(self, system: System[Any, Any], fault: Outvoted, arguments: Arguments) -> None:
        """Change the disk of the killed process."""
        await system.env.wipe(fault.did["process"])


def _apart(process: str, system: System[Any, Any]) -> Grudge:
    return grudges.split([process], [each for each in system.env.processes if each != process])


class Outvoted:
    def __init__(self, wiped: Wiped, cut: Cut, did: dict[str, Any]) -> None:
        self.did = did
        self.wiped = wiped
        self._cut = cut

    async def heal(self) -> Effect:
        """Heal the cut, and wait until the wiped process is a voting member again."""
        held = await self._cut.heal()
        readmitted = await self.wiped.heal()
        return Effect(held.effective, {**readmitted.measured, **held.measured})
