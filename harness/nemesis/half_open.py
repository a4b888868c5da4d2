"""Connections that are dead, although both ends take them for open."""

from __future__ import annotations

from harness.db import Target
from harness.environments.protocol import CanCutClients, CanPartition, Environment, Silences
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
from harness.nemesis.slow import LINKS
from harness.nemesis.system import System


class HalfOpen:
    """Silently drop all traffic on a process's existing connections; new connections still work.
    Neither end notices when the other end closes, as when a firewall loses its connection state."""

    name = "half-open"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)
    takes = victims.Victim

    def available(self, target: Target, env: Environment) -> str | None:
        network: object = None
        if isinstance(env, CanPartition):
            network = env.network
        elif isinstance(env, CanCutClients):
            network = env.client_network
        if isinstance(network, Silences):
            return None
        cannot = f"the {env.name} environment cannot block individual connections"
        return lacking(target, env, environment=LINKS) or cannot

    def draw(self, chance: DrawContext, system: System[Environment, Target]) -> Arguments:
        return {"victim": victims.draw_process(chance, system)}

    async def inject(self, system: System[Environment, Target], arguments: Arguments) -> Silent:
        node = victims.resolve(arguments["victim"], system)
        silent = Silent(system, node, await links.count(system, node, "held_total"))
        async with rolled_back_on_failure(silent):
            await silent.silence(silent=True)
        return silent


class Silent:
    def __init__(self, system: System[Environment, Target], node: str, before: int) -> None:
        self.did = {"node": node} | ({} if system.cuts_nodes else {"only": "links of clients"})
        self._system = system
        self._node = node
        self._before = before

    async def silence(self, *, silent: bool) -> None:
        network = self._system.network
        assert isinstance(network, Silences)
        await network.silence(links.of(self._system, self._node), silent=silent)

    async def heal(self) -> Effect:
        held = await links.count(self._system, self._node, "held_total") - self._before
        await self.silence(silent=False)
        return Effect(held > 0, {"node": self._node, "bytes_held": held})
