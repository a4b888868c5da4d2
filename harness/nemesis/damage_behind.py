"""One process of the log falls behind, the last records of a second one are damaged, and the third
is cut off.

As in `wipe-behind`, the first two are a majority that lacks the last committed record. A log that
takes the damage for a torn write continues without that record; a correct log waits for the third.
"""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import Environment
from harness.nemesis.availability import lacking
from harness.nemesis.damage import DAMAGES, PLACES, Damaged
from harness.nemesis.protocol import Arguments, DrawContext
from harness.nemesis.slow import CUTS
from harness.nemesis.system import System
from harness.nemesis.wipe import LOG
from harness.nemesis.wipe_behind import Outvoted, WipeBehind, WipeBehindArguments


class DamageBehindArguments(WipeBehindArguments):
    """Arguments of `damage-behind`: those of `wipe-behind`, and `place`, the bit to flip among the
    last bytes that were written."""

    place: Annotated[int, Meta(ge=0, lt=PLACES)]


class DamageBehind(WipeBehind):
    """Make one transaction log replica lag, corrupt the second, and partition the third. The first
    is partitioned briefly, and reconnects when the second restarts with a flipped bit in its last
    records. The log must then wait for the third."""

    name = "damage-behind"
    takes = DamageBehindArguments
    _victim = Damaged

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=DAMAGES, capability=LOG) or lacking(
            target, env, environment=CUTS
        )

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        return {**super().draw(chance, system), "place": chance.rng.randrange(PLACES)}

    async def _harm(self, system: System[Any, Any], fault: Outvoted, arguments: Arguments) -> None:
        assert isinstance(fault.wiped, Damaged)
        await fault.wiped.flip(arguments["place"], last=True)
        fault.did["file"] = fault.wiped.did["file"]
