"""A node is taken off its network, and connected again on healing."""

from __future__ import annotations

from harness.db import Target
from harness.environments.protocol import CanDisconnect, Environment
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System


class Disconnect:
    """Disconnect a node from the network entirely, as if its cable were pulled. The node has no
    address during the fault, and all its connections break, including the harness's control
    connection."""

    name = "disconnect"
    traits = Traits(layer=Layer.PROCESSES, disturbs=frozenset({"links"}), in_all=False)
    takes = victims.Victim

    def available(self, target: Target, env: Environment) -> str | None:
        disconnects = CanDisconnect, "cannot disconnect a node from its network"
        return lacking(target, env, environment=disconnects)

    def draw(self, chance: DrawContext, system: System[CanDisconnect, Target]) -> Arguments:
        return {"victim": victims.draw_process(chance, system)}

    async def inject(
        self, system: System[CanDisconnect, Target], arguments: Arguments
    ) -> Disconnected:
        node = victims.resolve(arguments["victim"], system)
        done = Disconnected(system, node, system.target.topology().is_primary(node))
        async with rolled_back_on_failure(done):
            system.paused.add(node)
            await system.env.disconnect(node)
        return done


class Disconnected:
    def __init__(self, system: System[CanDisconnect, Target], node: str, was_primary: bool) -> None:
        self.did = {"node": node, "was_primary": was_primary}
        self._system = system
        self._node = node

    async def heal(self) -> Effect:
        effective = not await self._system.env.connected(self._node)
        await self._system.env.reconnect(self._node)
        self._system.paused.discard(self._node)
        return Effect(effective, {"node": self._node})
