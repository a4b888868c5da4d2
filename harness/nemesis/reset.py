"""Connections of clients are reset."""

from __future__ import annotations

from typing import Any

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis import links, victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Traits
from harness.nemesis.restart import Done
from harness.nemesis.slow import LINKS
from harness.nemesis.system import System


class Reset:
    """Reset all connections of a node at once; reconnecting is allowed. This affects client
    connections and, if the environment supports it, connections to other processes."""

    name = "reset"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}))
    takes = victims.Victim

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=LINKS)

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        return {"victim": victims.draw_node(chance, system)}

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Done:
        node = victims.resolve(arguments["victim"], system)
        found = {pair: await system.network.reset(*pair) for pair in links.of(system, node)}
        count = sum(found.values())
        did = {"node": node}
        if not any(n for pair, n in found.items() if not {*pair} & {*system.env.client_hosts}):
            did["only"] = "links of clients"
        return Done(did, Effect(count > 0, {"node": node, "connections": count}))
