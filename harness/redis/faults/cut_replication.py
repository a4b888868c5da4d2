"""Closes replication connections at arbitrary positions in their byte streams.

On an idle network, a reset falls between two commands. A cut at a byte leaves the replica with part
of a command, transaction or RDB file, which it must discard before it resumes at the right offset.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable
from functools import partial
from itertools import permutations
from typing import Final

from harness.db import Database
from harness.environments.protocol import CanCloseAtByte, CanPartition, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis.availability import STARTS, Requirement
from harness.nemesis.definition import Definition, Injection, Parameter, integer, uniform
from harness.nemesis.protocol import Arguments, Effect, Layer, Skipped, Traits
from harness.nemesis.system import System
from harness.redis.database import TakesCommands
from harness.redis.faults.admin_commands import ADMIN_COMMANDS, REPLICAS

# A position that the stream has not reached by then is replaced, so cuts occur at any write rate.
NEW_POSITION_S: Final = 0.1
MAX_RANDOM_BYTES: Final = 100_000
# The chance that a replica gets a position while it synchronizes. If all its transfers were cut, it
# would never reach a partial resynchronization.
SYNCHRONIZING_CHANCE: Final = 0.25
ROLE_TIMEOUT_S: Final = 0.3


def _check_proxies_nodes(target: Database, env: Environment) -> str | None:
    if isinstance(env, CanPartition) and isinstance(env.network, CanCloseAtByte):
        return None
    return f"the {env.name} environment cannot close a connection at a byte"


class CutReplication(Definition):
    """Close the replicas' connections in the middle of a command, transaction or RDB transfer.

    Replicas may reconnect at once, and resynchronize partially. Add `resync` to cut RDB transfers.
    """

    name = "cut-replication"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)
    tags = frozenset({"lasting", "only-delays"})
    requires = (
        STARTS,
        Requirement("an environment with a proxy between the nodes", _check_proxies_nodes),
        ADMIN_COMMANDS,
        REPLICAS,
    )
    parameters = {
        "after_bytes": Parameter(
            integer(1, 2**40),
            "cut each replica's stream once, after this many bytes (default: up to ten times a "
            "second, at random positions)",
            optional=True,
        ),
        "seed": Parameter(integer(0), "selects the random positions", uniform(0, 2**31)),
    }
    records = ("after_bytes",)
    measures = ("connections",)
    effective_if = "a connection was closed"
    sentence, detail = "the replication streams were cut", "after {after_bytes} bytes"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "can interrupt a replica that has discarded its data"

    async def inject(
        self, system: System[CanPartition, TakesCommands], arguments: Arguments
    ) -> Injection:
        network, position = system.env.network, arguments.get("after_bytes")
        assert isinstance(network, CanCloseAtByte)
        # Include all pairs of a shard, because replicas can be chained and roles can change.
        shards = system.target.topology().shards
        pairs = [pair for shard in shards for pair in permutations(shard.nodes, 2)]
        if self.name in system.borrowed:
            raise Skipped("another active fault is already cutting the replication streams")
        rng, healing, closed = random.Random(arguments["seed"]), asyncio.Event(), list[int]()

        async def set_positions(choose: Callable[[str], int]) -> None:
            closed.append(await network.close_after([(a, b, choose(b)) for a, b in pairs]))

        async def cut_repeatedly() -> None:
            while position is None and not healing.is_set():
                await set_positions(partial(_random_position, rng, await _connected(system)))
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(healing.wait(), NEW_POSITION_S)

        async def heal() -> Effect:
            healing.set()
            try:
                await cutting
            finally:
                await set_positions(lambda _: 0)
                system.borrowed.discard(self.name)
            return Effect(any(closed), {"connections": sum(closed)})

        await set_positions(lambda _: position or 0)
        system.borrowed.add(self.name)
        cutting = asyncio.create_task(cut_repeatedly())
        return Injection({} if position is None else {"after_bytes": position}, heal)


def _random_position(rng: random.Random, connected: set[str], replica: str) -> int:
    """Return a log-uniform number of bytes, or 0 to leave a replica's stream alone."""
    if replica in connected or rng.random() < SYNCHRONIZING_CHANCE:
        return int(MAX_RANDOM_BYTES ** rng.random())
    return 0


async def _connected(system: System[Environment, TakesCommands]) -> set[str]:
    """Return the replicas that have finished synchronizing."""
    connected, topology = set(), system.target.topology()
    for node in (node for node in system.up if not topology.is_primary(node)):
        with contextlib.suppress(EnvironmentFailed):
            if "connected" in await system.target.ask(node, "ROLE", timeout_s=ROLE_TIMEOUT_S):
                connected.add(node)
    return connected
