"""A process is cut off at the moment in which it does something rare.

Some windows last for one round trip and open once in a run: a primary has sent that it hands over,
and has no answer yet. A fault that begins by the clock hardly ever meets such a window. Code
marks what it seldom does as points (`harness.points`), and in a simulation the nemesis hears of
them at once. The more often a point was reached before, the less likely it is struck, so that
those of every request do not use up the faults. After CrashTuner (Lu et al., SOSP 2019), which
ends nodes where they touch the state of the cluster.

The blow is a cut, as cuts add up: to kill or pause would get in the way of another fault that is
restarting the same process.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import Annotated, Any, Literal, TypedDict

from msgspec import Meta

from harness.db import MarksPoints, Target
from harness.environments.protocol import CanWatchPoints, Environment
from harness.nemesis import grudges
from harness.nemesis.availability import lacking
from harness.nemesis.partition import Cut, prepared
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.nemesis.turn import DEAF_MS, turned

WAYS = ("both", "in", "out", "turn")
AFTER_MS = (0, 0, 2, 10, 50)


class AmbushArguments(TypedDict):
    """Arguments of `ambush`. `way`: which links of the process are cut; `turn`: as by
    `partition-turn`. `after_ms`: from the point to the cut. `seed`: of the choice among points."""

    way: Literal["both", "in", "out", "turn"]
    after_ms: Annotated[int, Meta(ge=0, le=10_000)]
    seed: int


class Ambush:
    """Partition a process from its peers just as it takes a rare step, such as a planned failover.
    Clients can still reach the process."""

    name = "ambush"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False, widens=True)
    takes = AmbushArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(
            target, env, environment=(CanWatchPoints, "cannot observe failpoints in servers"),
            capability=(MarksPoints, "has no failpoints in its code"),
        )  # fmt: skip

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        rng = chance.rng
        return {"way": rng.choice(WAYS), "after_ms": rng.choice(AFTER_MS),
                "seed": rng.getrandbits(30)}  # fmt: skip

    async def inject(self, system: System[CanWatchPoints, Target], arguments: Arguments) -> Waiting:
        return Waiting(system, arguments)


class Waiting:
    """An ambush, from its beginning until it is healed. It strikes once at most."""

    def __init__(self, system: System[CanWatchPoints, Target], arguments: Arguments) -> None:
        self.did: dict[str, Any] = {"way": arguments["way"]}
        self._system = system
        self._arguments = arguments
        self._rng = random.Random(arguments["seed"])
        self._cut: Cut | None = None
        self._is_turning = False
        self._struck: dict[str, Any] = {}
        self._task = asyncio.create_task(self._lie_in_wait())

    def _is_chosen(self, before: int) -> bool:
        """Return whether to strike at a point that was reached so often before: every second time
        at first, and later ever more seldom, by the square of that number."""
        return self._rng.randrange(8 + before * before) < 4

    async def _lie_in_wait(self) -> None:
        system = self._system
        began = system.env.now()
        while self._cut is None:
            process, point = await system.env.next_point(self._is_chosen)
            if self._arguments["after_ms"]:
                await asyncio.sleep(self._arguments["after_ms"] / 1000)
            after_ms = (system.env.now() - began) // 10**6
            self._struck = {"struck": {"node": process, "point": point, "after_ms": after_ms}}
            with contextlib.suppress(Skipped):  # it is more than the target tolerates
                await self._strike(process)

    async def _strike(self, process: str) -> None:
        system, way = self._system, self._arguments["way"]
        others = [each for each in system.env.processes if each != process]
        if way == "turn":
            self._is_turning = True
            try:
                self._cut = await turned(system, process, others, DEAF_MS[0])
            finally:
                self._is_turning = False
            return
        grudge = {
            "both": grudges.split([process], others),
            "in": grudges.one_way(others, [process]),
            "out": grudges.one_way([process], others),
        }[way]
        self._cut = await prepared(system, grudge, {})
        await system.network.apply(system.grudge())

    async def heal(self) -> Effect:
        if self._is_turning:  # links are cut already
            await asyncio.wait([self._task], timeout=2 * DEAF_MS[0] / 1000)
        self._task.cancel()
        if self._cut is None:
            return Effect(False, {"struck": None})
        held = await self._cut.heal()
        return Effect(held.effective, {**self._struck, **held.measured})
