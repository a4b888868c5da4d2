"""A primary is killed while slots move from or to its shard."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Literal

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import CanKill, Environment
from harness.nemesis.availability import lacking
from harness.nemesis.kill import KILLS, Killed
from harness.nemesis.move_slots import MoveSlots, SlotsArguments, chosen, drawn_move
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Layer,
    NoPrimary,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System

LATEST_MS = 160  # a move of few keys takes a little less


class MoveAndKillArguments(SlotsArguments):
    """Arguments of `move-and-kill`, beside those of a move. `whose`: the primary of which
    shard is killed; `after_ms`: how long after the move began."""

    whose: Literal["source", "target"]
    after_ms: Annotated[int, Meta(ge=0, le=60_000)]


class MoveAndKill:
    """Start a slot migration, then kill the primary of the source or destination shard. The target
    must have several shards."""

    name = "move-and-kill"
    traits = Traits(
        layer=Layer.PROCESSES,
        disturbs=frozenset({"processes", "roles"}),
        ends_processes=True,
        moves_slots=True,
        often=True,
    )
    takes = MoveAndKillArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=KILLS) or MoveSlots().available(target, env)

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        whose = chance.rng.choice(("source", "target"))
        # The source's first steps are the shortest; the target has received nothing before.
        share = chance.rng.random() ** 2 if whose == "source" else 1 - chance.rng.random() / 2
        return {
            **drawn_move(chance, system),
            "whose": whose,
            "after_ms": round(LATEST_MS * share),
        }

    async def inject(self, system: System[CanKill, Any], arguments: Arguments) -> Killed:
        move = chosen(system, arguments)
        await move.begin(system)
        did = move._asdict()
        await asyncio.sleep(arguments["after_ms"] / 1000)
        shard = system.target.topology().shard_named(did[arguments["whose"]])
        if shard is None or shard.primary is None:
            raise NoPrimary
        killed = Killed(system, shard.primary, was_primary=True)
        killed.did |= did
        async with rolled_back_on_failure(killed):
            system.down.add(shard.primary)
            await system.env.kill(shard.primary)
        return killed
