"""What operations tell of a set to which each element is added once, and from which it is removed
once at most: between which positions each element came and went."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence, Set
from typing import Any, Final, NamedTuple

from harness.checkers.linearizability.entry import Entry
from harness.history.columns import OPEN, Marker
from harness.models.presence import split

SIZE: Final = Marker("SIZE")
MEMBERS: Final = Marker("MEMBERS")


def question(e: Entry) -> tuple[Hashable, Any] | None:
    """Return what an operation asked, and the answer: `MEMBERS` and all of them, `SIZE` and their
    number, an element and whether it was inside; None for a change. What was told that it changed
    nothing is a question, too."""
    value: Any = e.value
    if e.f == "read" or (e.f == "any" and value is None):
        return MEMBERS, frozenset(value or ())
    if e.f == "size":
        return SIZE, value
    if e.f == "any":
        return value, True
    element, result = split(value)
    if e.f == "contains":
        return element, result
    return (element, e.f == "add") if result is not None and not result else None


def fits(what: Hashable, answer: Any, inside: Set[Any]) -> bool:
    """Return whether an answer is right, given the members."""
    if what is MEMBERS:
        return bool(answer == inside)
    return bool(answer == (len(inside) if what is SIZE else what in inside))


class Snapshot(NamedTuple):
    """A read of all members, or a question that found none."""

    entry: Entry
    members: frozenset[Any]


class Stay:
    """The one stay of an element: the positions between which it began (`begins`, `begun`) and
    ended (`ending`, `ended`)."""

    __slots__ = ("add", "begins", "begun", "ended", "ending", "remove")

    def __init__(self, add: Entry) -> None:
        self.add = add
        self.remove: Entry | None = None
        self.begins, self.begun = add.call, add.ret
        self.ending = self.ended = OPEN


class Unfit(Exception):
    """The operations are others than these."""


class Questions:
    """The operations of one key, by what they ask or do."""

    def __init__(self, entries: Sequence[Entry]) -> None:
        """Raises `Unfit`."""
        self.stays: dict[Hashable, Stay] = {}
        self.snapshots: list[Snapshot] = []
        # By call: an element, and whether it is inside; or SIZE, and how many there are.
        self.questions: list[tuple[Entry, Hashable, int]] = []
        removes = []
        for e in entries:
            asked = question(e)
            if asked is not None:
                if e.ret != OPEN and asked[1] is not None:
                    self._ask(e, *asked)
            elif e.f == "remove":
                removes.append(e)
            else:
                element = split(e.value)[0]
                if element in self.stays:
                    raise Unfit
                self.stays[element] = Stay(e)
        for e in removes:
            self._remove(e)
        self.questions.sort(key=lambda question: question[0].call)
        self._narrow()

    def _remove(self, e: Entry) -> None:
        element, removed = split(e.value)
        stay = self.stays.get(element)
        if stay is None or stay.remove is not None:
            raise Unfit
        if removed is None and e.ret != OPEN and e.call <= stay.add.ret:
            raise Unfit  # it may have come first, and removed nothing
        stay.remove, stay.ending, stay.ended = e, e.call, e.ret
        if removed:
            stay.begun = min(stay.begun, e.ret)

    def _ask(self, e: Entry, what: Hashable, answer: Any) -> None:
        if what is not MEMBERS:
            self.questions.append((e, what, answer))
        elif len(answer) == len(e.value or ()):  # type: ignore[arg-type]
            self.snapshots.append(Snapshot(e, answer))
        else:
            raise Unfit

    def _narrow(self) -> None:
        """Note what questions tell of the ends of each stay."""
        stays = self.stays
        for e, element in self.seen():
            stay = stays.get(element)
            if stay is not None:
                stay.begun = min(stay.begun, e.ret)
                if stay.remove is not None:
                    stay.ending = max(stay.ending, e.call)
        for e, element, inside in self.questions:
            stay = None if inside else stays.get(element)
            if stay is None:
                continue
            if e.call > stay.begun:
                stay.ended = min(stay.ended, e.ret)
            elif e.ret < stay.ending:
                stay.begins = max(stay.begins, e.call)

    def seen(self) -> list[tuple[Entry, Hashable]]:
        """Return who saw which element inside."""
        seen = [(e, element) for e, element, inside in self.questions
                if inside and element is not SIZE]  # fmt: skip
        return seen + [(s.entry, element) for s in self.snapshots for element in s.members]

    def contradicted(self) -> tuple[Hashable, ...]:
        """Return an element of which operations saw what contradicts each other, if there is
        one. It is in a tuple because None can be an element."""
        last = dict.fromkeys(self.stays, -1)  # the last call that saw it
        for e, element in self.seen():
            if element not in last or e.ret < self.stays[element].add.call:
                return (element,)
            last[element] = max(last[element], e.call)
        until = {
            element: max(stay.remove.call if stay.remove is not None else OPEN, last[element])
            for element, stay in self.stays.items()
        }
        for element, stay in self.stays.items():
            if stay.remove is not None and stay.remove.ret < last[element]:
                return (element,)
        for e, element, inside in self.questions:
            its = None if inside else self.stays.get(element)
            if its is not None and its.begun < e.call and e.ret < until[element]:
                return (element,)
        waiting = sorted(self.stays, key=lambda element: -self.stays[element].begun)
        there: dict[Hashable, int] = {}
        for s in sorted(self.snapshots, key=lambda s: s.entry.call):
            while waiting and self.stays[waiting[-1]].begun < s.entry.call:
                element = waiting.pop()
                there[element] = until[element]
            for element in [element for element, end in there.items() if end <= s.entry.call]:
                del there[element]
            for element, end in there.items():
                if end > s.entry.ret and element not in s.members:
                    return (element,)
        return ()

    def miscounted(self) -> list[Entry]:
        """Return a question for the size, of which the answer is one that the set can't have had
        meanwhile, after changes that suffice to show it if there are such; or nothing."""
        stays = [*self.stays.values()]
        sure = [stay for stay in stays if stay.begun < stay.ending]  # somewhere
        begins, ended = sorted(s.begins for s in stays), sorted(s.ended for s in stays)
        begun, ending = sorted(s.begun for s in sure), sorted(s.ending for s in sure)
        moments = sorted({*begins, *begun, *ending, *ended})
        for e, element, size in self.questions:
            if element is not SIZE:
                continue
            first, last = bisect_left(moments, e.call), bisect_right(moments, e.ret)
            for at in (e.call, e.ret, *moments[first:last]):
                least = bisect_left(begun, at) - bisect_right(ending, at)
                most = bisect_right(begins, at) - bisect_left(ended, at)
                if least <= size <= most:
                    break
            else:
                return [*self._counted(e, size), e]
        return []

    def _counted(self, e: Entry, size: int) -> list[Entry]:
        """Return the additions of more elements than a question counted, which were all inside; or
        all changes before its end, if these alone make fewer elements than it counted."""
        inside, before = [], []
        perhaps = 0
        for stay in self.stays.values():
            remove = stay.remove
            if stay.add.ret < e.call and (remove is None or remove.call > e.ret):
                inside.append(stay.add)
            if stay.add.call < e.ret:
                before.append(stay.add)
                perhaps += remove is None or remove.ret > e.call
                if remove is not None and remove.call < e.ret:
                    before.append(remove)
        if len(inside) > size:
            return inside[: size + 1]
        return before if perhaps < size else []
