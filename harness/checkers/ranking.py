"""Orders counterexamples: the most harmful first and, among those, the clearest.

A crash ranks first, because it often causes the other violations. Lost data follows, then incorrect
replies, ordering anomalies, and timing violations. Among equally harmful counterexamples, the
clearest has the fewest intervening faults, and then the shortest span: a write that is missing half
a second later, after one failover, leaves one explanation.

Each checker stores its counterexamples in this order, and cites the first. `judging.violations`
merges the lists of all checks without reordering them, so all outputs show the same counterexample.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from harness.history.fault_timeline import FaultSpan
    from harness.history.operations import Pair
    from harness.history.recorded import Recorded
    from harness.violations import ViolationType
    from harness.violations.harm import FailedComparison


class Extent(NamedTuple):
    """How much of a history a counterexample covers. The smallest is the clearest.

    Attributes:
        faults: The number of faults that were injected during the counterexample.
        span_ns: The time from its first event to its last.
        operations: The number of its operations.
    """

    faults: int
    span_ns: int
    operations: int


class Priority(NamedTuple):
    """The sort key of a counterexample. The lowest comes first.

    Attributes:
        rank: The position of the violation's rank in `RANKS`.
        negated_severity: See `severity` in `Ranking.priority`.
        is_vague: The operations alone do not show what went wrong.
        harm: The position of a failed comparison's class in `HARMS`.
    """

    rank: int
    negated_severity: float
    is_vague: bool
    harm: int
    extent: Extent


class Ranking:
    """Computes the sort keys of the counterexamples in one history.

    Args:
        faults: Returns the injected faults. It is called at most once, and only for a violation.
    """

    def __init__(self, faults: Callable[[], Iterable[FaultSpan]] = tuple) -> None:
        self._faults = faults

    @classmethod
    def of(cls, recorded: Recorded) -> Ranking:
        return cls(lambda: recorded.faults)

    @cached_property
    def _injections(self) -> tuple[list[int], list[int]]:
        """The times at which the injections began, and the times at which they were complete."""
        faults = list(self._faults())
        return sorted(each.began for each in faults), sorted(each.injected for each in faults)

    def extent(self, pairs: Sequence[Pair], time: int | None = None) -> Extent:
        """Return the extent of some operations, and of an optional further event at `time`."""
        times = [op.time for pair in pairs for op in (pair.invoke, pair.done) if op is not None]
        if time is not None:
            times.append(time)
        return self.extent_between(min(times, default=0), max(times, default=0), len(pairs))

    def extent_between(self, start_ns: int, end_ns: int, operations: int) -> Extent:
        began, injected = self._injections
        faults = bisect_right(began, end_ns) - bisect_left(injected, start_ns)
        return Extent(faults, end_ns - start_ns, operations)

    @staticmethod
    def priority(
        type: ViolationType,
        extent: Extent,
        *,
        value: Any = None,
        difference: FailedComparison | None = None,
        severity: float = 0,
    ) -> Priority:
        """Return the sort key of a counterexample.

        Args:
            value: The affected value, as in `Finding`.
            difference: The summary of a failed comparison.
            severity: A checker's own measure of harm, such as the length of a loss window. It
                orders the violations of one rank within that check, the highest first.
        """
        # Loading the table of violations would slow down the check of a valid history.
        from harness.violations import RANKS
        from harness.violations.harm import harm_order

        return Priority(
            rank=RANKS.index(type.rank),
            negated_severity=-severity,
            is_vague=_is_vague(type, extent, value),
            harm=harm_order(type.rank if difference is None else difference.harm),
            extent=extent,
        )


def _is_vague(type: ViolationType, extent: Extent, value: Any) -> bool:
    if type.id == "increments-lost" and value is None:
        return True  # a counter's total alone does not show which increments were lost
    return extent.operations < type.min_operations
