"""Tests how the `move-slots` fault chooses the slot range to migrate."""

import random
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from harness.history.record import Plan, PlannedFault
from harness.nemesis.move_slots import SlotMigration, migration_of_recent_key, resolve_migration
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.topology import SLOTS, slot_of
from harness.workloads.base import Workload
from harness.workloads.counter import Counter as CounterWorkload

MANY_KEYS = [f"key {n}" for n in range(200)]


def resolve_for_keys(keys: list[str], slot: int, count: int, aimed: bool = True) -> SlotMigration:
    """Return the migration that the fault chooses when the workload has used the given keys."""
    spec = Spec(target="memorydb", environment="simulated", nodes=4, options={"shards": "2"})
    system = assemble(spec, Path("/nonexistent")).system
    system.keys.update(dict.fromkeys(keys))
    return resolve_migration(system, {"slot": slot, "count": count, "to": 0, "aimed": aimed})


def test_single_slots_follow_the_newest_keys(tmp_path: Path) -> None:
    spec = Spec(target="memorydb", environment="simulated", nodes=4, options={"shards": "2"})
    system, rng = assemble(spec, tmp_path).system, random.Random(0)
    system.keys.update(dict.fromkeys(MANY_KEYS))
    moved = Counter(migration_of_recent_key(system, rng)[:2] for _ in range(300))
    assert moved.keys() <= {(slot, slot) for slot in map(slot_of, MANY_KEYS[100:])}
    assert max(moved, key=moved.__getitem__)[0] == slot_of(MANY_KEYS[-1])


@pytest.mark.simulated_servers
def test_only_unspecified_classic_migrations_in_the_simulator_take_single_slots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counts(plan: Plan | None = None, **fields: Any) -> set[int]:
        fields = {"target": "cluster", "environment": "simulated", "workload": "counter", **fields}
        spec = Spec(nemesis="move-slots", seed=1, **fields)
        return {each.arguments["count"] for each in assemble(spec, tmp_path, plan=plan).plan.faults}

    assert counts() == {1}
    ranges = [
        counts(environment="local"),
        counts(options={"moves": "abandoned"}),
        counts(target="memorydb", options={"shards": "2"}),
        counts(fault_parameters={"move-slots": {"to": "0"}}),
        counts(Plan(faults=(PlannedFault(fault="move-slots", at_s=1, until_s=2, arguments={}),))),
    ]
    monkeypatch.setattr(CounterWorkload, "keys_of", Workload.keys_of)
    assert all(min(each) >= SLOTS // 8 for each in [*ranges, counts()])


def test_without_keys_the_generated_range_is_used() -> None:
    assert resolve_for_keys([], 3000, 2000) == SlotMigration(2000, 3999, "s1", "s2")


def test_explicit_slots_in_a_plan_are_not_adjusted(tmp_path: Path) -> None:
    assert resolve_for_keys(MANY_KEYS, 3000, 2000, aimed=False) == SlotMigration(
        2000, 3999, "s1", "s2"
    )
    spec = Spec(target="memorydb", environment="simulated", nodes=4, options={"shards": "2"})
    for arguments in ({"slot": 1, "count": 9, "to": 0}, {"slot": 1}):
        plan = Plan(
            faults=(PlannedFault(fault="move-slots", at_s=1, until_s=2, arguments=arguments),)
        )
        assert "aimed" not in assemble(spec, tmp_path, plan=plan).plan.faults[0].arguments


def test_a_range_begins_and_ends_with_slots_that_have_keys() -> None:
    inside = sorted(slot for slot in map(slot_of, MANY_KEYS) if 2000 <= slot <= 3999)
    assert resolve_for_keys(MANY_KEYS, 3000, 2000) == SlotMigration(
        inside[0], inside[-1], "s1", "s2"
    )


def test_an_empty_range_is_shifted_to_the_only_key_and_keeps_its_size() -> None:
    assert slot_of("foo") == 12182
    assert resolve_for_keys(["foo"], 3000, 2000) == SlotMigration(11182, 13181, "s2", "s1")
