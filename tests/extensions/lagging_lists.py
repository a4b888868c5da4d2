"""A list store whose replicas lag, and whose client, like a driver, reports no roles."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import harness

PRIMARY = "n1"
LAG_S = 0.05
APPENDS: dict[int, list[tuple[float, int]]] = {}  # by key: the time and element of each append


class LaggingClient(harness.Client):
    async def invoke(self, op: harness.Op) -> harness.Op:
        key, element = op.value
        await asyncio.sleep(0.001)
        now = asyncio.get_running_loop().time()
        if op.f == "append":
            APPENDS.setdefault(key, []).append((now, element))
            return op.completed("ok", value=[key, [element, None]])
        until = now if op.node in (None, PRIMARY) else self.replicated_until(now)
        seen = [each for time, each in APPENDS.get(key, ()) if time <= until]
        return op.completed("ok", value=[key, seen])

    def replicated_until(self, now: float) -> float:
        return now - LAG_S


class ReloadingClient(LaggingClient):
    """The replicas serve empty lists for 0.2 s, as if they were reloading their data."""

    def replicated_until(self, now: float) -> float:
        first, _ = APPENDS.get(0, [(now, 0)])[0]
        return first - 1 if 0.5 < now - first < 0.7 else now - LAG_S


class Lagging(harness.Database):
    name = "lagging"
    clients = {"replica-reads": LaggingClient}

    def __init__(self, env: harness.Environment, options: harness.TargetOptions) -> None:
        super().__init__(env, options)
        APPENDS.clear()
        self.features = replace(self.features, promises=frozenset({"replica-prefixes"}))

    def process(self, node: str) -> harness.ProcessSpec:
        async def main(host: Any) -> None:
            await asyncio.sleep(3600)

        return harness.ProcessSpec(name=node, node=node, main=main)

    async def ready(self, node: str) -> bool:
        return True

    async def leaders(self) -> Sequence[str]:
        return [PRIMARY]


class Reloading(Lagging):
    clients = {"replica-reads": ReloadingClient}
