"""A bit of a stored snapshot flips, and a replica restarts, which would begin with it."""

from __future__ import annotations

import asyncio
import re
from typing import Any

from harness.db import Target
from harness.environments.protocol import CanDamage, Environment
from harness.nemesis.availability import lacking
from harness.nemesis.damage import DAMAGES, PLACES, DamageArguments, LaterLogs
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

NOTICED_NS = 5 * 10**9
UNUSABLE = re.compile(r"(\S+) can't be used")  # a snapshot, in the log of a process


class DamageSnapshot:
    """Flip one bit in a stored snapshot and restart a replica, which must not load that
    snapshot."""

    name = "damage-snapshot"
    traits = Traits(
        layer=Layer.PROCESSES,
        disturbs=frozenset({"processes", "disks"}),
        in_all=False,  # a short run may store no snapshot
        ends_processes=True,
    )
    takes = DamageArguments

    def available(self, target: Target, env: Environment) -> str | None:
        missing = lacking(target, env, environment=DAMAGES)
        if missing is None and target.features.store is None:
            return f"target {target.name} has no snapshot store process in this configuration"
        return missing

    def draw(self, chance: DrawContext, system: System[CanDamage, Target]) -> Arguments:
        number = chance.rng.randint(1, max(1, len(system.env.nodes) - 1))
        return {"number": number, "place": chance.rng.randrange(PLACES)}

    async def inject(
        self, system: System[CanDamage, Target], arguments: Arguments
    ) -> DamagedSnapshot:
        store, topology = system.target.features.store, system.target.topology()
        assert store is not None
        replicas = [n for s in topology.shards for n in s.replicas if n in system.up]
        if store in system.down or not replicas:
            raise Skipped("no replica is running that could load a damaged snapshot")
        node = replicas[(arguments["number"] - 1) % len(replicas)]
        damaged = DamagedSnapshot(system, store, node)
        async with rolled_back_on_failure(damaged):
            await damaged.inflict(arguments["place"] / PLACES)
        return damaged


class DamagedSnapshot:
    def __init__(self, system: System[CanDamage, Target], store: str, node: str) -> None:
        self.did: dict[str, Any] = {"process": store, "node": node}
        self._system = system
        self._store = store
        self._node = node
        self._logs: LaterLogs | None = None

    async def inflict(self, part: float) -> None:
        system = self._system
        system.down |= {self._store, self._node}
        await system.env.kill(self._store)
        file = await system.env.damage(self._store, part)
        if file is None:
            raise Skipped("there is no snapshot to damage")
        self.did["file"] = file
        self._logs = await LaterLogs.of(system.env)
        await system.target.restart(self._store)
        system.down.discard(self._store)
        await system.env.kill(self._node)

    async def heal(self) -> Effect:
        """Restart the replica, and wait until a process says that the snapshot is of no use. If
        none does, a newer one may have replaced it: then the fault had no effect."""
        system = self._system
        for process in (self._store, self._node):
            if await system.env.state(process) == "dead":
                await system.target.restart(process)
            system.down.discard(process)
        noticed = self._logs is not None and await self._noticed(self._logs)
        return Effect(noticed, {"node": self._node, "noticed": noticed or None})

    async def _noticed(self, logs: LaterLogs) -> bool:
        # A node leaves out the part of the name that says to which shard the file belongs.
        file, until = self.did["file"], self._system.env.now() + NOTICED_NS
        while not any(
            file.endswith(name)
            for text in (await logs.read()).values()
            for name in UNUSABLE.findall(text)
        ):
            if self._system.env.now() > until:
                return False
            await asyncio.sleep(0.1)
        return True
