"""Infers when a set's additions and removals of unknown outcome took effect.

If each element is added and removed at most once, later observations show whether each change took
effect, and in which interval. So the search need not try every subset of those changes at every
read.

For example, `add x` is invoked at position 1 and never completes. A read during [3, 4] lacks x, and
a read during [7, 8] contains x. The addition is then searched as if it had been invoked at 3 and
had completed at 8.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from harness.history.columns import OPEN
from harness.models.base import Operation

Span = tuple[int, int]  # (position of the invocation, position of the completion) in the history


def search_intervals(operations: Sequence[Operation]) -> list[tuple[int, int, int]] | None:
    """Return the operations to search, with inferred intervals, in order of invocation.

    Each is (its index, the position of its invocation, the position of its completion). An
    operation of unknown outcome gets a completion if its effect was observed, and is dropped if its
    effect was unobservable. Returns None if an element is added or removed more than once.
    """
    by_kind: dict[str, dict[Hashable, int]] = {"add": {}, "remove": {}}
    for i, op in enumerate(operations):
        if op.f in by_kind:
            element = split_element_and_result(op.value)[0]
            if element in by_kind[op.f]:
                return None
            by_kind[op.f][element] = i
    seen = _Observations(operations)
    adds, removals = by_kind["add"], by_kind["remove"]
    spans: dict[int, Span] = {i: (op.call, op.ret) for i, op in enumerate(operations)}
    for element, i in adds.items():
        call, ret = spans[i]
        if ret != OPEN:
            continue
        present, absent = seen.of_element(element)
        if present:
            last = max(o.call for o in present)
            spans[i] = _effect_interval(call, (o.call for o in absent if o.ret < last), present)
        elif not seen.size_may_have_counted(call, () if element in removals else absent):
            del spans[i]
    for element, i in removals.items():
        call, ret = spans[i]
        if ret != OPEN:
            continue
        present, absent = seen.of_element(element)
        added = adds.get(element)
        added_by = spans[added][1] if added in spans else OPEN
        after = [o for o in absent if o.call > added_by]
        if after:
            spans[i] = _effect_interval(call, (o.call for o in present), after)
        elif added not in spans or not (
            added_by == OPEN
            or seen.size_may_have_counted(call, present)
            or any(o.ret > call for o in absent)
        ):
            del spans[i]
    return sorted(((i, *span) for i, span in spans.items()), key=lambda each: each[1])


def split_element_and_result(value: Any) -> tuple[Any, Any]:
    """Return (element, result or None) of an operation on one element."""
    if isinstance(value, tuple) and len(value) == 2 and value[1] in (None, False, True):
        return value
    return value, None


def _effect_interval(call: int, before: Iterable[int], seen_by: Sequence[Operation]) -> Span:
    """Return the interval in which an operation of unknown outcome took effect.

    If that interval is empty, the history is not linearizable. The original interval is returned
    then, and the search finds the violation.

    Args:
        call: The position of the operation's invocation.
        before: The invocation positions of the operations that did not yet see the effect.
        seen_by: The operations that saw the effect.
    """
    begin, end = max(call, *before, -1), min(o.ret for o in seen_by)
    return (begin, end) if begin <= end else (call, OPEN)


class _Observations:
    """The observations that completed operations made of each element."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._snapshots: list[tuple[Operation, frozenset[Any]]] = []
        self._single: dict[Hashable, list[tuple[Operation, bool]]] = {}
        self._sizes = [op for op in operations if op.f == "size" and op.ret != OPEN]
        for op in operations:
            if op.ret == OPEN or op.f in ("add", "size"):
                continue
            if op.f == "read":
                self._snapshots.append((op, frozenset(op.value)))
            elif op.f == "any" and op.value is None:
                self._snapshots.append((op, frozenset()))
            else:
                element, result = (
                    (op.value, True) if op.f == "any" else split_element_and_result(op.value)
                )
                if result is not None:
                    self._single.setdefault(element, []).append((op, result))

    def of_element(self, element: Hashable) -> tuple[list[Operation], list[Operation]]:
        """Return the operations that found the element present, and those that found it absent."""
        present: list[Operation] = []
        absent: list[Operation] = []
        for op, members in self._snapshots:
            (present if element in members else absent).append(op)
        for op, inside in self._single.get(element, ()):
            (present if inside else absent).append(op)
        return present, absent

    def size_may_have_counted(self, since: int, unchanged: Iterable[Operation]) -> bool:
        """Return whether a `size` operation may have seen an addition or removal after `since`.

        `since` is a position in the history. Each operation in `unchanged` shows that the change
        had not happened before its invocation.
        """
        last = max((o.call for o in unchanged), default=-1)
        return any(size.ret >= since and size.ret >= last for size in self._sizes)
