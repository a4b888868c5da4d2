"""Compares a shard's slot ownership with a simple per-slot model."""

from hypothesis import given, settings
from hypothesis import strategies as st

from harness.topology import SLOTS
from targets.memorydb_py.slots.ownership import (
    EVERY_SLOT,
    Ownership,
    Range,
    SlotMap,
    equal_value_runs,
    format_slot_ranges,
    parse_slot_ranges,
)
from tests.support.exploration import amount

EDGES = [0, 1, 5460, 5461, SLOTS - 2, SLOTS - 1]
# The slots that are checked: every possible end of a range (`EDGES`), and one slot in each gap
# between them. Checking all slots would take seconds.
LOOKED_AT = sorted([*EDGES, 2000, 9000])


@st.composite
def ranges(draw: st.DrawFn) -> Range:
    first, last = sorted(draw(st.tuples(st.sampled_from(EDGES), st.sampled_from(EDGES))))
    return first, last, draw(st.integers(0, 3))


def among(ranges):
    """Return (slot, times migrated) for each checked slot that lies in one of `ranges`."""
    return [(slot, moves) for a, b, moves in ranges for slot in LOOKED_AT if a <= slot <= b]


steps = st.tuples(
    st.sampled_from(["add", "remove", "record_migration_counts"]), st.lists(ranges(), max_size=2)
)


@settings(max_examples=amount(25))
@given(st.lists(steps, max_size=6), st.lists(ranges(), min_size=1, max_size=2))
def test_shard_owns_slots_imported_and_not_exported(steps, asked):
    slots, owned, moves = Ownership(), set(), {}
    for step, its in steps:
        getattr(slots, step)(its)
        for first, last, moved in its:
            span = [slot for slot in LOOKED_AT if first <= slot <= last]
            if step != "remove":
                moves |= dict.fromkeys(span, moved)
            owned = owned.union(span) if step == "add" else owned
            owned = owned.difference(span) if step == "remove" else owned
    assert [slot for slot in LOOKED_AT if slots.owns(slot)] == sorted(owned)
    assert slots.whole == (len(owned) == len(LOOKED_AT))
    reported = {slot: (True, n) for slot, n in among(slots.ranges)}
    reported |= {slot: (False, n) for slot, n in among(slots.past)}
    assert reported == {slot: (slot in owned, n) for slot, n in moves.items()}
    assert slots.has_newer_migration(asked) == any(
        moves.get(slot, -1) > n for slot, n in among(asked)
    )
    within = slots.owned_ranges_within([(first, last) for first, last, _ in asked])
    assert dict(among(within)).keys() == owned & dict(among(asked)).keys()
    assert parse_slot_ranges(format_slot_ranges(slots.ranges)) == list(slots.ranges)


@settings(max_examples=amount(25))
@given(st.lists(ranges(), max_size=6), ranges())
def test_slot_map_acts_like_a_list_with_a_value_for_each_slot(fills, asked):
    slots, expected = SlotMap(0), [0] * SLOTS
    for first, last, value in fills:
        slots.fill(first, last, value)
        expected[first : last + 1] = [value] * (last + 1 - first)
    assert [slots[slot] for slot in LOOKED_AT] == [expected[slot] for slot in LOOKED_AT]
    assert list(slots.ranges()) == list(equal_value_runs(expected))
    first, last, _ = asked
    assert set(slots.values_within(first, last)) == set(expected[first : last + 1])


def test_ownership_from_log_replaces_previous_ownership():
    slots = Ownership()
    assert not slots.known
    assert not slots.whole
    slots.set(EVERY_SLOT)
    assert slots.known
    assert slots.whole
    slots.set([(0, 9, 1)], past=[(10, 19, 2)])
    assert slots.known
    assert not slots.whole
    assert (slots.ranges, slots.past) == (((0, 9, 1),), ((10, 19, 2),))
    slots.set(None)
    assert not slots.known
    assert not slots.ranges
