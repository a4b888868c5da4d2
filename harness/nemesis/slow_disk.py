"""Disks that take long to sync, so that much of what was written is not durable yet."""

from __future__ import annotations

from typing import Annotated, Any, TypedDict

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import CanSlowDisks, Environment
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System

SLOWS = (CanSlowDisks, "cannot slow down disks")
SYNCS = "the time of syncs"  # which one fault at a time borrows
FSYNC_MS = 60
SYNCS_A_LEASE = 10  # where leases are long, syncs may be slower


class SlowDiskArguments(TypedDict):
    """Arguments of `slow-disk`. `fsync_ms`: how long a sync takes, up to twice that."""

    fsync_ms: Annotated[int, Meta(ge=1, le=10_000)]


class SlowDisk:
    """Slow down fsync for all processes."""

    name = "slow-disk"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"disks"}), widens=True, preloads=True)
    takes = SlowDiskArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=SLOWS)

    def draw(self, chance: DrawContext, system: System[CanSlowDisks, Target]) -> Arguments:
        lease_ms = system.target.features.lease_ms or 0
        most = chance.scaled(max(FSYNC_MS, lease_ms // SYNCS_A_LEASE))
        return {"fsync_ms": chance.rng.randint(min(5, most), most)}

    async def inject(self, system: System[CanSlowDisks, Target], arguments: Arguments) -> Slow:
        if SYNCS in system.borrowed:
            raise Skipped("another fault has slowed down syncs and not healed yet")
        before = await shape(system, arguments["fsync_ms"])
        system.borrowed.add(SYNCS)
        return Slow(system, arguments["fsync_ms"], before)


class Slow:
    def __init__(self, system: System[CanSlowDisks, Target], fsync_ms: int, before: int) -> None:
        self.did: dict[str, Any] = {"fsync_ms": fsync_ms}
        self._system = system
        self._before = before

    async def heal(self) -> Effect:
        syncs = await shape(self._system, 0) - self._before
        self._system.borrowed.discard(SYNCS)
        return Effect(syncs > 0, {"syncs": syncs})


async def shape(system: System[CanSlowDisks, Target], fsync_ms: int) -> int:
    """Set how long syncs take, 0: as usual; return how many there were so far."""
    return sum([await system.env.slow_disk(process, fsync_ms) for process in system.env.processes])
