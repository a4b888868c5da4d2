"""Tests the batches and the command order of slot migrations that the harness performs."""

import asyncio
from typing import Any, cast

from harness.redis.client import Credentials
from targets.control import ControlPath
from targets.replicated.cluster.slot_migration import (
    FIRST_BATCH_SLOTS,
    SLOTS_PER_BATCH,
    SlotMigrator,
)

NODES = "id1 h:1@1 master - 0 0 1 connected 0-16383\nid2 h:2@2 master - 0 0 2 connected\n"


class FakeCluster:
    """Two fake primaries without keys, which record slot state changes in `steps`."""

    def __init__(self) -> None:
        self.steps: list[tuple[str, str, list[int]]] = []  # node, state, slots

    async def ask(self, node: str, *command: Any) -> Any:
        return NODES if command[1] == "NODES" else f"id{node[1:]}"

    async def ask_all(self, node: str, *commands: tuple[Any, ...]) -> list[int]:
        for command in commands:
            if command[1] == "SETSLOT":
                *_, slot, state, _ = command
                if not self.steps or self.steps[-1][:2] != (node, state):
                    self.steps.append((node, state, []))
                self.steps[-1][2].append(slot)
        return [0] * len(commands)


def test_migration_starts_with_a_small_batch_and_updates_the_target_first() -> None:
    async def scenario() -> FakeCluster:
        cluster = FakeCluster()
        moves = SlotMigrator(
            cast(ControlPath, cluster),
            {"s1": "n1", "s2": "n2"}.__getitem__,
            lambda node: ("h", 1),
            Credentials(),
            "classic",
        )
        await moves.start_migration(100, 999, "s1", "s2")
        while moves.describe_unfinished():
            await asyncio.sleep(0)
        return cluster

    steps = asyncio.run(scenario()).steps
    states = [("n2", "IMPORTING"), ("n1", "MIGRATING"), ("n2", "NODE"), ("n1", "NODE")]
    assert [step[:2] for step in steps] == 3 * states
    moved = [sorted(slots) for _, _, slots in steps[::4]]
    assert list(map(len, moved)) == [
        FIRST_BATCH_SLOTS,
        SLOTS_PER_BATCH,
        900 - FIRST_BATCH_SLOTS - SLOTS_PER_BATCH,
    ]
    assert [slot for batch in moved for slot in batch] == list(range(100, 1000))
