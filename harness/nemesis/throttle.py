"""Links that carry little."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis import links, victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow import LINKS, only_clients
from harness.nemesis.system import System

KB_PER_S = (10, 30, 100, 300)


class Throttling(links.OfLinks):
    kb_per_s: Annotated[int, Meta(ge=1, le=10**7)]


class Throttle:
    """Limit the bandwidth of each network link of one node, in one or both directions."""

    name = "throttle"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)
    takes = Throttling

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=LINKS)

    def draw(self, chance: DrawContext, system: System[Environment, Target]) -> Arguments:
        return {
            "victim": victims.draw_node(chance, system),
            "kb_per_s": chance.rng.choice(KB_PER_S),
            "way": chance.rng.choice(links.WAYS),
        }

    async def inject(self, system: System[Environment, Target], arguments: Arguments) -> Throttled:
        node = victims.resolve(arguments["victim"], system)
        throttled = Throttled(system, node, arguments, await links.count(system, node, "delayed"))
        if (only := only_clients(system)) is not None:
            throttled.did["only"] = f"links of clients: {only}"
        async with rolled_back_on_failure(throttled):
            await throttled.shape(1000 * arguments["kb_per_s"])
        return throttled


class Throttled:
    def __init__(
        self, system: System[Environment, Target], node: str, arguments: Arguments, before: int
    ) -> None:
        self._way = arguments.get("way", "both")
        self.did: dict[str, Any] = {
            "node": node, "kb_per_s": arguments["kb_per_s"], "way": self._way,
        }  # fmt: skip
        self._system = system
        self._node = node
        self._before = before

    async def shape(self, bytes_per_s: int) -> None:
        await links.shape(self._system, self._node, self._way, bytes_per_s=bytes_per_s)

    async def heal(self) -> Effect:
        delayed = await links.count(self._system, self._node, "delayed") - self._before
        await self.shape(0)
        return Effect(delayed > 0, {"node": self._node, "delayed_bytes": delayed})
