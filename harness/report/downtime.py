"""Computes the intervals in which nodes were down, and subtracts intervals from each other."""

from collections.abc import Iterable, Iterator

from harness.account.faults import Faults
from harness.account.intervals import complement
from harness.history.recorded import Recorded


def down_intervals(recorded: Recorded) -> dict[str, list[tuple[int, int]]]:
    """Return the intervals in which each node's process was down, in time order."""
    down = Faults.of(recorded).effective().tagged("down")
    nodes = sorted({node for each in down for node in each.victims})
    return {node: down.on(node).possible_periods() for node in nodes}


def subtract_intervals(
    others: Iterable[tuple[int, int]], since: int, until: int
) -> Iterator[tuple[int, int]]:
    """Yield the parts of the interval [since, until] that no interval in `others` covers."""
    yield from complement(others, since, until)
