"""Injects a fault at every step of a slot migration.

No key may be lost, duplicated or served by two shards, and exactly one shard must own the slots in
the end.
"""

import asyncio
from collections import Counter
from collections.abc import Callable

import pytest

from targets.memorydb_py.slots.migrations import MigrationState
from tests.support.exploration import amount, seeds, soak
from tests.targets.memorydb_py.clusters import Client, Cluster, ReplyLost, keys_in_slots
from tests.targets.memorydb_py.logs import AZS

SLOTS = (0, 4000)
CLIENTS = 6

# The steps of a migration, each with a predicate on the state of source and target that detects it.
# The docstring of node/moving/coordinator.py describes the recovery from each step.
Step = Callable[[MigrationState, MigrationState, bool], bool]
STEPS: dict[str, Step] = {
    "nothing is copied": lambda source, target, frozen: bool(source.outgoing),
    "some data": lambda source, target, frozen: any(
        len(its.copied) > 20 for its in target.incoming.values()
    ),
    "commit is sent": lambda source, target, frozen: frozen,
    "commit": lambda source, target, frozen: any(o.committed for o in source.outgoing.values()),
    "own": lambda source, target, frozen: target.slots.owns(0) and bool(source.outgoing),
}
FAULTS = ("kill", "pause", "cut from its log", "cut from the other log", "az")


async def wait_for_migration_step(cluster: Cluster, step: Step) -> None:
    """Wait until the migration from s1 to s2 reaches `step`."""
    source = cluster.nodes[await cluster.primary_of("s1")]
    target = cluster.nodes[await cluster.primary_of("s2")]
    async with asyncio.timeout(10):
        while not step(source.shard.moves, target.shard.moves, bool(source.routing.frozen)):
            await asyncio.sleep(0.0002)


async def inject_and_heal_fault(cluster: Cluster, fault: str, victim: str) -> None:
    """Inject a fault into a node or its nearest log replica, long enough for an election.

    Then heal the fault.
    """
    world, process = cluster.world, cluster.processes[victim]
    near = AZS[(int(victim[1:]) - 1) % 3]
    if fault == "kill":
        world.kill(process)
    elif fault == "pause":
        world.pause(process)
    elif fault == "az":
        world.kill(cluster.azs[near])
    else:
        cluster.cut_from_log(victim)
    await asyncio.sleep(1.5)
    if fault == "kill":
        cluster.start_node(victim)
    elif fault == "pause":
        world.resume(process)
    elif fault == "az":
        cluster.start(near)
    cluster.release()


# The default test run covers each step and each fault once, alternating between source and target.
# All other combinations are soak tests.
CASES = [
    (step, way, whose) if j == (i + 2) % 5 and k == i % 2 else soak(step, way, whose)
    for i, step in enumerate(STEPS)
    for j, way in enumerate(FAULTS)
    for k, whose in enumerate(("source", "target"))
]


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize(("step", "way", "whose"), CASES)
def test_migration_completes_or_rolls_back_after_crash(
    step: str, way: str, whose: str, seed: int
) -> None:
    async def scenario(cluster: Cluster) -> None:
        keys = keys_in_slots(*SLOTS, CLIENTS)
        filler = keys_in_slots(*SLOTS, amount(100, 300), "filler")
        client = Client(cluster)
        for key in filler:
            assert await client.ask(f"SET {key} {key}") == b"OK"
        acknowledged: list[tuple[str, bytes]] = []
        finished = False

        async def push(key: str) -> None:
            client, number = Client(cluster, 0.5), 0
            while not finished:
                number += 1
                try:
                    assert isinstance(await client.ask(f"RPUSH {key} {number}"), int)
                    acknowledged.append((key, b"%d" % number))
                    await asyncio.sleep(0.01)
                except ReplyLost:
                    continue

        clients = [asyncio.create_task(push(key)) for key in keys]
        await asyncio.sleep(0.2)
        victim = await cluster.primary_of("s1" if whose == "source" else "s2")
        await cluster.move(*SLOTS, "s2")
        await wait_for_migration_step(cluster, STEPS[step])
        await inject_and_heal_fault(cluster, way, victim)
        owner = await cluster.wait_for_agreed_owner(*SLOTS)
        await asyncio.sleep(0.3)
        async with asyncio.timeout(10):
            while len(acknowledged) <= 300:
                await asyncio.sleep(0.01)
        finished = True
        await asyncio.gather(*clients)
        await cluster.settled()
        assert await cluster.wait_for_agreed_owner(*SLOTS) == owner
        lists = {key: await client.read(f"LRANGE {key} 0 -1") for key in keys}
        duplicates = [
            (k, v) for k, values in lists.items() for v, n in Counter(values).items() if n > 1
        ]
        assert not duplicates
        assert not [(k, v) for k, v in acknowledged if v not in lists[k]], "lost"
        for key in filler:
            assert await client.read(f"GET {key}") == key.encode()
        if step in ("commit", "own"):
            assert owner == "s2"

    Cluster(f"{step} {way} {whose} {seed}").run(scenario)
