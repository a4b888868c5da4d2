"""Sets: a grow-only set, and a set with removals."""

from collections.abc import Collection, Hashable, Sequence
from itertools import groupby
from typing import Any

from harness.history.columns import OPEN, Marker
from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    REMOVED,
    Model,
    Operation,
    require_list,
    require_number,
    unknown_operation,
)
from harness.models.presence import search_intervals, split_element_and_result
from harness.models.signatures import FLAG, LOOKS_UP, OBSERVES, RETURNS, Signature, Signatures

# A grow-only set to which each element is added at most once needs no search. Its reads show when
# each element was added: after the reads that lack it, and before those that contain it. So the
# reads are ordered by size, and a history is linearizable if every operation, placed as early as
# its predecessors allow, still precedes its return.


def decide_grow_only_set(operations: Sequence[Operation]) -> bool | None:
    """Decide an initially empty grow-only set without a search.

    Returns None if an element is added twice, or for operations besides `add`, `contains` and
    `read`.
    """
    adds: dict[Hashable, Operation] = {}
    reads: list[tuple[frozenset[Any], Operation]] = []
    queries: dict[Hashable, list[tuple[bool, Operation]]] = {}
    found_existing = False
    for op in operations:
        returned = op.ret != OPEN
        if op.f not in ("add", "contains", "read"):
            return None
        if op.f == "read":
            if returned:
                reads.append((frozenset(op.value), op))
            continue
        element, result = split_element_and_result(op.value)
        if op.f == "contains":
            if returned and result is not None:
                queries.setdefault(element, []).append((result, op))
        elif element in adds:
            return None
        else:
            adds[element] = op
            found_existing = found_existing or (returned and result is False)
    # Each element is added only once, so no add can find it present. Nor can a read return an
    # element twice.
    if found_existing or any(len(members) != len(op.value) for members, op in reads):
        return False
    order = _GreedyOrder(adds, queries)
    before: frozenset[Any] = frozenset()
    for _, same in groupby(sorted(reads, key=lambda read: len(read[0])), lambda read: len(read[0])):
        equal = list(same)
        members = equal[0][0]
        if not before <= members or any(other != members for other, _ in equal):
            return False
        if not order.add(members - before) or not order.place_reads([op for _, op in equal]):
            return False
        before = members
    seen = {e for e, results in queries.items() if any(inside for inside, _ in results)}
    return order.add(
        {e for e in adds if e not in before and (e in seen or adds[e].ret != OPEN)}
        | (seen - before)
    )


class _GreedyOrder:
    """Builds a linearization by placing each operation as early as possible.

    `_now` is the position in the history of the latest operation placed so far.
    """

    def __init__(
        self,
        adds: dict[Hashable, Operation],
        queries: dict[Hashable, list[tuple[bool, Operation]]],
    ) -> None:
        """`queries` maps each element to the (result, operation) of each `contains` on it."""
        self._adds = adds
        self._queries = queries
        self._now = -1

    def place_reads(self, operations: Sequence[Operation]) -> bool:
        """Place operations next, in any order. Return whether that is possible."""
        positions = [max(op.call, self._now) for op in operations]
        self._now = max(positions, default=self._now)
        return all(position <= op.ret for position, op in zip(positions, operations, strict=True))

    def add(self, elements: frozenset[Any] | set[Any]) -> bool:
        """Place the additions of `elements` next. Return whether that is possible.

        An addition must follow every `contains` that missed its element, and precede every
        `contains` that found it.
        """
        added = self._now
        for element in elements:
            add = self._adds.get(element)
            if add is None:
                return False
            results = self._queries.get(element, ())
            position = max(add.call, self._now, *(op.call for inside, op in results if not inside))
            if position > add.ret or any(inside and position > op.ret for inside, op in results):
                return False
            added = max(added, position)
        self._now = added
        return True


# A placeholder that equals no state of the set. A read that returned an element twice requires this
# state, so that read is never legal.
NEVER = Marker("NEVER")


class _SetModelBase:
    """The base of the set models. A state is the set of its elements."""

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        if f == "read":
            fits = not known or (len(value) == len(state) and frozenset(value) == state)
            return state if fits else INCONSISTENT
        if f == "size":
            return state if not known or value == len(state) else INCONSISTENT
        if f == "any":
            fits = not known or (value in state if state else value is None)
            return state if fits else INCONSISTENT
        if f not in ("add", "remove", "contains"):
            raise unknown_operation("set", f, "add, remove, contains, size, any and read")
        element, result = split_element_and_result(value)
        inside = element in state
        if f == "contains":
            return state if not known or result is None or result == inside else INCONSISTENT
        if known and result is not None and result == (inside if f == "add" else not inside):
            return INCONSISTENT
        return state | {element} if f == "add" else state - {element}

    def validate(self, f: str, value: Any, known: bool) -> None:
        """Raise ValueError for a value of the wrong type."""
        if f == "size" and known:
            require_number(value, "size")
        elif f == "read" and known:
            require_list(value, "a list of elements")

    def reads(self, f: str, value: Any) -> bool:
        return f in ("contains", "size", "any", "read")

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Return the (required, resulting) states of a query, or None if `step` must decide."""
        if f in ("contains", "size", "any") and not known:
            return ANY, KEEP
        if f != "read" or not known:
            return None
        members = frozenset(value)
        return (members if len(members) == len(value) else NEVER), KEEP

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        """Return the elements that an operation names or returns."""
        if f == "read":
            return frozenset(value) if known else frozenset()
        if f == "size" or value is None:
            return frozenset()
        return frozenset({split_element_and_result(value)[0]})

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Return the value of an `add` or `remove` without its boolean result."""
        if f not in ("add", "remove"):
            return value
        element = split_element_and_result(value)[0]
        # An element that looks like [element, result] must stay wrapped, or it would be misread.
        return element if split_element_and_result(element)[0] is element else (element, None)

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Return an operation's value without the `dropped` elements.

        Returns REMOVED if the whole operation must be dropped from the history.
        """
        if f == "read":
            return tuple(v for v in value if v not in dropped) if known else value
        if f == "size" or (f == "any" and value is None):
            return REMOVED  # the result may depend on the dropped elements
        return REMOVED if split_element_and_result(value)[0] in dropped else value

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, or None if that needs a search."""
        return decide_grow_only_set(operations)


class GrowSet(_SetModelBase):
    """A set with `add e` and `read` of all members, in any order. Initially empty."""

    recurs = False

    def reaches(self, state: frozenset[Any], later: Any) -> bool:
        """Return whether adding elements can turn `state` into `later`."""
        return later is not NEVER and state <= later


class Set(_SetModelBase):
    """A set that supports adding, removing and querying elements. `add e` and `remove e` complete
    with e or [e, whether the set changed]. `contains` completes with [e, whether it is a member].
    `size` returns the number of members. `any` returns one member, or None if the set is empty.
    `read` returns all members, in any order. Elements must not be lists. The set starts empty."""

    signatures: Signatures = {
        "add": Signature(1, FLAG, "write"),
        "remove": Signature(1, FLAG),
        "contains": LOOKS_UP,
        "size": RETURNS,
        "any": RETURNS,
        "read": OBSERVES,
    }
    recurs = True

    def __init__(self) -> None:
        self.part_model: Model = _SingleElementModel()

    def suited(self, names: Collection[str]) -> Model:
        """Return the simplest set model that supports the operation names in `names`."""
        return GrowSet() if {"add", "read"}.issuperset(names) else self

    def placed(self, operations: Sequence[Operation]) -> list[tuple[int, int, int]] | None:
        """Infer when the operations of unknown outcome took effect; see `InfersIntervals`."""
        return search_intervals(operations)

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        """Return (element, result), or None for an operation on the whole set."""
        return None if f in ("read", "size", "any") else split_element_and_result(value)


class _SingleElementModel:
    """The model of one element of a set. The state is whether the element is a member.

    An operation's value is its boolean result, or None if the result is unknown.
    """

    recurs = True

    def init(self) -> bool:
        return False

    def step(self, state: bool, f: str, value: Any, known: bool) -> Any:
        requires, installs = self.versions(f, value, known)
        if requires is not ANY and requires != state:
            return INCONSISTENT
        return state if installs is KEEP else installs

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        """Return the membership that an operation requires, and the membership after it."""
        if f == "contains":
            return (value if known and value is not None else ANY), KEEP
        inside = f == "add"
        if not known or value is None:
            return ANY, inside
        return (not inside, inside) if value else (inside, KEEP)
