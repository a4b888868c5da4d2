"""A process is paused, and resumed on healing."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from harness.db import Target
from harness.environments.protocol import CanPause, Environment
from harness.history.pauses import REPLIED
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System

PAUSES = (CanPause, "cannot pause processes")
PING = b"*1\r\n$4\r\nPING\r\n"


class PauseProbe:
    """Sends a request to each paused node. A node that replies before it is resumed was not paused,
    whatever the state of its processes: the server may be no descendant of them."""

    def __init__(self, env: Environment) -> None:
        self.replied: list[str] = []
        self._env = env
        self._requests: dict[str, asyncio.Task[None]] = {}

    def start(self, node: str) -> None:
        """Call this after the node was paused. Simulated pauses are exact, and auxiliary processes
        may use other protocols, so neither is probed."""
        if not self._env.simulated and node in self._env.nodes:
            self._requests[node] = asyncio.create_task(self._request(node))

    def stop(self, node: str) -> None:
        """Call this before the node is resumed."""
        if (request := self._requests.pop(node, None)) is not None:
            request.cancel()

    async def _request(self, node: str) -> None:
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection(*self._env.control_address(node))
            with contextlib.closing(writer):
                writer.write(PING)
                if await reader.read(1) and node not in self.replied:
                    self.replied.append(node)

    def effect(self, effective: bool, measured: dict[str, Any]) -> Effect:
        """Return the effect of a fault, which has none if a paused node replied."""
        if self.replied:
            return Effect(False, {**measured, REPLIED: self.replied})
        return Effect(effective, measured)


class Pause:
    """Pause a process with SIGSTOP, and resume it with SIGCONT when the fault is healed. The
    process then handles its queued requests."""

    name = "pause"
    traits = Traits(layer=Layer.PROCESSES, disturbs=frozenset({"processes"}))
    takes = victims.Victim

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=PAUSES)

    def draw(self, chance: DrawContext, system: System[CanPause, Target]) -> Arguments:
        return {"victim": victims.draw_process(chance, system)}

    async def inject(self, system: System[CanPause, Target], arguments: Arguments) -> Paused:
        node = victims.resolve(arguments["victim"], system)
        paused = Paused(system, node, system.target.topology().is_primary(node))
        async with rolled_back_on_failure(paused):
            system.paused.add(node)
            await system.env.pause(node)
            paused.probe.start(node)
        return paused


class Paused:
    def __init__(self, system: System[CanPause, Target], node: str, was_primary: bool) -> None:
        self.did = {"node": node, "was_primary": was_primary}
        self.probe = PauseProbe(system.env)
        self._system = system
        self._node = node

    async def heal(self) -> Effect:
        self.probe.stop(self._node)
        effective = await self._system.env.state(self._node) == "paused"
        await self._system.env.resume(self._node)
        self._system.paused.discard(self._node)
        return self.probe.effect(effective, {"node": self._node})
