"""When a violation happened: between which two operations, and when its value was lost.

Between a write and the read that shows its loss there may be several failovers and restarts. The
reads in between show which one lost it: the value existed until the last read that returned it, and
was gone when the next read did not.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.checkers.accesses import accesses
from harness.history.names import client_name
from harness.history.operations import Pair
from harness.history.record import Results
from harness.history.recorded import Recorded
from harness.judging.violations import Violation, violations
from harness.models.transactions import in_group
from harness.violations.wording import brief, node_of

_OF_SUMS: Final = frozenset({"increments-lost", "counter-stale-read"})
_OF_REMOVALS: Final = frozenset({"lost-removal", "stale-removal"})
Presence = Callable[[Pair], bool | None]  # whether a value is there; None if a reply does not show


class LossWindow(NamedTuple):
    """A value was there at `since`, at `node`, and may have been until `until`; times in ns."""

    since: int
    until: int
    node: str | None


class Moment(NamedTuple):
    """When a violation happened, in ns: from the last reply that still has the lost value until the
    first that lacks it, or else from the reply of its first operation until the one that shows it.
    `told`: what happened meanwhile, as (time, text). `gone`: when it was lost, if anything was."""

    begin: int
    end: int
    told: Sequence[tuple[int, str]]
    gone: LossWindow | None = None


def moment(results: Results, recorded: Recorded) -> Moment | None:
    """Return when the most severe violation happened; None if that is not known."""
    worst = next(iter(violations(results, recorded)), None)
    if worst is None or worst.start_ns is None or worst.end_ns is None:
        return None
    if worst.id == "availability":
        return Moment(worst.start_ns, worst.end_ns, [
            (worst.start_ns, "the outage began: no operation succeeded after this"),
            (worst.end_ns, "the outage ended: an operation succeeded, or all faults were healed"),
        ])  # fmt: skip
    found = ends(worst, recorded)
    if found is None:
        return None
    first, then = found
    did = {each.index: each.what for each in worst.operations}
    told = sorted({_reply(pair, did) for pair in found})
    begin, end = told[0][0] if told[1:] else first.invoke.time, told[-1][0]
    gone = None if first is then else lost(worst, first, then, recorded)
    if gone is None:
        return Moment(begin, end, told)
    still, no_more = _seen(worst)
    if begin < gone.since:
        begin = gone.since
        told.append((begin, f"another client saw that {still}"))
    if gone.until < min(end, (then.done or then.invoke).time):
        end = gone.until
        told.append((end, f"another client saw that {no_more}"))
    return Moment(begin, end, sorted(told), gone)


def ends(violation: Violation, recorded: Recorded) -> tuple[Pair, Pair] | None:
    """Return the operation that a violation starts with and the one whose reply is wrong, which may
    be the same; None if it has no operations."""
    if violation.wrong is None:
        return None
    then = recorded.by_index[violation.wrong]
    if violation.first is not None:
        return recorded.by_index[violation.first], then
    pairs = [recorded.by_index[each.index] for each in violation.operations]
    others = [pair for pair in pairs if pair is not then] or [then]
    if violation.witness is None:
        return others[0], then
    # Of many operations, the last one before the last fault is the most informative.
    before = [pair for pair in others if pair.invoke.index < violation.wrong] or others[:1]
    faults = [began.index for began, _ in recorded.events.faults() if began.happened]
    disturbed = max((index for index in faults if index < violation.wrong), default=violation.wrong)
    elsewhere = [pair for pair in before if pair.type == "ok" and node_of(pair) != node_of(then)]
    earlier = [pair for pair in before if pair.invoke.index < disturbed]
    return (elsewhere or earlier or before)[-1], then


def lost(violation: Violation, first: Pair, then: Pair, recorded: Recorded) -> LossWindow | None:
    """Return when the value that a violation misses disappeared; None if it misses nothing."""
    if not violation.type.missing or (first is then and violation.first is None):
        return None
    if violation.id in _OF_SUMS:
        presence = of_sum(violation.value)
    elif first.invoke.f == "push" and violation.witness is None:
        presence = of_element(violation.value, first)
    else:
        presence = of_value(violation.value, first, removed=violation.id in _OF_REMOVALS)
    return loss_window(presence, first, None if first is then else then, recorded)


def _seen(violation: Violation) -> tuple[str, str]:
    """Return what a client saw before a violation happened, and afterwards."""
    value = "the value" if violation.value is None else brief(violation.value)
    if violation.id in _OF_REMOVALS:
        return f"{value} was still absent", f"{value} had reappeared"
    if violation.id in _OF_SUMS:
        return "the counter had not yet decreased", "the counter had decreased"
    return f"{value} was still present", f"{value} was missing"


def _reply(pair: Pair, did: Mapping[int, str]) -> tuple[int, str]:
    """Return when an operation was answered, or else invoked, and what it did."""
    end = pair.invoke if pair.done is None or pair.type == "info" else pair.done
    node = brief(node_of(pair) or "the database")
    client = client_name(pair.invoke.process)
    return end.time, f"{client} at {node}: {did.get(pair.invoke.index, '')}"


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
