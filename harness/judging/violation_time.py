"""Locates a violation in time: between which two operations, and when its value was lost.

Several failovers and restarts may lie between a write and the read that exposes its loss. The reads
in between show which event lost the write: the value existed until the last read that returned it,
and was gone by the next read that did not.

For example, a client adds 7 to a set at 1 s, and the final read at 30 s lacks 7. A read invoked at
11 s still returned 7, and the next read, which completed at 14 s, did not. The loss window is 11 s
to 14 s, so a failover at 12 s explains the loss and a failover at 5 s does not.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.account.faults import Faults
from harness.checkers.accesses import accesses
from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.table import OperationTable
from harness.history.values.keyed_values import elements_of, key_of, payload_of
from harness.judging.violations import Violation, violations
from harness.models.transactions import in_group
from harness.violations.wording import brief, node_of
from harness.wording.names import client_name

COUNTER_TYPES: Final = frozenset({"increments-lost", "counter-stale-read"})
_REMOVAL_TYPES: Final = frozenset({"lost-removal", "stale-removal"})
# Returns whether a reply contains a value, or None if the reply says nothing about the value.
Presence = Callable[[Pair], bool | None]


class LossWindow(NamedTuple):
    """The interval in which a value was lost, in ns.

    Attributes:
        since: The last time that the value is known to have existed.
        until: The time by which it was gone.
        node: The node that had the value at `since`.
    """

    since: int
    until: int
    node: str | None


class ViolationInterval(NamedTuple):
    """The interval in which a violation happened, in ns.

    For a lost value, the interval runs from the last reply that contains the value to the first
    reply that lacks it. Otherwise it runs from the reply of the first operation to the incorrect
    reply.

    Attributes:
        begin: The start of the interval.
        end: The end of the interval.
        annotations: The relevant events, as (time, text).
        loss: When the value was lost; None if nothing was lost.
    """

    begin: int
    end: int
    annotations: Sequence[tuple[int, str]]
    loss: LossWindow | None = None


def violation_interval(results: Results, recorded: Recorded) -> ViolationInterval | None:
    """Return the interval of the most severe violation, or None if it is not known."""
    worst = next(iter(violations(results, recorded)), None)
    if worst is None or worst.start_ns is None or worst.end_ns is None:
        return None
    if worst.id == "availability":
        return ViolationInterval(
            worst.start_ns,
            worst.end_ns,
            [
                (worst.start_ns, "the outage began: no write succeeded after this"),
                (worst.end_ns, "the outage ended: a write succeeded, or all faults were healed"),
            ],
        )
    found = endpoints(worst, recorded)
    if found is None:
        return None
    first, exposing = found
    descriptions = {each.index: each.what for each in worst.operations}
    annotations = sorted({_annotation(pair, descriptions, recorded) for pair in found})
    begin, end = annotations[0][0] if annotations[1:] else first.invoke.time, annotations[-1][0]
    loss = None if first is exposing else loss_window_of(worst, first, exposing, recorded)
    if loss is None:
        return ViolationInterval(begin, end, annotations)
    before, after = _describe_before_and_after_loss(worst)
    if begin < loss.since:
        begin = loss.since
        annotations.append((begin, f"another client saw that {before}"))
    elif loss.since < first.invoke.time:
        begin = loss.since
        annotations.append((begin, before))
    if loss.until < min(end, (exposing.done or exposing.invoke).time):
        end = loss.until
        annotations.append((end, f"another client saw that {after}"))
    return ViolationInterval(begin, end, sorted(annotations), loss)


def _writes(pair: Pair, value: Any) -> bool:
    return _is_keyed(pair) and any(
        not access.read and access.value == value
        for access in accesses(pair.invoke.f, in_group(*pair.value))
    )


def overwrites(pair: Pair) -> bool:
    """Return whether an operation replaces the value of a register."""
    return _is_keyed(pair) and any(
        not (each.read or each.collection)
        for each in accesses(pair.invoke.f, in_group(*pair.value))
    )


def endpoints(violation: Violation, recorded: Recorded) -> tuple[Pair, Pair] | None:
    """Return a violation's first operation and the operation with the incorrect reply.

    The two may be the same. Returns None if the violation has no operations.
    """
    if violation.wrong is None:
        return None
    exposing = recorded.by_index[violation.wrong]
    if violation.first is not None:
        return recorded.by_index[violation.first], exposing
    pairs = [recorded.by_index[each.index] for each in violation.operations]
    others = [pair for pair in pairs if pair is not exposing] or [exposing]
    if violation.witness is None:
        return others[0], exposing
    # A counterexample from a search for a linearization may have many operations. To choose the
    # violation's first operation, prefer the last successful one on another node than the incorrect
    # reply, then the last one before the most recent fault.
    before = [pair for pair in others if pair.invoke.index < violation.wrong] or others[:1]
    faults = [each.index for each in Faults.of(recorded).injected()]
    last_fault_index = max(
        (index for index in faults if index < violation.wrong), default=violation.wrong
    )
    elsewhere = [
        pair for pair in before if pair.type == "ok" and node_of(pair) != node_of(exposing)
    ]
    earlier = [pair for pair in before if pair.invoke.index < last_fault_index]
    return (elsewhere or earlier or before)[-1], exposing


def loss_window_of(
    violation: Violation, first: Pair, exposing: Pair, recorded: Recorded
) -> LossWindow | None:
    """Return the interval in which a violation's missing value was lost, if it has one."""
    if not violation.type.missing or (first is exposing and violation.first is None):
        return None
    if violation.id in COUNTER_TYPES:
        presence = _until_invoked(exposing, sum_presence(violation.value))
    elif first.invoke.f == "push" and violation.witness is None:
        presence = element_presence(violation.value, first)
    else:
        presence = value_presence(violation.value, first, removed=violation.id in _REMOVAL_TYPES)
    if _is_final_read_elsewhere(first, exposing, recorded):
        first = write_of(violation.value, first, recorded) or first
    return loss_window(presence, first, None if first == exposing else exposing, recorded)


def _until_invoked(exposing: Pair, presence: Presence) -> Presence:
    """Disregard the value in replies after `exposing` began, because a counter can grow back."""

    def earlier_presence(pair: Pair) -> bool | None:
        present = presence(pair)
        return None if present and pair.outcome.index > exposing.invoke.index else present

    return earlier_presence


def _is_final_read_elsewhere(pair: Pair, exposing: Pair, recorded: Recorded) -> bool:
    """Return whether `pair` is a final read at another node than the one that lacks a value.

    Such a read shows that the nodes have diverged, but not when the value was lost.
    """
    final = recorded.final_index
    return final is not None and pair.invoke.index >= final and node_of(pair) != node_of(exposing)


def write_of(value: Any, read: Pair, recorded: Recorded) -> Pair | None:
    """Return the last operation before `read` that may have written `value` to its key."""
    earlier = _on_key_of(read, recorded).between("call", high=read.invoke.index)
    writes = (pair for pair in reversed(earlier) if pair.type != "fail" and _writes(pair, value))
    return next(writes, None)


def increment_behind(pair: Pair, recorded: Recorded) -> Pair | None:
    """Return the increment that produced the sum in an operation's reply.

    A counter that was set back repeats its sums, so the increment is the last on the same node.
    """
    if pair.invoke.f == "add":
        return pair
    adds = [
        each
        for each in _on_key_of(pair, recorded)
        if each.invoke.f == "add" and each.invoke.index < pair.outcome.index
    ]
    same = [e for e in adds if payload_of(e) == [payload_of(e.invoke), payload_of(pair)]]
    own = [each for each in same if node_of(each) == node_of(pair)]
    return next(reversed(own or same or [each for each in adds if each.type == "info"]), None)


def _describe_before_and_after_loss(violation: Violation) -> tuple[str, str]:
    """Return descriptions of the state before and after a value was lost."""
    value = "the value" if violation.value is None else brief(violation.value)
    if violation.id in _REMOVAL_TYPES:
        return f"{value} was still absent", f"{value} had reappeared"
    if violation.id in COUNTER_TYPES:
        return "the counter had not yet decreased", "the counter had decreased"
    return f"{value} was still present", f"{value} was missing"


def _annotation(pair: Pair, descriptions: Mapping[int, str], recorded: Recorded) -> tuple[int, str]:
    """Return the time and a description of an operation's reply, or else of its invocation."""
    end = pair.invoke if pair.done is None or pair.type == "info" else pair.done
    node = node_of(pair) or "the database"
    client = client_name(pair.invoke.process, recorded.naming)
    return end.time, f"{client} at {node}: {descriptions.get(pair.invoke.index, '')}"


def loss_window(
    presence: Presence, first: Pair, exposing: Pair | None, recorded: Recorded
) -> LossWindow:
    """Return the interval in which the effect of `first` was lost.

    `exposing` is the operation whose reply lacks the effect, or None if only the end of the run
    shows the loss.
    """
    since, node = first.invoke.time, (first.done or first.invoke).node
    written_at = (first.done or first.invoke).time
    until = gone_by = (
        recorded.ended_at if exposing is None else (exposing.done or exposing.invoke).time
    )
    if not _is_keyed(first):
        return LossWindow(since, until, node)
    later = _on_key_of(first, recorded).where(recorded.on_primary).between("began", since + 1)
    if exposing is not None:
        later = later.between("call", high=exposing.invoke.index - 1)
    for pair in later:
        if pair.done is None or pair.type != "ok" or pair.invoke.time <= since:
            continue
        present = presence(pair)
        if present and exposing is not None and _is_final_read_elsewhere(pair, exposing, recorded):
            continue
        if present:
            since, node, gone_by = pair.invoke.time, pair.done.node, until
        # Only a read invoked after the write completed proves that the value was gone.
        elif present is False and gone_by == until and pair.invoke.time > written_at:
            gone_by = min(until, pair.done.time)
    return LossWindow(since, gone_by, node)


def value_presence(value: Any, first: Pair, *, removed: bool = False) -> Presence:
    """Return a function that tests whether a reply still reflects the operation `first`.

    The test is for a value that `first` wrote, read or, if `removed`, removed. If `value` is None,
    the test is for the last value that `first` wrote or read.
    """
    accessed = [*accesses(first.invoke.f, in_group(*first.value))] if _is_keyed(first) else []
    if value is None and accessed:
        value = accessed[-1].value
    parts = {
        each.part
        for each in accessed
        if each.value == value or (each.collection and each.read and value in each.value)
    }

    def presence(pair: Pair) -> bool | None:
        for seen in accesses(pair.invoke.f, in_group(*pair.value)):
            if seen.read and seen.part in parts:
                if seen.collection:
                    return (value in seen.value) != removed
                if seen.value is None and value is not None:
                    return False
                # A different value proves no loss, because a later write may have replaced this
                # one.
                return True if seen.value == value else None
        return None

    return presence


def element_presence(value: Any, first: Pair) -> Presence:
    """Return a function that tests whether a reply shows an element to be still in its queue.

    `first` pushed the element, and no client popped it. The element is gone once a pop finds the
    queue empty, or returns an element that was pushed later.
    """
    pushed = first.invoke.index if first.done is None else first.done.index
    later = set()

    def presence(pair: Pair) -> bool | None:
        result = payload_of(pair)
        if pair.invoke.f == "push" and pair.invoke.index > pushed:
            later.add(payload_of(pair.invoke))
        if pair.invoke.f == "read":
            return value in elements_of(pair)
        return False if pair.invoke.f == "pop" and (result is None or result in later) else None

    return presence


def sum_presence(minimum: int | None) -> Presence:
    """Return a function that tests whether a reply shows a counter to be at least `minimum`."""

    def presence(pair: Pair) -> bool | None:
        value = payload_of(pair)
        value = value[1] if isinstance(value, list) and len(value) == 2 else value
        return value >= minimum if isinstance(value, int) and minimum is not None else None

    return presence


def _is_keyed(pair: Pair) -> bool:
    """Return whether an operation's value has the form [key, value]."""
    value = pair.value
    return isinstance(value, list) and len(value) == 2 and not isinstance(value[0], list)


def _on_key_of(pair: Pair, recorded: Recorded) -> OperationTable:
    """Return the operations that have the same key as `pair`."""
    label, nothing = _key_label(pair), recorded.table[:0]
    return nothing if label is None else recorded.derived(_operations_by_key).get(label, nothing)


def _operations_by_key(recorded: Recorded) -> Mapping[Hashable, OperationTable]:
    """Group the history once, because every violation needs the operations on its key."""
    return recorded.table.groups(_key_label, by="key")


def _key_label(pair: Pair) -> Hashable:
    """Return a label that is equal for equal keys, or None if the operation has no key."""
    return (freeze(key_of(pair)),) if _is_keyed(pair) else None
