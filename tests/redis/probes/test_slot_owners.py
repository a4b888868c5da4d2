"""The check of slot ownership at the end of a run."""

import asyncio
from collections.abc import Sequence
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from harness.checkers.replication.slots import SlotOwnership
from harness.redis.probes.slot_owners import HarnessDrivenMigration, wait_for_slot_agreement
from harness.spec import Spec
from harness.topology import Topology
from tests.support.timelines import record_with, timeline


class InterleavedSlotsCluster:
    """A fake cluster whose slots alternate between two shards.

    The node named `odd` disagrees with the other nodes about the owner of the last slot.
    """

    def topology(self) -> Topology:
        return Topology(())

    async def moves_under_way(self) -> list[str]:
        return []

    async def owners(self, node: str) -> Sequence[tuple[int, int, str]]:
        found = [(slot, slot, f"s{slot % 2}") for slot in range(16384)]
        return [*found[:-1], (16383, 16383, "s0")] if node == "odd" else found


def test_summary_of_scattered_slots_is_short_and_still_shows_differences() -> None:
    def observe_owners(*nodes: str) -> Any:
        # each reading advances by 100 s, so the wait times out at once
        clock = Mock(side_effect=range(0, 10**15, 10**11))
        return asyncio.run(wait_for_slot_agreement(InterleavedSlotsCluster(), nodes, [], clock))  # type: ignore[arg-type]

    same, other = observe_owners("n1", "n2"), observe_owners("n1", "odd")
    assert len(msgspec.json.encode(same)) < 4000
    assert len(set(same.owners.values())) == 1
    assert len(set(other.owners.values())) == 2


def test_late_slot_migration_is_not_blamed_on_the_servers() -> None:
    """The migration finishes after 40 s, while the nodes are being queried."""
    clock, cluster = Mock(return_value=0), InterleavedSlotsCluster()

    def moves() -> list[str]:
        return ["5461-10921 from s2 to s3"] if clock.return_value < 40 * 10**9 else []

    async def slow_query() -> list[str]:
        found = moves()
        clock.return_value += 10**10  # the query takes 10 s, as it might on a busy machine
        return found

    target = Mock(
        spec=HarnessDrivenMigration,
        unfinished_moves=moves,
        slots_unchanged_ms=lambda: 700,
        moves_under_way=slow_query,
        owners=cluster.owners,
        topology=cluster.topology,
    )
    seen = asyncio.run(wait_for_slot_agreement(target, ["n1"], [], clock))
    assert seen.moving == seen.by_hand == []
    assert seen.after_ms > 40_000
    assert seen.unchanged_ms == 700


@pytest.mark.parametrize(("other", "valid"), [("n2", True), ("odd", False)])
def test_max_recovery_extends_the_wait_for_agreement(other, valid) -> None:
    clock = Mock(side_effect=range(0, 10**15, 20 * 10**9))
    seen = asyncio.run(
        wait_for_slot_agreement(InterleavedSlotsCluster(), ["n1", other], [], clock, 50)
    )
    recorded = timeline((1, seen))
    recorded.record = record_with(Spec(max_recovery_s=50))
    verdict = SlotOwnership().check(recorded)
    assert (verdict.valid, "deadline: 50 s" in verdict.why) == (valid, not valid)


def test_a_node_that_has_exited_is_not_waited_for() -> None:
    clock = Mock(side_effect=range(0, 10**15, 10**9))
    cluster = InterleavedSlotsCluster()
    seen = asyncio.run(wait_for_slot_agreement(cluster, ["n1", "odd"], [], clock, dead=["odd"]))
    assert seen.after_ms < 5000
