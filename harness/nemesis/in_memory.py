"""Faults whose state is in a server's memory, and which therefore end when the server dies."""

from abc import ABC, abstractmethod
from typing import Any

from harness.environments.protocol import CanKill
from harness.errors import EnvironmentFailed
from harness.history.faults import DIED_AFTER_MS
from harness.nemesis.protocol import Effect
from harness.nemesis.system import System


class InMemoryFault(ABC):
    """An injection that lasts until it is healed or its server dies.

    Only the environment can prove a death. A server that is merely unreachable keeps the fault, so
    healing fails and is retried.

    Attributes:
        resource: Names the state that the fault changes, including the node.
        is_left_behind: Whether `undo_persisted` found the fault, but could not remove it.
    """

    def __init__(self, system: System[Any, Any], resource: str, did: dict[str, Any]) -> None:
        self.did, self.system, self.resource = did, system, resource
        self.node: str = did["node"]
        self._began = self._checked_at = system.env.now()
        self._ended_at: int | None = None  # set by the first death
        self._awaits_restart = self.is_left_behind = False

    @property
    def has_died(self) -> bool:
        return self._ended_at is not None

    @abstractmethod
    async def undo(self) -> Effect:
        """Measure and remove the fault on the process that received it."""

    @abstractmethod
    async def initial_effect(self) -> Effect:
        """Return the effect that was measured right after the injection."""

    async def undo_persisted(self) -> bool:
        """Remove the fault if a restarted server has loaded it from a file; return whether so."""
        return False

    async def heal(self) -> Effect:
        # Once the fault is over, its resource may belong to a later fault.
        if self._ended_at is None or self._awaits_restart:
            await self.follow_restart()
        if self._ended_at is None:
            try:
                return await self.undo()
            except EnvironmentFailed:
                await self.follow_restart()
                if self._ended_at is None:
                    raise
        effective, measured = await self.initial_effect()
        lasted_ms = round((self._ended_at - self._began) / 1e6)
        return Effect(effective, {**measured, DIED_AFTER_MS: lasted_ms})

    async def follow_restart(self) -> None:
        """Notice a death, and clean up once the server runs again. Raises `EnvironmentFailed`."""
        env = self.system.env
        state = await env.state(self.node) if isinstance(env, CanKill) else "running"
        exits = [e.time for e in env.exits if e.process == self.node and e.time >= self._checked_at]
        self._checked_at = env.now()
        if exits or state == "dead":
            self._awaits_restart = True
            if self._ended_at is None:
                self._ended_at = min(exits, default=env.now())
        if self._awaits_restart and state == "running":
            if await self.undo_persisted():
                self._ended_at = env.now()
            self._awaits_restart = False
