"""Links with additional delay."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import (
    CanCutClients,
    CanPartition,
    Environment,
    SlowsClientsOnly,
)
from harness.nemesis import links, victims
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

DELAY_MS = 100
CUTS = (CanPartition, "cannot block or delay traffic between nodes")
LINKS = ((CanPartition, CanCutClients), "cannot block or delay network traffic")


class Delay(links.OfLinks):
    delay_ms: Annotated[int, Meta(ge=1, le=60_000)]


class SlowLinks:
    """Add latency and jitter to every network link of one process. If the environment cannot delay
    traffic between nodes, only client links are delayed, and the history records that."""

    name = "slow"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), widens=True)
    takes = Delay

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=LINKS)

    def draw(self, chance: DrawContext, system: System[Environment, Target]) -> Arguments:
        most = chance.scaled(DELAY_MS)
        delay_ms = chance.rng.randint(min(10, most), most)
        return {"victim": victims.draw_process(chance, system), "delay_ms": delay_ms}

    async def inject(self, system: System[Environment, Target], arguments: Arguments) -> Slow:
        node = victims.resolve(arguments["victim"], system)
        only = only_clients(system)
        if only is not None and node not in system.env.nodes:
            raise Skipped(f"no client has a link to {node}, and {only}")
        before = await links.count(system, node, "delayed")
        slow = Slow(system, node, arguments["delay_ms"], before)
        if "way" in arguments:
            slow.did["way"] = arguments["way"]
        if only is not None:
            slow.did["only"] = f"links of clients: {only}"
        async with rolled_back_on_failure(slow):
            await shape(system, node, arguments["delay_ms"] / 1000, arguments.get("way", "both"))
        return slow


class Slow:
    def __init__(
        self, system: System[Environment, Target], node: str, delay_ms: int, before: int
    ) -> None:
        self.did: dict[str, Any] = {"node": node, "delay_ms": delay_ms}
        self._system = system
        self._node = node
        self._before = before

    async def heal(self) -> Effect:
        delayed = await links.count(self._system, self._node, "delayed") - self._before
        await shape(self._system, self._node, 0.0, self.did.get("way", "both"))
        return Effect(delayed > 0, {"node": self._node, "delayed_bytes": delayed})


def only_clients(system: System[Any, Any]) -> str | None:
    """Return why links between nodes can't be slowed down; None if they can."""
    if not system.cuts_nodes:
        return f"the {system.env.name} environment cannot affect traffic between nodes"
    network = system.network
    return network.why_not_nodes if isinstance(network, SlowsClientsOnly) else None


async def shape(
    system: System[Environment, Target], node: str, delay_s: float, way: links.Way = "both"
) -> None:
    """Delay all links of a process, with jitter; 0 ends it."""
    await links.shape(system, node, way, delay_s=delay_s, jitter_s=delay_s / 4)
