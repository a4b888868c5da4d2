"""A rolling upgrade: nodes of two versions run beside each other for a while."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, TypedDict

from msgspec import Meta

from harness.db import Failover, HandsOver, Target, Upgradable
from harness.environments.protocol import CanKill, CanStart, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import lacking
from harness.nemesis.kill import KILLS
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Skipped, Traits
from harness.nemesis.restart import Done
from harness.nemesis.system import System

BETWEEN_MS = 500
RELIEVE_NS = 8 * 10**9
STARTS = (CanStart, "only attaches to running nodes, and cannot start new processes")


class UpgradeArguments(TypedDict):
    """Arguments of `upgrade`. `between_ms`: from one process to the next."""

    between_ms: Annotated[int, Meta(ge=0, le=60_000)]


class Upgrade:
    """Perform a rolling upgrade: restart each process with the next version of its software. The
    order is the replicas, the primary (after a planned failover), then the other processes. Redis
    and Valkey need `--option upgrade-to=PATH`."""

    name = "upgrade"
    traits = Traits(layer=Layer.PROCESSES, disturbs=frozenset({"processes"}), ends_processes=True)
    takes = UpgradeArguments

    def available(self, target: Target, env: Environment) -> str | None:
        reason = lacking(target, env, environment=STARTS) or lacking(
            target, env, environment=KILLS, capability=(Upgradable, "does not support upgrades")
        )
        if reason is None and not (isinstance(target, Upgradable) and target.features.upgradable):
            return "there is no version to upgrade to; pass --option upgrade-to=PATH"
        return reason

    def draw(self, chance: DrawContext, system: System[CanKill, Upgradable]) -> Arguments:
        return {"between_ms": chance.rng.randint(0, BETWEEN_MS)}

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        assert isinstance(target, Upgradable)
        return int(arguments["between_ms"]) * len(target.features.upgradable)

    async def inject(self, system: System[CanKill, Upgradable], arguments: Arguments) -> Done:
        """Upgrade what runs; what another fault has killed is started with the new version then."""
        env, target = system.env, system.target
        if system.paused:
            raise Skipped("a paused process cannot be stopped for the upgrade")
        if not target.features.upgradable:
            raise Skipped("there is no later version to upgrade to")
        primaries = target.topology().primaries
        nodes = sorted(env.nodes, key=primaries.__contains__)
        others = [p for p in target.features.upgradable if p not in nodes]
        version = target.upgrade()
        upgraded: list[str] = []
        failed: EnvironmentFailed | None = None
        for process in (*nodes, *others):
            if process in system.down:
                continue
            try:
                await self._relieve(process, system)
                await env.kill(process)
                await target.restart(process)
            except EnvironmentFailed as e:  # the others must not stay behind
                failed = e
                continue
            upgraded.append(process)
            await asyncio.sleep(arguments["between_ms"] / 1000)
        if failed is not None:
            raise failed
        return Done({"processes": upgraded}, Effect(bool(upgraded), {"version": version}))

    @staticmethod
    async def _relieve(node: str, system: System[Any, Any]) -> None:
        """Have a primary hand over to a replica first, as an operator would, where it can. Raises
        `EnvironmentFailed`."""
        target = system.target
        shard = target.topology().of_node(node)
        if not isinstance(target, HandsOver) or shard is None or shard.primary != node:
            return
        able = [replica for replica in shard.replicas if replica in system.up]
        deadline = system.env.now() + RELIEVE_NS
        while able:  # a replica that was just started has to synchronize before
            try:
                await target.hand_over(able[0])
                return
            except EnvironmentFailed as e:
                if "unknown command" in str(e).lower() and isinstance(target, Failover):
                    await target.promote(able[0])  # Redis before 6.2
                    await target.repoint(shard.nodes)
                    return
                if system.env.now() > deadline:
                    raise
            able.append(able.pop(0))
            await asyncio.sleep(0.1)
