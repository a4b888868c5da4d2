"""Arithmetic on intervals of history time, in ns."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence

Window = tuple[int, int]  # the start and the end of an interval


def merged(spans: Iterable[Window], gap_ns: int = 0) -> list[Window]:
    """Return the spans in order, with those at most `gap_ns` apart joined."""
    result: list[Window] = []
    for began, until in sorted(spans):
        if result and began - result[-1][1] <= gap_ns:
            result[-1] = result[-1][0], max(result[-1][1], until)
        else:
            result.append((began, until))
    return result


def clipped(spans: Iterable[Window], begin: int, end: int) -> list[Window]:
    """Return the parts of the spans that lie between two times."""
    return [(max(a, begin), min(b, end)) for a, b in spans if max(a, begin) < min(b, end)]


def complement(spans: Iterable[Window], begin: int, end: int) -> list[Window]:
    """Return the intervals between two times that no span covers."""
    edges = [begin, *(time for span in merged(spans) for time in span), end]
    return clipped(zip(edges[::2], edges[1::2], strict=True), begin, end)


def uncovered_share(spans: Iterable[Window], begin: int, end: int) -> float:
    """Return the share of the time from `begin` to `end` that no span covers."""
    return 1 - sum(b - a for a, b in clipped(merged(spans), begin, end)) / max(1, end - begin)


def long_gaps(times: Sequence[int], begin: int, end: int, min_ns: int) -> Iterator[Window]:
    """Yield the gaps of at least `min_ns` in the sorted `times`, from `begin` to `end`."""
    while end - begin >= min_ns:
        at = bisect_left(times, begin + min_ns)
        if at and times[at - 1] > begin:
            begin = times[at - 1]
        else:
            following = min(times[at], end) if at < len(times) else end
            yield begin, following
            begin = following
