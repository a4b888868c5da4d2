"""The log is split, and the primary dies before the log has noticed."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis import grudges, victims
from harness.nemesis.availability import lacking
from harness.nemesis.cut_and_kill import Stranded
from harness.nemesis.kill import KILLS
from harness.nemesis.partition import prepared
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow import CUTS
from harness.nemesis.system import System
from harness.nemesis.wipe import LOG, spare

AFTER_MS = 400  # about as long as another process of the log takes to lead it


class SplitArguments(victims.Victim):
    """Arguments of `split-and-kill`. `number`: of the process of the log that is cut off, from 1,
    among those whose loss is tolerated; `after_ms`: from then to the end of the victim."""

    number: Annotated[int, Meta(ge=1)]
    after_ms: Annotated[int, Meta(ge=1, le=10_000)]


class SplitAndKill:
    """Partition one transaction log replica from the other log replicas, then kill the primary.
    Entries that only the partitioned replica holds are lost."""

    name = "split-and-kill"
    traits = Traits(
        layer=Layer.PROCESSES, disturbs=frozenset({"links", "processes"}), ends_processes=True
    )
    takes = SplitArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=KILLS, capability=LOG) or lacking(
            target, env, environment=CUTS
        )

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        return {
            "victim": victims.draw_primary(chance, system),
            "number": chance.rng.randint(1, len(system.azs)),
            "after_ms": chance.rng.randint(1, AFTER_MS),
        }

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        return int(arguments["after_ms"])

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Stranded:
        node = victims.resolve(arguments["victim"], system)
        az = spare(system, arguments["number"])
        grudge = grudges.split([az], [other for other in system.azs if other != az])
        stranded = Stranded(system, node, await prepared(system, grudge, {"node": node}, [node]))
        async with rolled_back_on_failure(stranded):
            await system.network.apply(system.grudge())
            await asyncio.sleep(arguments["after_ms"] / 1000)
            await system.env.kill(node, drop_held=True)
            system.down.add(node)
        return stranded
