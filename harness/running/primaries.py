"""Who the primaries were during a run: as clients are routed, and as nodes say of themselves."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence

import msgspec

from harness.db import Database, Probes
from harness.environments.protocol import Environment
from harness.history.events import NodeRole, RolesSeen, What
from harness.history.events import Primaries as PrimariesSeen
from harness.running.lag import Lag

CHANGES_A_LINE = 20  # of the history
SAMPLE_S = 0.25
SILENCE_NS = 60 * 10**9  # of a simulated history, after which nobody looks any more
UNSEEN = "?"  # stands for the primary of a shard that was not looked at yet


class Primaries:
    """Keeps what changes. `now`: returns nanoseconds since the clients began."""

    def __init__(
        self, env: Environment, target: Database, probes: Probes, now: Callable[[], int]
    ) -> None:
        self._env, self._target, self._probes, self._now = env, target, probes, now
        self._primaries: dict[str, str | None] = {}  # by shard, as clients are routed now
        self._changes: list[tuple[int, str, str | None]] = []  # of them, with their times
        self._said: dict[str, NodeRole] = {}  # what nodes last said of themselves,
        self._roles: list[NodeRole] = []  # and when it changed
        self._lag = Lag(probes, target.features.lag_unit)
        self._sampling: asyncio.Task[None] | None = None
        self._heard = 0  # when something was written last

    def see(self) -> None:
        """Look at the primaries to which clients are routed. Whoever writes to the history calls
        it."""
        self._heard = self._now()
        for shard in self._target.topology().shards:
            if self._primaries.get(shard.name, UNSEEN) != shard.primary:
                self._primaries[shard.name] = shard.primary
                self._changes.append((self._now(), shard.name, shard.primary))

    @property
    def changes(self) -> Sequence[tuple[int, str, str | None]]:
        """Since when, in ns, a shard has had which primary, in order of time."""
        return self._changes

    @property
    def said(self) -> Sequence[NodeRole]:
        """What nodes said of their roles, one entry for each change, in order of time."""
        return self._roles

    @property
    def seen(self) -> list[str | None]:
        """All nodes that were primaries, some of them more than once."""
        return [node for _, _, node in self._changes]

    def begin_asking(self) -> None:
        """Look at all nodes' roles, and how far they are, again and again until `stop_asking`."""
        self._sampling = asyncio.get_running_loop().create_task(self._sample())

    async def stop_asking(self) -> None:
        if self._sampling is not None:
            self._sampling.cancel()
            await asyncio.gather(self._sampling, return_exceptions=True)
            self._sampling = None
            self._lag.end(self._now())

    async def _sample(self) -> None:
        # A simulation in which nothing else happens would go on for ever: it has to end.
        while not self._env.simulated or self._now() - self._heard < SILENCE_NS:
            now = self._now()
            await self._ask_roles(now)
            await self._lag.look(now)
            await asyncio.sleep(SAMPLE_S)

    async def _ask_roles(self, now: int) -> None:
        # In a simulation more requests would make another run of the same seed.
        if not self._env.simulated:
            self.see()  # servers also elect while nothing is written to the history
            for each in await self._probes.roles():
                if each != self._said.get(each.node):
                    self._said[each.node] = each
                    self._roles.append(msgspec.structs.replace(each, since=now))

    def events(self) -> Iterator[What]:
        """Yield all that was seen, in lines of the history."""
        if not self._env.simulated:
            self.see()
        for start in range(0, len(self._changes), CHANGES_A_LINE):
            yield PrimariesSeen(changes=self._changes[start : start + CHANGES_A_LINE])
        for start in range(0, len(self._roles), CHANGES_A_LINE):
            yield RolesSeen(changes=self._roles[start : start + CHANGES_A_LINE])
        yield from self._lag.events()
