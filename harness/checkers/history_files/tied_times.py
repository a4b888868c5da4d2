"""Measures how much of a history's order is hidden by timestamps that are too coarse.

Operations that share a timestamp are concurrent, because any order could cause a false positive.
If a clock has whole seconds, nearly any history is then valid, and the pass shows little.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from harness.formats.layout import Layout
from harness.formats.lazy_history import sample_windows
from harness.history.columns import freeze
from harness.history.operations import Pair

# With fewer operations at one timestamp, the tie hides no more than an ordinary overlap would.
MIN_TIED_OPERATIONS: Final = 3
MIN_REPORTED_SHARE: Final = 0.25
MIN_DECISIVE_TIES: Final = 50  # so many tied operations matter even below that share


class TiedTimes(NamedTuple):
    """The effect of equal timestamps on a history.

    Attributes:
        share: The share of the successful operations that begin and end at one timestamp, together
            with at least two others. It is measured on a sample of a large history.
        unordered_share: The share of the pairs of operations on one key that a tie leaves
            unordered, if that is most of them; otherwise None.
    """

    share: float
    unordered_share: float | None

    @property
    def description(self) -> str:
        return (
            f"the timestamps are too coarse to order {self.share:.0%} of the operations, which "
            "begin and end at the same time as others"
        )


class _Counts(NamedTuple):
    operations: int
    tied_operations: int
    pairs: int  # of operations on one key
    tied_pairs: int


def measure(pairs: Sequence[Pair], layout: Layout, *, keyed: bool) -> TiedTimes | None:
    """Return the effect of ties, or None if they hide little of the order."""
    windows = sample_windows(len(pairs))
    counts = [_count((pairs[at] for at in window), layout, keyed) for window in windows]
    found = _Counts(*map(sum, zip(*counts, strict=True)))
    share = found.tied_operations / max(found.operations, 1)
    # A load phase lowers the share, but its keys have few pairs of operations.
    hides_pairs = found.tied_operations >= MIN_DECISIVE_TIES and 2 * found.tied_pairs > found.pairs
    if share < MIN_REPORTED_SHARE and not hides_pairs:
        return None
    # Neighbours are tied more often than distant operations, so the windows give an upper bound.
    # Only if it reaches one half must a large history be decoded whole.
    if len(windows) > 1 and 2 * found.tied_pairs >= found.pairs:
        found = _count(pairs, layout, keyed)
    is_most = 2 * found.tied_pairs > found.pairs
    return TiedTimes(share, found.tied_pairs / found.pairs if is_most else None)


def _count(pairs: Iterable[Pair], layout: Layout, keyed: bool) -> _Counts:
    operations = []
    processes: defaultdict[int, set[int | str]] = defaultdict(set)
    for pair in pairs:
        if pair.done is None or pair.done.type != "ok":
            continue
        value = pair.invoke.value
        key = freeze(value[0]) if keyed and type(value) is list and value else None
        start, end = (0, 0) if layout.has_one_time else (pair.invoke.time, pair.done.time)
        operations.append((key, start, end))
        processes[start].add(pair.invoke.process)
        processes[end].add(pair.invoke.process)
    # If a timestamp has the events of a single process, the reader keeps their order.
    instants = {time: _Instant() for time, each in processes.items() if len(each) > 1}
    for key, start, end in operations:
        if start in instants:
            instants[start].starts[key] += 1
            if start == end:
                instants[start].whole[key] += 1
        if end in instants:
            instants[end].ends[key] += 1
    keys, tied = Counter(key for key, _, _ in operations), instants.values()
    return _Counts(
        keys.total(),
        sum(each.whole.total() for each in tied if each.starts.total() >= MIN_TIED_OPERATIONS),
        sum(count * (count - 1) // 2 for count in keys.values()),
        sum(each.unordered_pairs() for each in tied),
    )


class _Instant:
    """The number of operations, by key, that start, end, or do both at one timestamp."""

    def __init__(self) -> None:
        self.starts: Counter[Hashable] = Counter()
        self.ends: Counter[Hashable] = Counter()
        self.whole: Counter[Hashable] = Counter()

    def unordered_pairs(self) -> int:
        """Return the number of pairs on one key in which one operation ends as the other starts."""
        pairs = sum(count * self.starts[key] for key, count in self.ends.items())
        # That product pairs an operation without duration with itself, and two of them twice.
        return pairs - sum(count * (count + 1) // 2 for count in self.whole.values())
