"""Packets that come twice, or out of order."""

from __future__ import annotations

from typing import Any

from harness.db import Target
from harness.environments.protocol import CanGarble, Environment
from harness.nemesis import links, victims
from harness.nemesis.availability import lacking
from harness.nemesis.lossy import Loss
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System

GARBLES = (CanGarble, "cannot duplicate or reorder packets")


class Garble:
    """Duplicate and reorder the network packets of one process, delaying them by up to 20 ms. TCP
    repairs the stream, and treats the disorder as congestion."""

    name = "garble"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)
    takes = Loss

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=GARBLES, nodes=2)

    def draw(self, chance: DrawContext, system: System[CanGarble, Target]) -> Arguments:
        percent = chance.rng.randint(5, 50)
        return {"victim": victims.draw_process(chance, system), "percent": percent}

    async def inject(self, system: System[CanGarble, Target], arguments: Arguments) -> Garbled:
        node = victims.resolve(arguments["victim"], system)
        garbled = Garbled(system, node, arguments, await links.count(system, node, "delayed"))
        async with rolled_back_on_failure(garbled):
            await garbled.garble(arguments["percent"] / 100)
        return garbled


class Garbled:
    def __init__(
        self, system: System[CanGarble, Target], node: str, arguments: Arguments, before: int
    ) -> None:
        self._way = arguments.get("way", "both")
        self.did: dict[str, Any] = {"node": node, "percent": arguments["percent"], "way": self._way}
        self._system = system
        self._node = node
        self._before = before

    async def garble(self, share: float) -> None:
        for source, sink in links.of(self._system, self._node, self._way):
            await self._system.env.garble(source, sink, share)

    async def heal(self) -> Effect:
        delayed = await links.count(self._system, self._node, "delayed") - self._before
        await self.garble(0.0)
        return Effect(delayed > 0, {"node": self._node, "delayed_bytes": delayed})
