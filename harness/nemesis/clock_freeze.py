"""A machine is paused as a virtual one is: its clocks do not notice."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import CanPause, CanSkewClocks, Environment
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.clock_drift import (
    CLOCKS,
    NOTICEABLE_NS,
    borrow_rate,
    monotonic_clock,
    rate_of,
    with_clock,
)
from harness.nemesis.pause import PAUSES, PauseProbe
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

STILL_PPM = -999_999  # a simulated clock must advance
USUAL_MS = 2000


class Freeze(victims.Victim):
    """`corrected`: the wall clock is set right on waking, so the monotonic one alone is behind."""

    ms: Annotated[int, Meta(ge=1, le=20_000)]
    corrected: bool


class ClockFreeze:
    """Freeze a node's host and its clocks, like a paused virtual machine. The host resumes as if no
    time had passed. Its wall clock is corrected immediately, or when the fault is healed."""

    name = "clock-freeze"
    traits = Traits(
        layer=Layer.PROCESSES, disturbs=frozenset({"processes", "wall-clock", "clock-rate"}),
        in_all=False, preloads=True,
    )  # fmt: skip
    takes = Freeze

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=CLOCKS) or lacking(target, env, environment=PAUSES)

    def draw(self, chance: DrawContext, system: System[CanSkewClocks, Target]) -> Arguments:
        features = system.target.features
        replaced_ms = features.takeover_ms or features.failover_ms or USUAL_MS
        return {
            "victim": victims.draw_node(chance, system),
            "ms": min(20_000, chance.rng.randint(replaced_ms // 2, 2 * replaced_ms)),
            "corrected": chance.rng.random() < 0.5,
        }

    def injection_ms(self, arguments: Arguments, target: Target) -> int:
        return int(arguments["ms"])

    async def inject(self, system: System[CanSkewClocks, Target], arguments: Arguments) -> Frozen:
        node = victims.resolve(arguments["victim"], system)
        clock = await monotonic_clock(system, node)
        there = system.on(system.env.processes[node])
        if not system.tolerated(there):
            raise Skipped(f"losing the host of {node} would exceed the target's fault tolerance")
        borrow_rate(system, node)
        running = [p for p in there if p not in system.down | system.paused]
        frozen = Frozen(system, node, running, clock)
        async with rolled_back_on_failure(frozen):
            await frozen.stand_still(arguments["ms"], corrected=arguments["corrected"])
        return frozen


class Frozen:
    def __init__(
        self,
        system: System[CanSkewClocks, Target],
        node: str,
        processes: list[str],
        clock: str | None = None,
    ) -> None:
        """`clock`: the result of `monotonic_clock` when the fault began."""
        self._clock = clock
        self.did: dict[str, Any] = {"node": node}
        self._system = system
        self._env = system.env
        self._node = node
        self._paused = processes
        self._probe = PauseProbe(system.env)
        self._lost_ns = self._behind_ns = 0  # of the monotonic clock, and of the wall clock now

    async def stand_still(self, ms: int, *, corrected: bool) -> None:
        env, node = self._env, self._node
        assert isinstance(env, CanPause)
        _, before = await env.clock_error(node)
        try:
            await env.drift_clock(node, STILL_PPM)
            for process in self._paused:
                await env.pause(process)
                self._probe.start(process)
            await asyncio.sleep(ms / 1000)
        finally:
            await env.drift_clock(node, 0)
            self._lost_ns = self._behind_ns = before - (await env.clock_error(node))[1]
        self.did |= {"clock_ms": -round(self._lost_ns / 1e6, 3), "corrected": corrected}
        if corrected:
            await self._correct()
        await self._wake()

    async def _correct(self) -> None:
        await self._env.jump_clock(self._node, self._behind_ns)
        self._behind_ns = 0

    async def _wake(self) -> None:
        assert isinstance(self._env, CanPause)
        while self._paused:
            self._probe.stop(self._paused[-1])
            await self._env.resume(self._paused[-1])
            self._paused.pop()

    async def heal(self) -> Effect:
        await self._wake()
        await self._correct()
        self._system.borrowed.discard(rate_of(self._system, self._node))
        measured = {"node": self._node, "ahead_ms": -round(self._lost_ns / 1e6, 3)}
        effect = self._probe.effect(self._lost_ns >= NOTICEABLE_NS, measured)
        return await with_clock(effect, self._system, self._node, self._clock)
