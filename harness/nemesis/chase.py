"""A series of partitions, pauses and restarts that failpoints trigger.

Some bugs of consensus protocols need several consecutive recoveries to be interrupted, each within
one round trip. Figure 8 of the Raft paper, for example, needs three leaders to fail in turn. An
`ambush` interrupts only one recovery. Here each new victim releases the previous victim and
provokes the next recovery, so the series continues with one isolated process at a time.
"""

import asyncio
import contextlib
import random
from dataclasses import replace
from typing import Any, Literal

from harness.environments.protocol import CanWatchFailpoints
from harness.errors import EnvironmentFailed
from harness.nemesis import grudges
from harness.nemesis.availability import KILLS, PAUSES
from harness.nemesis.definition import Definition, Parameter, one_of
from harness.nemesis.disk import SLOWS, SYNC_LATENCY_RESOURCE
from harness.nemesis.failpoint_partition import Ambush
from harness.nemesis.partition import prepare_partition
from harness.nemesis.process import KILL_TRAITS, Pause
from harness.nemesis.protocol import Arguments, Effect, Injected, Skipped
from harness.nemesis.system import System
from harness.random_streams import stream

IDLE_S = 0.5  # without a failpoint for this long, a new victim provokes the next recovery
# The chances of acting at a selected failpoint. Some hits must pass, or no recovery would finish.
ISOLATE_CHANCE, RESTART_CHANCE = 0.5, 0.9
SELECTED_SHARES = {"isolate_at": 0.5, "restart_at": 0.1}  # of all failpoints, by default
# A resumed process syncs this slowly, so that it reconnects before it ends its interrupted step.
RESUMED_FSYNC_MS = 30


class Chase(Definition):
    """Repeatedly isolate or restart the processes that reach failpoints. Each isolation ends the
    previous one, so consecutive recoveries, such as elections, are interrupted."""

    name = "chase"
    # It provokes elections itself, but the selected failpoints may belong to another fault's steps.
    traits = replace(
        KILL_TRAITS, disturbs=frozenset({"links", "processes"}), in_all=False, needs_trigger=True
    )
    tags = frozenset({"lasting", "kills"})
    requires = (*Ambush.requires, KILLS, PAUSES, SLOWS)
    parameters = {
        "how": Parameter(
            Literal["partition", "pause"],
            "how to isolate a process: `partition` it from its peers, or `pause` it and block the "
            "messages that it was sending",
            one_of("partition", "pause"),
        ),
        **{
            name: Parameter(
                list[str],
                f"a list of phrases; {name.removesuffix('_at')} processes at the failpoints that "
                f"contain one (default: a random {share:.0%} of the failpoints)",
                optional=True,
            )
            for name, share in SELECTED_SHARES.items()
        },
        "seed": replace(Ambush.parameters["seed"], doc="the random seed that selects the victims"),
    }
    records = ("how",)
    measures = ("failpoints", "isolations", "restarts")
    effective_if = "a selected failpoint was reached, and a process was isolated or restarted"
    sentence = "processes were interrupted at failpoints"

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> ActiveChase:
        return ActiveChase(system, arguments)


class ActiveChase:
    """Isolates and restarts processes at failpoints until it is healed."""

    def __init__(self, system: System[Any, Any], arguments: Arguments) -> None:
        self.did: dict[str, Any] = {"how": arguments["how"]}
        self._system = system
        self._arguments = arguments
        self._rng = random.Random(arguments["seed"])
        self._counts = dict.fromkeys(Chase.measures, 0)
        self._isolation: list[Injected] = []  # the faults that isolate the current victim
        self._slows_disks = (
            self.did["how"] == "pause" and SYNC_LATENCY_RESOURCE not in system.borrowed
        )
        if self._slows_disks:
            system.borrowed.add(SYNC_LATENCY_RESOURCE)
        self._tasks = [
            asyncio.create_task(self._isolate_forever()),
            asyncio.create_task(self._restart_forever()),
        ]

    async def _next_hit(self, parameter: str, *, holds: bool = False) -> str:
        """Return the next process that reaches one of the failpoints that a parameter selects."""

        def is_selected(point: str) -> bool:
            if parameter in self._arguments:
                return any(phrase in point for phrase in self._arguments[parameter])
            rng = stream(self._arguments["seed"], f"{parameter}/{point}")
            return rng.random() < SELECTED_SHARES[parameter]

        env: CanWatchFailpoints = self._system.env
        process, _ = await env.next_point(lambda _: True, is_selected, holds=holds)
        self._counts["failpoints"] += 1
        return process

    async def _may_stop(self, process: str) -> bool:
        system = self._system
        is_running = await system.env.state(process) == "running"
        return is_running and process not in system.down and system.tolerated([process])

    async def _restart_forever(self) -> None:
        while True:
            process = await self._next_hit("restart_at")
            if self._rng.random() < RESTART_CHANCE and await self._may_stop(process):
                await self._system.env.kill(process)
                self._counts["restarts"] += 1
                # The process may be isolated before it is ready. The run checks that it recovers.
                with contextlib.suppress(EnvironmentFailed):
                    await self._system.target.restart(process)

    async def _isolate_forever(self) -> None:
        previous = None
        while True:
            victim = await self._next_victim()
            await self._isolate(victim)
            await self._slow_only_disk_of(previous)
            previous = victim

    async def _next_victim(self) -> str:
        """Wait for a random hit of a failpoint, and return its process.

        If the hits cease, return the process of the last hit, which has often just won an election.
        """
        victim: str = self._rng.choice(self._system.azs or self._system.env.nodes)
        is_chosen = False
        with contextlib.suppress(TimeoutError):
            while not is_chosen:
                is_chosen = self._rng.random() < ISOLATE_CHANCE
                async with asyncio.timeout(IDLE_S):
                    victim = await self._next_hit("isolate_at", holds=is_chosen)
        return victim

    async def _isolate(self, victim: str) -> None:
        """Release the previous victim, and isolate the next victim if the target tolerates that."""
        system, pauses = self._system, self.did["how"] == "pause"
        peers = [each for each in system.env.processes if each != victim]
        grudge = grudges.one_way([victim], peers) if pauses else grudges.split([victim], peers)
        # Without this grudge, healing would deliver the messages that were held at the failpoint.
        number = system.hold(grudge)
        await self._release()
        del system.grudges[number]
        if await self._may_stop(victim):
            with contextlib.suppress(Skipped):
                self._isolation.append(await prepare_partition(system, grudge, {}))
                if pauses:
                    self._isolation.append(await Pause().inject_into(system, victim))
        await system.network.apply(system.grudge())

    async def _release(self) -> None:
        effects = [await fault.heal() for fault in self._isolation]
        self._counts["isolations"] += any(effect.effective for effect in effects)
        self._isolation.clear()

    async def _slow_only_disk_of(self, process: str | None) -> None:
        for each in self._system.env.processes if self._slows_disks else ():
            await self._system.env.slow_disk(each, RESUMED_FSYNC_MS if each == process else 0)

    async def heal(self) -> Effect:
        system, counts = self._system, self._counts
        for task in self._tasks:
            if not task.cancel():
                task.result()  # raises the error that ended the task
        await self._release()
        await system.network.apply(system.grudge())  # a failpoint may just have blocked links
        await self._slow_only_disk_of(None)
        if self._slows_disks:
            system.borrowed.discard(SYNC_LATENCY_RESOURCE)
        has_acted = counts["isolations"] + counts["restarts"] > 0
        return Effect(counts["failpoints"] > 0 and has_acted, counts)
