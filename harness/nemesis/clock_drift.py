"""The clocks of a node run too fast or too slow."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import CanSkewClocks, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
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

DRIFT_PPM = 50_000  # at strength 100 %: a clock gains or loses up to three seconds a minute
NOTICEABLE_NS = 1_000_000
CLOCKS = (CanSkewClocks, "cannot change the clocks of hosts")


class Drift(victims.Victim):
    ppm: Annotated[int, Meta(ge=-900_000, le=900_000)]


class ClockDrift:
    """Make a node's clocks run too fast or too slow, which also affects its timers and leases."""

    name = "clock-drift"
    traits = Traits(
        layer=Layer.LINKS, disturbs=frozenset({"wall-clock", "clock-rate"}), preloads=True
    )
    takes = Drift

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=CLOCKS)

    def draw(self, chance: DrawContext, system: System[CanSkewClocks, Target]) -> Arguments:
        most = min(900_000, chance.scaled(DRIFT_PPM))
        ppm = chance.rng.randint(most // 10, most) * chance.rng.choice((-1, 1))
        return {"victim": victims.draw_node(chance, system), "ppm": ppm}

    async def inject(self, system: System[CanSkewClocks, Target], arguments: Arguments) -> Drifting:
        node = victims.resolve(arguments["victim"], system)
        clock = await monotonic_clock(system, node)
        _, before = await system.env.clock_error(node)
        borrow_rate(system, node)
        drifting = Drifting(system, node, arguments["ppm"], before, clock)
        async with rolled_back_on_failure(drifting):
            await system.env.drift_clock(node, arguments["ppm"])
        return drifting


class Drifting:
    def __init__(
        self,
        system: System[CanSkewClocks, Target],
        node: str,
        ppm: int,
        before: int,
        clock: str | None = None,
    ) -> None:
        """`clock`: the result of `monotonic_clock` when the fault began."""
        self._clock = clock
        self.did = {"node": node, "ppm": ppm}
        self._system = system
        self._env = system.env
        self._node = node
        self._before = before

    async def heal(self) -> Effect:
        """Undo what the wall clock gained; a monotonic clock can't be set back."""
        await self._env.drift_clock(self._node, 0)
        _, after = await self._env.clock_error(self._node)
        gained = after - self._before
        await self._env.jump_clock(self._node, -gained)
        self._system.borrowed.discard(rate_of(self._system, self._node))
        return await with_clock(
            effect_of(self._node, gained), self._system, self._node, self._clock
        )


async def monotonic_clock(system: System[Any, Any], node: str) -> str | None:
    """Return the field `monotonic_clock` of a real server's INFO: "" if there is none, and None if
    the server does not reply."""
    if system.env.simulated:
        return ""
    if node in system.down | system.paused:
        return None
    try:
        clock: str = await system.target.monotonic_clock(node)
    except EnvironmentFailed:
        return None
    return clock


async def with_clock(
    effect: Effect, system: System[Any, Any], node: str, clock: str | None
) -> Effect:
    """Add the server's monotonic clock to an effect if the fault could not change it: the library
    replaces `clock_gettime`, but not the instruction that reads the CPU's counter."""
    clock = await monotonic_clock(system, node) if clock is None else clock
    if not clock or clock.startswith("POSIX"):
        return effect
    return Effect(effect.effective, {**effect.measured, "monotonic_clock": clock})


def rate_of(system: System[Any, Any], node: str) -> str:
    return f"the rate of the clocks of {system.env.processes[node]}"


def borrow_rate(system: System[Any, Any], node: str) -> None:
    """Raises `Skipped` if another fault has: each would take back what both have gained."""
    if rate_of(system, node) in system.borrowed:
        raise Skipped(f"another fault has changed {rate_of(system, node)} and not healed yet")
    system.borrowed.add(rate_of(system, node))


def effect_of(node: str, ahead_ns: int) -> Effect:
    """Return the effect of a wall clock that was ahead (or behind: negative) by so much."""
    measured = {"node": node, "ahead_ms": round(ahead_ns / 1e6, 3)}
    return Effect(abs(ahead_ns) >= NOTICEABLE_NS, measured)
