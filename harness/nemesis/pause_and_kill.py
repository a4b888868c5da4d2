"""The replicas are paused while the primary dies: they are behind, and campaign at once."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.kill import KILLS, Killed
from harness.nemesis.pause import PAUSES, PauseProbe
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

LEASE_MS = 600  # of a target that has none
Ms = Annotated[int, Meta(ge=1, le=10_000)]


class Pauses(victims.Victim):
    """`behind_ms`: from the pause of the replicas to the end of the primary; `silent_ms`: from then
    on, until they go on."""

    behind_ms: Ms
    silent_ms: Ms


class PauseAndKill:
    """Pause a shard's replicas, kill its primary, then resume all the replicas at once."""

    name = "pause-and-kill"
    traits = Traits(layer=Layer.PROCESSES, disturbs=frozenset({"processes"}), ends_processes=True)
    takes = Pauses

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=KILLS, nodes=2) or lacking(
            target, env, environment=PAUSES
        )

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        lease_ms = _lease_ms(system.target)
        return {
            "victim": victims.draw_primary(chance, system),
            "behind_ms": chance.rng.randint(1, lease_ms),
            "silent_ms": chance.rng.randint(1, 2 * lease_ms),
        }

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        return int(arguments["behind_ms"] + arguments["silent_ms"])

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Silenced:
        primary = victims.resolve(arguments["victim"], system)
        shard = victims.shard_of(arguments["victim"], system)
        replicas = [n for n in shard.nodes if n != primary and n in system.up]
        if not replicas:
            raise Skipped("no replica is running")
        silenced = Silenced(system, primary, replicas)
        async with rolled_back_on_failure(silenced):
            for node in replicas:
                system.paused.add(node)
                await system.env.pause(node)
                silenced.probe.start(node)
            await asyncio.sleep(arguments["behind_ms"] / 1000)
            await system.env.kill(primary)
            system.down.add(primary)
            await asyncio.sleep(arguments["silent_ms"] / 1000)
            await silenced.resume()
        return silenced


class Silenced(Killed):
    """A primary that was killed while its replicas were paused."""

    _system: System[Any, Any]

    def __init__(self, system: System[Any, Any], primary: str, replicas: list[str]) -> None:
        super().__init__(system, primary, system.target.topology().is_primary(primary))
        self.did["paused"] = replicas
        self.probe = PauseProbe(system.env)
        self._replicas = replicas

    async def resume(self) -> None:
        """Resume each replica that is paused. Raises `EnvironmentFailed` after that."""
        failed: EnvironmentFailed | None = None
        for node in self._replicas:
            self.probe.stop(node)
            if node in self._system.paused:
                try:
                    await self._system.env.resume(node)
                    self._system.paused.discard(node)
                except EnvironmentFailed as e:
                    failed = e
        if failed is not None:
            raise failed

    async def heal(self) -> Effect:
        try:
            await self.resume()
        finally:
            effect = await super().heal()
        return self.probe.effect(*effect)


def _lease_ms(target: Target) -> int:
    return target.features.lease_ms or LEASE_MS
