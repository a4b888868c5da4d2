"""Lets other faults begin and heal while a planned failover is in progress."""

import asyncio
import math
from collections.abc import Awaitable
from typing import Any

from harness.errors import EnvironmentFailed, error_reason
from harness.history.events import COMPLETED
from harness.nemesis.definition import CompletedFault, declared_facts
from harness.nemesis.protocol import Effect, Fault, Layer, Skipped
from harness.nemesis.system import System

MAX_ERROR_CHARS = 300


class BackgroundInjection:
    """An injection that the nemesis does not wait for. Healing waits, and records its outcome."""

    def __init__(
        self, system: System[Any, Any], did: dict[str, Any], injection: Awaitable[CompletedFault]
    ) -> None:
        self.did = did
        self._system = system
        self._task = asyncio.create_task(self._complete(injection))

    async def _complete(self, injection: Awaitable[CompletedFault]) -> Effect:
        began, effect = self._system.env.now(), Effect(False, {})
        outcome: dict[str, Any]
        try:
            completed = await injection
            outcome, effect = {"did": completed.did}, completed.effect
        except Skipped as e:
            outcome = {"skipped": str(e)}
        except (EnvironmentFailed, OSError, TimeoutError) as e:
            outcome = {"error": error_reason(e)[:MAX_ERROR_CHARS]}
        outcome["after_ms"] = math.ceil((self._system.env.now() - began) / 1e6)
        return Effect(effect.effective, {**effect.measured, COMPLETED: outcome})

    async def heal(self) -> Effect:
        return await self._task

    async def wait_if_conflicting(self, fault: Fault) -> None:
        """Wait for the injection, unless a step of `fault` may overlap it.

        The harness acts as one operator, who does not reconfigure servers in the middle of a
        failover. Without elections, it also assigns each restarted node its role.
        """
        traits, target = fault.traits, self._system.target
        reconfigures = traits.administrative or traits.moves_primary or traits.moves_slots
        restarts_nothing = traits.layer is Layer.LINKS or declared_facts(fault).has("paused")
        elects = any(target.failover_policy(shard) for shard in target.topology().shards)
        if reconfigures or not (restarts_nothing or elects):
            await asyncio.wait([self._task])
