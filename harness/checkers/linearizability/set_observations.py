"""Infers when each element of a set was added and removed, from the operations that observed it.

Each element must be added once, and removed at most once.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence, Set
from typing import Any, Final, NamedTuple

from harness.checkers.linearizability.entry import Entry
from harness.history.columns import OPEN, Marker
from harness.models.presence import split_element_and_result

SIZE: Final = Marker("SIZE")
MEMBERS: Final = Marker("MEMBERS")


def as_query(e: Entry) -> tuple[Hashable, Any] | None:
    """Return what an operation on a set observed, or None if it changed the set.

    The result is (`MEMBERS`, all members), (`SIZE`, their number) or (element, whether it was
    present). An addition or removal that reported no change also counts as an observation.
    """
    value: Any = e.value
    if e.f == "read" or (e.f == "any" and value is None):
        return MEMBERS, frozenset(value or ())
    if e.f == "size":
        return SIZE, value
    if e.f == "any":
        return value, True
    element, result = split_element_and_result(value)
    if e.f == "contains":
        return element, result
    return (element, e.f == "add") if result is not None and not result else None


def result_matches(subject: Hashable, result: Any, members: Set[Any]) -> bool:
    """Return whether the result of a query is correct for the given members."""
    if subject is MEMBERS:
        return bool(result == members)
    return bool(result == (len(members) if subject is SIZE else subject in members))


class Snapshot(NamedTuple):
    """An operation that observed all members of a set: a read, or an empty `any`.

    `any` returns one arbitrary member, so a result of None shows that the set is empty.
    """

    entry: Entry
    members: frozenset[Any]


class Lifetime:
    """The period in which an element was in the set, as bounds on positions in the history.

    Attributes:
        add, remove: The operations that added and removed the element.
        begins, begun: The earliest and the latest position at which the addition took effect.
        ending, ended: The earliest and the latest position at which the removal took effect.
    """

    __slots__ = ("add", "begins", "begun", "ended", "ending", "remove")

    def __init__(self, add: Entry) -> None:
        self.add = add
        self.remove: Entry | None = None
        self.begins, self.begun = add.call, add.ret
        self.ending = self.ended = OPEN


class UnsupportedHistory(Exception):
    """The history breaks an assumption of the set algorithm, such as by adding an element twice."""


class SetObservations:
    """The operations on one set, sorted into three kinds.

    These are the addition and removal of each element (`lifetimes`), the reads of all members
    (`snapshots`), and the queries of one element or of the size.
    """

    def __init__(self, entries: Sequence[Entry]) -> None:
        """Group the operations. Raises `UnsupportedHistory` if they need another algorithm."""
        self.lifetimes: dict[Hashable, Lifetime] = {}
        self.snapshots: list[Snapshot] = []
        # In order of invocation: (entry, element, whether it is present) or (entry, SIZE, size).
        self.queries: list[tuple[Entry, Hashable, int]] = []
        removes = []
        for e in entries:
            query = as_query(e)
            if query is not None:
                if e.ret != OPEN and query[1] is not None:
                    self._add_query(e, *query)
            elif e.f == "remove":
                removes.append(e)
            else:
                element = split_element_and_result(e.value)[0]
                if element in self.lifetimes:
                    raise UnsupportedHistory
                self.lifetimes[element] = Lifetime(e)
        for e in removes:
            self._add_removal(e)
        self.queries.sort(key=lambda as_query: as_query[0].call)
        self._tighten_lifetimes()

    def _add_removal(self, e: Entry) -> None:
        element, removed = split_element_and_result(e.value)
        lifetime = self.lifetimes.get(element)
        if lifetime is None or lifetime.remove is not None:
            raise UnsupportedHistory
        if removed is None and e.ret != OPEN and e.call <= lifetime.add.ret:
            # The removal may have preceded the addition, and so removed nothing.
            raise UnsupportedHistory
        lifetime.remove, lifetime.ending, lifetime.ended = e, e.call, e.ret
        if removed:
            lifetime.begun = min(lifetime.begun, e.ret)

    def _add_query(self, e: Entry, subject: Hashable, result: Any) -> None:
        if subject is not MEMBERS:
            self.queries.append((e, subject, result))
        elif len(result) == len(e.value or ()):  # type: ignore[arg-type]
            self.snapshots.append(Snapshot(e, result))
        # The read returned an element twice.
        else:
            raise UnsupportedHistory

    def _tighten_lifetimes(self) -> None:
        """Narrow when each element can have been added and removed, using the queries' results."""
        lifetimes = self.lifetimes
        for e, element in self.presence_observations():
            lifetime = lifetimes.get(element)
            if lifetime is not None:
                lifetime.begun = min(lifetime.begun, e.ret)
                if lifetime.remove is not None:
                    lifetime.ending = max(lifetime.ending, e.call)
        for e, element, is_present in self.queries:
            lifetime = None if is_present else lifetimes.get(element)
            if lifetime is None:
                continue
            # An element that is absent after its addition must have been removed. An element that
            # is absent before its removal cannot have been added yet.
            if e.call > lifetime.begun:
                lifetime.ended = min(lifetime.ended, e.ret)
            elif e.ret < lifetime.ending:
                lifetime.begins = max(lifetime.begins, e.call)

    def presence_observations(self) -> list[tuple[Entry, Hashable]]:
        """Return (operation, element) for each observation of an element as present."""
        seen = [
            (e, element)
            for e, element, is_present in self.queries
            if is_present and element is not SIZE
        ]
        return seen + [(s.entry, element) for s in self.snapshots for element in s.members]

    def find_contradictory_element(self) -> tuple[Hashable, ...]:
        """Return an element with contradictory observations, or () if there is none.

        The element is wrapped in a tuple because None can be an element.
        """
        last_seen = dict.fromkeys(self.lifetimes, -1)  # by element: the last invocation that saw it
        for e, element in self.presence_observations():
            if element not in last_seen or e.ret < self.lifetimes[element].add.call:
                return (element,)
            last_seen[element] = max(last_seen[element], e.call)
        present_until = {
            element: max(
                lifetime.remove.call if lifetime.remove is not None else OPEN, last_seen[element]
            )
            for element, lifetime in self.lifetimes.items()
        }
        for element, lifetime in self.lifetimes.items():
            if lifetime.remove is not None and lifetime.remove.ret < last_seen[element]:
                return (element,)
        for e, element, is_present in self.queries:
            absent = None if is_present else self.lifetimes.get(element)
            if absent is not None and absent.begun < e.call and e.ret < present_until[element]:
                return (element,)
        # Sweep the reads of all members (snapshots) in order of invocation. `required` holds the
        # elements that were certainly added before the current read began.
        waiting = sorted(self.lifetimes, key=lambda element: -self.lifetimes[element].begun)
        required: dict[Hashable, int] = {}
        for s in sorted(self.snapshots, key=lambda s: s.entry.call):
            while waiting and self.lifetimes[waiting[-1]].begun < s.entry.call:
                element = waiting.pop()
                required[element] = present_until[element]
            for element in [element for element, end in required.items() if end <= s.entry.call]:
                del required[element]
            for element, end in required.items():
                if end > s.entry.ret and element not in s.members:
                    return (element,)
        return ()

    def find_impossible_size(self) -> list[Entry]:
        """Find a `size` operation whose result was impossible throughout its interval.

        Returns the additions and removals that prove the size wrong, if they do so on their own,
        followed by the `size` operation. Returns an empty list if every size is possible.
        """
        lifetimes = [*self.lifetimes.values()]
        # The elements that were certainly present during some interval.
        certain = [lifetime for lifetime in lifetimes if lifetime.begun < lifetime.ending]
        begins, ended = sorted(s.begins for s in lifetimes), sorted(s.ended for s in lifetimes)
        begun, ending = sorted(s.begun for s in certain), sorted(s.ending for s in certain)
        # The bounds on the size change only at these positions.
        moments = sorted({*begins, *begun, *ending, *ended})
        for e, element, size in self.queries:
            if element is not SIZE:
                continue
            first, last = bisect_left(moments, e.call), bisect_right(moments, e.ret)
            for at in (e.call, e.ret, *moments[first:last]):
                min_size = bisect_left(begun, at) - bisect_right(ending, at)
                max_size = bisect_right(begins, at) - bisect_left(ended, at)
                if min_size <= size <= max_size:
                    break
            else:
                return [*self._changes_refuting_size(e, size), e]
        return []

    def _changes_refuting_size(self, e: Entry, size: int) -> list[Entry]:
        """Return the additions and removals that prove a size wrong, or an empty list.

        If the size is too small, the result is `size + 1` additions of elements that were present
        throughout `e`. If the size is too large, the result is all changes invoked before `e`
        completed.
        """
        present_throughout, earlier_changes = [], []
        max_size = 0
        for lifetime in self.lifetimes.values():
            remove = lifetime.remove
            if lifetime.add.ret < e.call and (remove is None or remove.call > e.ret):
                present_throughout.append(lifetime.add)
            if lifetime.add.call < e.ret:
                earlier_changes.append(lifetime.add)
                max_size += remove is None or remove.ret > e.call
                if remove is not None and remove.call < e.ret:
                    earlier_changes.append(remove)
        if len(present_throughout) > size:
            return present_throughout[: size + 1]
        return earlier_changes if max_size < size else []
