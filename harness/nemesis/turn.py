"""A cut that changes its direction: the last answers come late, and later requests never.

Whoever counts a lease from the answer to its renewal, and not from the request, is safe as long as
answers are quick, or more renewals get through. It takes both a late answer and a lost renewal,
within a part of the lease, and two independent cuts seldom do that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis import grudges, victims
from harness.nemesis.availability import lacking
from harness.nemesis.partition import NAMED, Cut, prepared
from harness.nemesis.protocol import Arguments, DrawContext, rolled_back_on_failure
from harness.nemesis.slow import CUTS
from harness.nemesis.system import System

DEAF_MS = (100, 250)  # longer than from one renewal to the next, and shorter than a lease


class TurnArguments(victims.Victim):
    """Arguments of `partition-turn`. `deaf_ms`: until the cut turns."""

    deaf_ms: Annotated[int, Meta(ge=0, le=10_000)]


class PartitionTurn:
    """Briefly block traffic to the primary, then block traffic from the primary instead. The
    affected links are those to the transaction log, or to the replicas."""

    name = "partition-turn"
    traits = NAMED
    takes = TurnArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=CUTS, nodes=2)

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        deaf_ms = chance.rng.randint(*DEAF_MS)
        return {"victim": victims.draw_primary(chance, system), "deaf_ms": deaf_ms}

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        return int(arguments["deaf_ms"])

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Cut:
        node = victims.resolve(arguments["victim"], system)
        others = system.azs or [n for n in system.env.nodes if n != node]
        return await turned(system, node, others, arguments["deaf_ms"])


async def turned(system: System[Any, Any], node: str, others: Sequence[str], deaf_ms: int) -> Cut:
    """Cut the links from others to a process for a while, then those from it; return the second
    cut. Raises `Skipped`."""
    deaf = await prepared(system, grudges.one_way(others, [node]), {})
    async with rolled_back_on_failure(deaf):
        await system.network.apply(system.grudge())
        await asyncio.sleep(deaf_ms / 1000)
        mute = await prepared(system, grudges.one_way([node], others), {"deaf_ms": deaf_ms})
    async with rolled_back_on_failure(mute):
        await deaf.heal()  # which applies the second one
    return mute
