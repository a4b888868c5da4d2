"""The hash slots that a shard owns according to its log."""

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence

from harness.topology import SLOTS, slot_of


def crosses_slots(keys: Sequence[bytes]) -> bool:
    """Return whether keys are in several slots."""
    slot = slot_of(keys[0])
    return any(slot_of(key) != slot for key in keys)


Range = tuple[int, int, int]  # first slot, last slot, how often these slots have migrated
NEVER_SEEN = -1  # the migration count of a slot that the shard has never seen
EVERY_SLOT: Sequence[Range] = ((0, SLOTS - 1, 0),)


def format_slot_ranges(ranges: Iterable[Range]) -> str:
    """Format slot ranges as `0-5460 7000-7000/2`, where `/2` is a nonzero migration count."""
    return " ".join(
        f"{first}-{last}/{moves}" if moves else f"{first}-{last}" for first, last, moves in ranges
    )


def parse_slot_ranges(text: str) -> list[Range]:
    """Parse the output of `format_slot_ranges`. Raises ValueError."""
    ranges = []
    for word in text.split():
        slots, _, moves = word.partition("/")
        first, _, last = slots.partition("-")
        if not 0 <= int(first) <= int(last) < SLOTS:
            raise ValueError(
                f"{word}: expected slot ranges between 0 and {SLOTS - 1}, such as 0-5460"
            )
        ranges.append((int(first), int(last), int(moves or 0)))
    return ranges


def equal_value_runs[T](values: Iterable[T]) -> Iterator[tuple[int, int, T]]:
    """Yield (first index, last index, value) for each run of equal values."""
    first = 0
    for value, slots in itertools.groupby(values):
        count = len(list(slots))
        yield first, first + count - 1, value
        first += count


class SlotMap[T]:
    """A value for each slot. It is stored by range, because most slots are like their neighbours.

    Attributes:
        edges: The first slot of each range, in order, and then `SLOTS`.
    """

    def __init__(self, value: T) -> None:
        """Create a map in which every slot has `value`."""
        self.edges = [0, SLOTS]
        self._values = [value, value]

    def __getitem__(self, slot: int) -> T:
        return self._values[bisect_right(self.edges, slot) - 1]

    def fill(self, first: int, last: int, value: T) -> None:
        """Set the value of the slots from `first` to `last`, inclusive."""
        replaced = slice(bisect_left(self.edges, first), bisect_right(self.edges, last + 1))
        self._values[replaced] = value, self[last + 1]
        self.edges[replaced] = first, last + 1

    def values_within(self, first: int, last: int) -> list[T]:
        """Return the value of each range that overlaps the slots from `first` to `last`."""
        return self._values[bisect_right(self.edges, first) - 1 : bisect_right(self.edges, last)]

    def ranges(self) -> Iterator[tuple[int, int, T]]:
        """Yield (first slot, last slot, value) for each maximal range with one value."""
        for a, b, value in equal_value_runs(self._values[:-1]):
            yield self.edges[a], self.edges[b + 1] - 1, value


class Ownership:
    """The slots of a shard.

    Attributes:
        known: Whether the log has recorded the slots yet.
        whole: Whether the shard owns all slots.
        ranges: The owned slots, in order.
        past: The slots that it no longer owns, with how often they are known to have migrated.
    """

    def __init__(self) -> None:
        self.known = self.whole = False
        self.ranges: Sequence[Range] = ()
        self.past: Sequence[Range] = ()
        self._owned = SlotMap(False)
        self._migration_counts = SlotMap(NEVER_SEEN)

    def set(self, ranges: Iterable[Range] | None, past: Iterable[Range] = ()) -> None:
        """Replace the owned and the formerly owned slots. None marks the ownership as unknown."""
        self.known = ranges is not None
        self._owned, self._migration_counts = SlotMap(False), SlotMap(NEVER_SEEN)
        for first, last, moves in past:
            self._migration_counts.fill(first, last, moves)
        self.add(ranges or ())

    def add(self, ranges: Iterable[Range]) -> None:
        """Mark slots as owned by this shard."""
        ranges = list(ranges)
        for first, last, _ in ranges:
            self._owned.fill(first, last, True)
        self.record_migration_counts(ranges)

    def remove(self, ranges: Iterable[Range]) -> None:
        """Mark slots as no longer owned by this shard."""
        for first, last, _ in ranges:
            self._owned.fill(first, last, False)
        self._recompute_ranges()

    def record_migration_counts(self, ranges: Iterable[Range]) -> None:
        """Record how many times the slots in each range have migrated."""
        for first, last, moves in ranges:
            self._migration_counts.fill(first, last, moves)
        self._recompute_ranges()

    def _recompute_ranges(self) -> None:
        edges = sorted({*self._owned.edges, *self._migration_counts.edges})
        self.whole = all(self._owned[slot] for slot in edges[:-1])
        found: dict[bool, list[Range]] = {True: [], False: []}
        for a, b, (owned, moves) in equal_value_runs(
            (self._owned[s], self._migration_counts[s]) for s in edges[:-1]
        ):
            if moves != NEVER_SEEN:
                found[owned].append((edges[a], edges[b + 1] - 1, moves))
        self.ranges, self.past = tuple(found[True]), tuple(found[False])

    def owns(self, slot: int) -> bool:
        return self.whole or self._owned[slot]

    def has_newer_migration(self, ranges: Iterable[Range]) -> bool:
        """Return whether any of these slots has migrated more often than its range says."""
        return any(
            max(self._migration_counts.values_within(first, last)) > moves
            for first, last, moves in ranges
        )

    def owned_ranges_within(self, ranges: Iterable[tuple[int, int]]) -> list[Range]:
        """Return the owned parts of (first, last) ranges, with how often each has migrated."""
        return [
            (max(first, a), min(last, b), moves)
            for first, last in ranges
            for a, b, moves in self.ranges
            if a <= last and first <= b
        ]
