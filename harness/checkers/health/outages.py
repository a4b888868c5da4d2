"""Finds the intervals in which clients tried to write and failed."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from harness.history.attempts import Attempt
from harness.history.recorded import Recorded

OUTAGE_ENDING_IDLE_NS: Final = 10**9  # a pause this long between write attempts ends an outage
# With exponential backoff and jitter, a pause is at most this multiple of the outage before it.
MAX_BACKOFF_RATIO: Final = 2

Window = tuple[int, int]  # the start and the end of an interval, in ns
# Returns whether a client was idle, rather than waiting to retry, between two failures. The third
# argument says whether a success promptly followed the second failure.
IsIdle = Callable[[int, int, bool], bool]


class Outages(NamedTuple):
    """The write outages of a database, a shard or a client.

    Attributes:
        longest: The longest outage, however short.
        windows: The outages of at least the requested length.
    """

    longest: Window
    windows: list[Window]

    @property
    def longest_s(self) -> float:
        return (self.longest[1] - self.longest[0]) / 1e9


def find_outages(
    attempts: Sequence[Attempt],
    end: int,
    min_ns: int,
    *,
    idle_ns: int = OUTAGE_ENDING_IDLE_NS,
    is_idle: IsIdle | None = None,
) -> Outages:
    """Return the intervals from a first attempt to the next success, or to `end`.

    Args:
        min_ns: The length from which outages are listed.
        idle_ns: If no attempt follows a failure for this long, the outage ends with that failure.
        is_idle: For clients that may be idle; see `_failure_spans`. Without it, failures with no
            success between them form one outage, however far apart they are.
    """
    successes = sorted(each.ended for each in attempts if each.ok)
    ordered = sorted(attempts, key=lambda each: each.began)
    starts = [each.began for each in ordered]
    longest, windows = (0, 0), []
    for number, (last, following) in enumerate(pairwise([-1, *successes, end])):
        if following - last <= min(longest[1] - longest[0], min_ns - 1):
            continue
        tried = ordered[bisect_right(starts, last) : bisect_right(starts, following)]
        failed = [(each.began, min(each.ended, following)) for each in tried if not each.ok]
        spans = [(each.began, following) for each in tried if each.ok]
        spans += _failure_spans(failed, following if number < len(successes) else None, is_idle)
        for began, until in merged([*spans, (following, following)], idle_ns):
            if until - began > longest[1] - longest[0]:
                longest = began, until
            if until - began >= min_ns:
                windows.append((began, until))
    return Outages(longest, windows)


def outages_by_client(
    attempts: Sequence[Attempt], end: int, min_ns: int, is_idle: IsIdle | None
) -> dict[str, Outages]:
    """Return the outages of each caller and connection, by a name such as `caller 3`."""
    callers: dict[int, list[Attempt]] = {}
    connections: dict[int, list[Attempt]] = {}
    for each in attempts:
        if each.caller is not None:
            callers.setdefault(each.caller, []).append(each)
        elif each.connection is not None:
            connections.setdefault(each.connection, []).append(each)
    found = {
        f"caller {number}": find_outages(own, end, min_ns, is_idle=is_idle)
        for number, own in callers.items()
    }
    for number, own in connections.items():
        # A client may use other connections during any pause, and after closing this connection.
        last = max(each.ended for each in own)
        found[f"connection {number}"] = find_outages(own, last, min_ns, is_idle=lambda *_: True)
    return found


def _failure_spans(
    failed: Sequence[Window], success: int | None, is_idle: IsIdle | None
) -> list[Window]:
    """Join failures across the pauses between them, unless the client was idle in a pause.

    A failure that a success follows promptly, such as a redirection, may only show that the client
    had not used the database for a while. The pause before it is idle unless it resembles backoff.

    Args:
        failed: Failed attempts with no success between them.
        success: The time of the next success, if any.
    """
    spans: list[Window] = []
    for began, until in merged(failed, OUTAGE_ENDING_IDLE_NS):
        if spans:
            first, last = spans[-1]
            prompt = success is not None and success - began <= OUTAGE_ENDING_IDLE_NS
            is_backoff = began - last <= MAX_BACKOFF_RATIO * (last - first)
            if is_idle is None or ((is_backoff or not prompt) and not is_idle(last, began, prompt)):
                began = spans.pop()[0]
        spans.append((began, until))
    return spans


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


def merged(spans: Iterable[Window], gap_ns: int = 0) -> list[Window]:
    """Return the spans in order, with those at most `gap_ns` apart joined."""
    result: list[Window] = []
    for began, until in sorted(spans):
        if result and began - result[-1][1] <= gap_ns:
            result[-1] = result[-1][0], max(result[-1][1], until)
        else:
            result.append((began, until))
    return result


def idle_between_faults(recorded: Recorded) -> IsIdle:
    """Return a test for a pause that covers most of a fault-free period.

    The failures on both sides of such a pause have different causes. A client that was retrying
    would have made an attempt in the fault-free period. If the second failure was followed by a
    prompt success, any fault-free second in the pause suffices.
    """
    periods = list(fault_free_periods(recorded))

    def is_idle(since: int, until: int, prompt: bool) -> bool:
        return any(
            min(end, until) - max(since, start)
            > max(OUTAGE_ENDING_IDLE_NS, 0 if prompt else (end - start) / 2)
            for start, end in periods
            # A second failure between two faults shows a client that is still failing.
            if prompt or end <= until or end == recorded.ended_at
        )

    return is_idle


def fault_free_periods(recorded: Recorded) -> Iterator[Window]:
    """Yield the periods without a fault, including the one that ends with the run."""
    faults = merged(
        (began.time, recorded.ended_at if ended is None else ended.time)
        for began, ended in recorded.events.faults()
        if began.happened
    )
    for (_, start), (end, _) in pairwise([(0, 0), *faults, (recorded.ended_at, 0)]):
        yield start, end
