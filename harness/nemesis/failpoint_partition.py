"""A partition that a failpoint triggers.

Some vulnerable windows last one round trip and open once per run: for example, a primary has
announced a planned failover and has no reply yet. A fault that starts at a scheduled time rarely
hits such a window. Server code marks its rare steps as failpoints (`harness.points`), and in a
simulation the nemesis is notified at once. The more often a failpoint has been reached, the less
likely it is chosen, so that frequent failpoints do not use up the faults. This follows CrashTuner
(Lu et al., SOSP 2019), which crashes nodes where they access cluster state.

The fault is a partition because partitions compose: a kill or a pause would interfere with another
fault that is restarting the same process.
"""

import asyncio
import contextlib
import random
from collections.abc import Mapping
from functools import partial
from typing import Any, Literal

from harness.db import Database
from harness.environments.protocol import CanWatchFailpoints
from harness.nemesis.availability import environment_can, target_feature
from harness.nemesis.compound import (
    MIN_DEAF_MS,
    REVERSE_PARTITION_STEPS,
    CompoundFaultState,
    links_around_victim,
    links_from_victim,
    links_to_victim,
)
from harness.nemesis.definition import Definition, Parameter, integer, one_of
from harness.nemesis.partition import Partition, prepare_partition
from harness.nemesis.protocol import Arguments, Effect, Injected, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.wording.sentences import FaultSentence

LINKS = {"both": links_around_victim, "in": links_to_victim, "out": links_from_victim}


def is_rare_hit(rng: random.Random, earlier_hits: int) -> bool:
    """Decide whether to act at a failpoint.

    The probability is 1/2 at its first hit, and falls with the square of the earlier hits.
    """
    return rng.randrange(8 + earlier_hits * earlier_hits) < 4


class Ambush(Definition):
    """Partition a process from its peers when it reaches a failpoint. A failpoint is a marked rare
    step in the server's code, such as a planned failover. Clients can still reach the process."""

    name = "ambush"
    traits = Traits(
        layer=Layer.LINKS,
        disturbs=frozenset({"links"}),
        in_all=False,
        widens=True,
        needs_trigger=True,
    )
    tags = frozenset({"lasting", "deferred"})
    requires = (
        environment_can(CanWatchFailpoints, "observe failpoints in servers"),
        target_feature(
            "marks_points",
            "a target with failpoints (marked rare steps) in its code",
            "has no failpoints in its code",
        ),
    )
    parameters = {
        "way": Parameter(
            Literal["both", "in", "out", "turn"],
            "the traffic to block: `in` (to the process), `out` (from the process), `both`, or "
            "`turn` (first `in`, then `out`)",
            one_of(*LINKS, "turn"),
        ),
        "after_ms": Parameter(
            integer(0, 10_000),
            "the time from reaching the failpoint to the partition (random: 0 to 50 ms)",
            one_of(0, 0, 2, 10, 50),
        ),
        "seed": Parameter(
            int,
            "the random seed that selects the triggering failpoint",
            lambda chance, _: chance.rng.getrandbits(30),
        ),
    }
    records = ("way",)
    measures = ("struck", *Partition.measures)
    effective_if = "a failpoint triggered the partition, and the partition blocked traffic"
    sentence, detail = "{links} were blocked", "just as {point}"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "interrupts a server in the middle of a rare step"

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        """Describe the partition, given its details from the history, `did`.

        If a failpoint triggered the partition, `did` includes the node and the failpoint.
        `Events.faults` copies them from the result that was measured on healing.
        """
        if "node" not in did:
            return FaultSentence("a partition was set to start at a failpoint")
        return super().describe(did)

    async def inject(
        self, system: System[CanWatchFailpoints, Database], arguments: Arguments
    ) -> ArmedPartition:
        return ArmedPartition(system, arguments)


class ArmedPartition:
    """A partition that waits for a failpoint, and is triggered at most once."""

    def __init__(self, system: System[CanWatchFailpoints, Database], arguments: Arguments) -> None:
        self.did: dict[str, Any] = {"way": arguments["way"]}
        self._system = system
        self._arguments = arguments
        self._rng = random.Random(arguments["seed"])
        self._partition: Injected | None = None
        self._is_reversing = False
        self._trigger_details: dict[str, Any] = {}
        self._task = asyncio.create_task(self._wait_for_failpoint())

    async def _wait_for_failpoint(self) -> None:
        system = self._system
        began = system.env.now()
        while self._partition is None:
            process, point = await system.env.next_point(partial(is_rare_hit, self._rng))
            if self._arguments["after_ms"]:
                await asyncio.sleep(self._arguments["after_ms"] / 1000)
            after_ms = (system.env.now() - began) // 10**6
            self._trigger_details = {
                "struck": {"node": process, "point": point, "after_ms": after_ms}
            }
            # If the partition would exceed the target's fault tolerance, wait for another
            # failpoint.
            with contextlib.suppress(Skipped):
                await self._partition_process(process)

    async def _partition_process(self, process: str) -> None:
        system, way = self._system, self._arguments["way"]
        peers = [each for each in system.env.processes if each != process]
        run = CompoundFaultState(system, {"node": process, "peers": peers, "deaf_ms": MIN_DEAF_MS})
        if way == "turn":
            self._is_reversing = True
            try:
                self._partition = await run.run(REVERSE_PARTITION_STEPS)
            finally:
                self._is_reversing = False
            return
        # Store the partition before applying it, so that `heal` can cancel this task at any time.
        self._partition = await prepare_partition(system, LINKS[way](run), {})
        await system.network.apply(system.grudge())

    async def heal(self) -> Effect:
        # Links are already blocked, but the partition is not stored yet. Let the task finish, so
        # that the partition can be healed.
        if self._is_reversing:
            await asyncio.wait([self._task], timeout=2 * MIN_DEAF_MS / 1000)
        self._task.cancel()
        if self._partition is None:
            return Effect(False, {"struck": None})
        held = await self._partition.heal()
        return Effect(held.effective, {**self._trigger_details, **held.measured})
