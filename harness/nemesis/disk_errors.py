"""Disks that stall, are full, or fail.

A process may well end when its disk fails: that is the safe thing to do. So such an end is a part
of the effect, and healing starts the process again.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import Annotated, Any

from msgspec import Meta

from harness.db import Target
from harness.environments.protocol import (
    CanFailDisks,
    CanKill,
    CanSlowDisks,
    DiskCall,
    Environment,
)
from harness.errors import EnvironmentFailed
from harness.history.crash_reports import signal_of
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.kill import KILLS
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow_disk import SLOWS, SYNCS
from harness.nemesis.system import System
from harness.nemesis.wipe import spare

FAILS = (CanFailDisks, "cannot inject disk errors")
ENDS_S = 0.2  # for a process whose disk has just failed
TRIES_NS = 2 * 10**9  # until a process that was started reads
STALL_MS = (1000, 5000)
# Other faults may begin meanwhile, as a loss of power, which shows what a sync has lied about.
FAILING = Traits(
    layer=Layer.LINKS, disturbs=frozenset({"disks", "processes"}), in_all=False,
    ends_processes=True, preloads=True,
)  # fmt: skip


def draw_writer(chance: DrawContext, system: System[Any, Any]) -> str:
    """Draw a process that writes to its disk: one of the log if there is one, else a node."""
    return chance.rng.choice(system.azs) if system.azs else victims.draw_node(chance, system)


def writer(victim: str, system: System[Any, Any]) -> str:
    """Return the process of a victim; of the log, one that may be lost. Raises `Skipped`."""
    if victim in system.azs:
        victim = spare(system, system.azs.index(victim) + 1)
    process = victims.resolve(victim, system)
    if process in system.failing:
        raise Skipped(f"the disk of {process} is already failing")
    return process


class FailingSync:
    """Make one fsync of a process fail, while later fsyncs report success, as on Linux. The data of
    the failed fsync stays readable, but is lost when the power fails."""

    name = "failing-sync"
    traits = FAILING
    takes = victims.Victim
    call: DiskCall = "sync"

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=FAILS)

    def draw(self, chance: DrawContext, system: System[CanFailDisks, Target]) -> Arguments:
        return {"victim": draw_writer(chance, system)}

    async def inject(self, system: System[CanFailDisks, Target], arguments: Arguments) -> Failing:
        failing = Failing(system, writer(arguments["victim"], system), self.call)
        async with rolled_back_on_failure(failing):
            await failing.begin(0.0)
        return failing


class FullDisk(FailingSync):
    """Simulate a full disk for one process: no file can grow until the fault is healed."""

    name = "full-disk"
    call: DiskCall = "write"


class Unreadable(victims.Victim):
    percent: Annotated[int, Meta(ge=0, le=99)]


class UnreadableDisk:
    """Kill a process and restart it on a disk that returns read errors partway through a file. The
    process must not continue with partial data."""

    name = "unreadable-disk"
    traits = replace(FAILING, layer=Layer.PROCESSES)
    takes = Unreadable

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=FAILS) or lacking(target, env, environment=KILLS)

    def draw(self, chance: DrawContext, system: System[CanFailDisks, Target]) -> Arguments:
        return {"victim": draw_writer(chance, system), "percent": chance.rng.randrange(100)}

    async def inject(self, system: System[CanFailDisks, Target], arguments: Arguments) -> Failing:
        assert isinstance(system.env, CanKill)
        process = writer(arguments["victim"], system)
        failing = Failing(system, process, "read")
        failing.did["percent"] = arguments["percent"]
        async with rolled_back_on_failure(failing):
            await system.env.kill(process)
            await failing.begin(arguments["percent"] / 100)
            with contextlib.suppress(EnvironmentFailed):  # it has refused to start
                await system.target.restart(process)
            await failing.tried()
        return failing


class Failing:
    def __init__(self, system: System[CanFailDisks, Target], process: str, call: DiskCall) -> None:
        self.did: dict[str, Any] = {"node": process, "fails": call}
        self._system = system
        self._process = process
        self._call = call
        self._began = system.env.now()
        self._before = 0
        self._part = 0.0
        self._ended = False

    async def begin(self, part: float) -> None:
        self._part = part
        self._system.failing.add(self._process)
        self._before = await self._system.env.fail_disk(self._process, self._call, None)
        await self._system.env.fail_disk(self._process, self._call, part)

    async def tried(self) -> None:
        """Wait until a call has failed, for a while: a process may not have started yet."""
        env, deadline = self._system.env, self._system.env.now() + TRIES_NS
        while env.now() < deadline:
            if await env.fail_disk(self._process, self._call, self._part) > self._before:
                return
            await asyncio.sleep(ENDS_S)

    async def heal(self) -> Effect:
        system, process = self._system, self._process
        failed = await system.env.fail_disk(process, self._call, None) - self._before
        if failed:
            await self._let_it_end()
        if process not in system.down and await system.env.state(process) == "dead":
            await system.target.restart(process)
        system.failing.discard(process)
        return Effect(failed > 0, {"node": process, "failed_calls": failed, "gave_up": self._ended})

    async def _let_it_end(self) -> None:
        """Take it as expected if the process has ended, but not by a signal: that is a crash."""
        env = self._system.env
        await asyncio.sleep(ENDS_S)
        await env.state(self._process)  # some environments notice ends by this
        for i, exit in enumerate(env.exits):
            its = exit.process == self._process and exit.time >= self._began
            if its and not exit.expected and exit.code_known and signal_of(exit.code) is None:
                env.exits[i], self._ended = replace(exit, expected=True), True


class Stall(victims.Victim):
    sync_ms: Annotated[int, Meta(ge=1, le=60_000)]


class StalledDisk:
    """Make every fsync of one process take seconds."""

    name = "stalled-disk"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"disks"}), in_all=False, preloads=True)
    takes = Stall

    def available(self, target: Target, env: Environment) -> str | None:
        return lacking(target, env, environment=SLOWS)

    def draw(self, chance: DrawContext, system: System[CanSlowDisks, Target]) -> Arguments:
        return {"victim": draw_writer(chance, system), "sync_ms": chance.rng.randint(*STALL_MS)}

    async def inject(self, system: System[CanSlowDisks, Target], arguments: Arguments) -> Stalled:
        if SYNCS in system.borrowed:
            raise Skipped("another fault has slowed down syncs and not healed yet")
        process = writer(arguments["victim"], system)
        stalled = Stalled(system, process, arguments["sync_ms"])
        system.borrowed.add(SYNCS)
        system.failing.add(process)
        async with rolled_back_on_failure(stalled):
            stalled.before = await system.env.slow_disk(process, arguments["sync_ms"])
        return stalled


class Stalled:
    def __init__(self, system: System[CanSlowDisks, Target], process: str, sync_ms: int) -> None:
        self.did: dict[str, Any] = {"node": process, "sync_ms": sync_ms}
        self.before = 0
        self._system = system
        self._process = process

    async def heal(self) -> Effect:
        syncs = await self._system.env.slow_disk(self._process, 0) - self.before
        self._system.borrowed.discard(SYNCS)
        self._system.failing.discard(self._process)
        return Effect(syncs > 0, {"node": self._process, "syncs": syncs})
