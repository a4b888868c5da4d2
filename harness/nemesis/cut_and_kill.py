"""A primary is cut off, and killed before that heals: what it has sent meanwhile is lost."""

from __future__ import annotations

from typing import Any

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis import grudges, victims
from harness.nemesis.availability import lacking
from harness.nemesis.kill import KILLS
from harness.nemesis.partition import Cut, prepared
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow import CUTS
from harness.nemesis.system import System


class CutAndKill:
    """Partition a primary from its replicas or transaction log, then kill it during the
    partition."""

    name = "cut-and-kill"
    traits = Traits(
        layer=Layer.PROCESSES,
        disturbs=frozenset({"links", "processes"}),
        ends_processes=True,
        often=True,
    )
    takes = victims.Victim

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=KILLS, nodes=2) or lacking(
            target, env, environment=CUTS
        )

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        return {"victim": victims.draw_primary(chance, system)}

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Stranded:
        node = victims.resolve(arguments["victim"], system)
        others = system.azs or [n for n in system.env.nodes if n != node]
        grudge = grudges.split([node], others)
        cut = await prepared(system, grudge, {"node": node}, [node])
        async with rolled_back_on_failure(cut):  # without a kill
            await system.network.apply(system.grudge())
        return Stranded(system, node, cut)


class Stranded:
    def __init__(self, system: System[Any, Any], node: str, cut: Cut) -> None:
        self.did = cut.did
        self._system = system
        self._node = node
        self._cut = cut

    async def heal(self) -> Effect:
        """Kill the node, drop what it has sent, heal the links, and start it again."""
        system, node = self._system, self._node
        system.down.add(node)
        if await system.env.state(node) != "dead":
            await system.env.kill(node, drop_held=True)
        lost = await self._cut.heal()
        await system.target.restart(node)
        system.down.discard(node)
        return Effect(lost.effective, {"node": node, **lost.measured})
