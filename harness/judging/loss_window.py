"""The interval in which a value was lost, from the reads that still returned it.

Between a write and the read that shows its loss there may be several failovers and restarts. The
reads in between show which one it was: the value was there until the last read that returned it,
and gone when the next one did not.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from harness.checkers.accesses import accesses
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.models.transactions import in_group

Presence = Callable[[Pair], bool | None]  # whether a value is there; None if a reply does not show


class LossWindow(NamedTuple):
    """A value was there at `since`, at `node`, and may have been until `until`; times in ns."""

    since: int
    until: int
    node: str | None


def loss_window(
    presence: Presence, first: Pair, then: Pair | None, recorded: Recorded
) -> LossWindow:
    """Return when the effect of `first` was lost. `then`: the operation that lacks it; None if only
    the end of the run shows the loss."""
    since, node = first.invoke.time, (first.done or first.invoke).node
    wrote = (first.done or first.invoke).time
    until = gone = recorded.ended_at if then is None else (then.done or then.invoke).time
    if not _is_keyed(first):
        return LossWindow(since, until, node)
    for pair in recorded.primary_pairs:
        if then is not None and pair.invoke.index >= then.invoke.index:
            break
        if pair.done is None or pair.type != "ok" or pair.invoke.time <= since:
            continue
        if not _is_keyed(pair) or pair.value[0] != first.value[0]:
            continue
        there = presence(pair)
        if there:
            since, node, gone = pair.invoke.time, pair.done.node, until
        elif there is False and gone == until and pair.invoke.time > wrote:
            gone = min(until, pair.done.time)
    return LossWindow(since, gone, node)


def of_value(value: Any, first: Pair, *, removed: bool = False) -> Presence:
    """Return the test for a value that `first` has written, read or `removed`. `value` None: the
    last value that it wrote or read."""
    done = [*accesses(first.invoke.f, in_group(*first.value))] if _is_keyed(first) else []
    if value is None and done:
        value = done[-1].value
    parts = {
        each.part
        for each in done
        if each.value == value or (each.collection and each.read and value in each.value)
    }

    def presence(pair: Pair) -> bool | None:
        for seen in accesses(pair.invoke.f, in_group(*pair.value)):
            if seen.read and seen.part in parts:
                if seen.collection:
                    return (value in seen.value) != removed
                if seen.value is None and value is not None:
                    return False
                return True if seen.value == value else None  # it may have been replaced
        return None

    return presence


def of_element(value: Any, first: Pair) -> Presence:
    """Return the test for an element that `first` pushed and nobody popped. It has left its queue
    when a pop finds nothing, or an element that was pushed later."""
    pushed = first.invoke.index if first.done is None else first.done.index
    later = set()

    def presence(pair: Pair) -> bool | None:
        its = pair.value[1]
        if pair.invoke.f == "push" and pair.invoke.index > pushed:
            later.add(pair.invoke.value[1])
        if pair.invoke.f == "read":
            return value in its
        return False if pair.invoke.f == "pop" and (its is None or its in later) else None

    return presence


def of_sum(least: int | None) -> Presence:
    """Return the test whether a counter still has at least a sum."""

    def presence(pair: Pair) -> bool | None:
        value = pair.value[1]
        value = value[1] if isinstance(value, list) and len(value) == 2 else value
        return value >= least if isinstance(value, int) and least is not None else None

    return presence


def _is_keyed(pair: Pair) -> bool:
    value = pair.value
    return isinstance(value, list) and len(value) == 2 and not isinstance(value[0], list)
