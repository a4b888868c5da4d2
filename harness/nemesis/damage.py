"""Bits of a stored log flip: the process must notice, and get a whole copy from the others."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, TypedDict

from msgspec import Meta

from harness.db import HasLog, Target
from harness.environments.protocol import CanDamage, Environment
from harness.nemesis.availability import lacking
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
from harness.nemesis.wipe import LOG, WipeArguments, Wiped, spare

DAMAGES = (CanDamage, "cannot corrupt files")
PLACES = 1 << 20
# In the log of a start: a file in which it found damage; and one that it removed unread, or whose
# end was torn, so that the flipped bit may not have been in any record.
NOTICED = re.compile(r"(\S+) is damaged at byte")
UNSEEN = re.compile(r"(\S+)(?: is obsolete|: truncated at a torn write|: rewrote the trailer)")


class DamageArguments(WipeArguments):
    """`place`: the bit to flip, as a fraction of the data, in units of 2**-20."""

    place: Annotated[int, Meta(ge=0, lt=PLACES)]


class Last(TypedDict, total=False):
    last: bool


class LogDamageArguments(DamageArguments, Last):
    """Arguments of `damage`. `last`: `place` is in the last bytes that were written, which belong
    to the last records, instead of the first half of the data."""


class Damage:
    """Kill a replica of the transaction log and flip one bit in its files. Half of the time the bit
    is in the last records. Healing restarts the replica and waits until it is a voting member with
    intact data."""

    name = "damage"
    traits = Traits(
        layer=Layer.PROCESSES, disturbs=frozenset({"processes", "disks"}), ends_processes=True
    )
    takes = LogDamageArguments

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=DAMAGES, capability=LOG)

    def draw(self, chance: DrawContext, system: System[CanDamage, HasLog]) -> Arguments:
        number = chance.rng.randint(1, len(system.azs))
        place = chance.rng.randrange(PLACES)
        return {"number": number, "place": place, "last": place % 2 == 1}

    async def inject(self, system: System[CanDamage, HasLog], arguments: Arguments) -> Damaged:
        process = spare(system, arguments["number"])
        damaged = Damaged(system, process)
        async with rolled_back_on_failure(damaged):
            await damaged.kill()
            await damaged.flip(arguments["place"], last=arguments.get("last", False))
        return damaged


class LaterLogs:
    """What processes have logged since this was made."""

    def __init__(self, env: Environment, before: Mapping[str, str | None]) -> None:
        self._env = env
        self._before = {process: len(text or "") for process, text in before.items()}

    @classmethod
    async def of(cls, env: Environment) -> LaterLogs:
        return cls(env, await env.logs())

    async def read(self) -> dict[str, str]:
        logs = await self._env.logs()
        return {p: (text or "")[self._before.get(p, 0) :] for p, text in logs.items()}


class Damaged(Wiped):
    logs: LaterLogs | None = None
    _may_be_unsynced = False

    async def flip(self, place: int, *, last: bool) -> None:
        """Flip a bit in the data of the killed process. Raises `Skipped` if it has none."""
        env = self._system.env
        assert isinstance(env, CanDamage)
        logs = await LaterLogs.of(env)
        file = await env.damage(self._process, place / PLACES - last)
        if file is None:
            raise Skipped(f"{self._process} has no data file to damage")
        self.logs, self.did["file"] = logs, file
        self._may_be_unsynced = last and not env.simulated

    async def heal(self) -> Effect:
        """Restart the process, and check that it reports the damage. The fault had no effect if the
        bit was in a file that was about to be removed, or may have been in an unfinished write."""
        effect = await super().heal()
        if self.logs is None:
            return effect
        log = (await self.logs.read()).get(self._process, "")
        file = self.did["file"]
        noticed = any(text in log for text in self._system.target.features.damage)
        noticed = noticed or file.endswith(tuple(NOTICED.findall(log)))
        if not noticed and (self._may_be_unsynced or file.endswith(tuple(UNSEEN.findall(log)))):
            return Effect(effective=False, measured=effect.measured)
        return Effect(effect.effective, {**effect.measured, "noticed": noticed})
