"""Recognizes the common reasons why a counterexample is not linearizable: a read that lacks an
earlier value, has an element twice, or has a value that nobody had written successfully.

A counterexample is minimal, so it can't show whether a missing value came back. That question, and
how often an element was inserted, are answered from all operations on the key.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.checkers.accesses import (
    INSERTS,
    OVERWRITES,
    READS,
    REMOVALS,
    Access,
    accesses,
    element_of,
)
from harness.checkers.linearizability.actions import shown_value
from harness.checkers.linearizability.entry import Entry
from harness.history import Pair
from harness.history.columns import OPEN, freeze
from harness.models.base import Model, Registers, Texts
from harness.models.fields import Hash, SortedSet


class Missing(NamedTuple):
    """`first` had written, read or removed a value before `wrong` began, which does not show that.

    Attributes:
        known: What `first` did, with the value that is missing.
        seen: What `wrong` returned instead.
        returned_by: A later operation that shows the value.
        may_be_lost: No later operation shows the value or might show it.
        is_lost: Besides, the last read of the key lacks the value. Of a register that must be a
            later read, because the next write hides whether a single read was only stale.
    """

    first: Entry
    wrong: Entry
    known: Access
    seen: Access
    returned_by: Entry | None = None
    may_be_lost: bool = False
    is_lost: bool = False


class Duplicate(NamedTuple):
    """`wrong` returned a value `times` times, although only `first` inserted it."""

    first: Entry
    wrong: Entry
    part: Any
    value: Any
    times: int


class Unwritten(NamedTuple):
    """A value that a read returned although no write of it had begun, other than ones that failed.
    `write`: a failed write, else the first write after the read, if there is any."""

    value: Any
    is_element: bool
    write: Pair | None


class KeyHistory:
    """All operations on one key that did not fail. `entries` are in order of invocation and have no
    pairs, which are costly to make for a large file; `pairs` has them by `Entry.call`. `attempts`:
    returns all operations on the key, including those that failed."""

    def __init__(
        self,
        entries: Sequence[Entry],
        pairs: Mapping[int, Pair],
        model: Model,
        attempts: Callable[[], Iterable[Pair]] = tuple,
    ) -> None:
        self._attempts = attempts
        self._entries = entries
        self._pairs = pairs
        self._model = model

    @cached_property
    def names(self) -> frozenset[str]:
        return frozenset(e.f for e in self._entries)

    @cached_property
    def is_text(self) -> bool:
        """Whether the key is a string to which clients append."""
        return isinstance(self._model, Texts) and "append" in self.names

    @cached_property
    def is_register(self) -> bool:
        """Whether every state is the initial one or a value that one operation wrote."""
        is_compound = isinstance(self._model.init(), tuple | frozenset)
        return isinstance(self._model, Registers) or (
            not is_compound
            and all(f in READS or f in OVERWRITES or f.startswith("cas") for f in self.names)
        )

    @cached_property
    def has_elements(self) -> bool:
        """Whether a list that a read returns consists of elements that clients insert."""
        return not INSERTS.isdisjoint(self.names) or self._model.init() in ((), frozenset())

    def missing(self, core: Sequence[Entry], prefer: Sequence[Any] = ()) -> Missing | None:
        """Return the value that a read of a counterexample lacks, if there is one. `prefer`: the
        (part, value) to choose if several are missing."""
        done = [e for e in core if _end(e) != OPEN]
        for wrong in sorted(done, key=lambda e: -_start(e)):
            earlier = sorted((e for e in done if _end(e) < _start(wrong)), key=_end, reverse=True)
            found = [
                each
                for seen in self._accesses(wrong)
                if seen.read and (each := self._lacking(wrong, seen, earlier, core))
            ]
            if found:
                preferred = (m for m in found if (m.known.part, m.known.value) in prefer)
                return self._with_later_reads(next(preferred, found[0]))
        return None

    def duplicate(self, core: Sequence[Entry]) -> Duplicate | None:
        """Return an element that a read of a counterexample has several times although it was
        inserted once, if there is one."""
        for wrong in reversed([e for e in core if _end(e) != OPEN]):
            for seen in self._accesses(wrong):
                if not seen.read or not seen.collection:
                    continue
                elements = self._split(seen.value) if self.is_text else seen.value
                for value, times in Counter(map(freeze, elements)).items():
                    writers = self._writers(seen.part, value, wrong) if times > 1 else []
                    if len(writers) == 1:
                        return Duplicate(writers[0], wrong, seen.part, value, times)
        return None

    def unwritten(self, read: Entry, core: Sequence[Entry]) -> Unwritten | None:
        """Return a value of a read that no write explains, if there is one."""
        seen = next(self._accesses(read), None)
        if seen is None or read.f not in READS or seen.part is not None or _end(read) == OPEN:
            return None
        if self.is_text:
            values = [] if self._compositions(seen.value)[0] else [seen.value]
        elif seen.collection:  # the elements that the core has kept
            kept = read.value if isinstance(read.value, tuple) else ()
            values = [each for each in seen.value if freeze(each) in kept]
        else:  # a sum or a token is not written by anybody
            values = [seen.value] if self.is_register else []
        initial = self._model.init()
        for value in values:
            is_initial = freeze(value) in initial if isinstance(initial, tuple | frozenset) else (
                _text(value) == _text(initial)
            )  # fmt: skip
            if value is None or is_initial or any(self._writes(e, value) for e in core):
                continue
            attempts = (
                Entry(p.invoke.f, None, False, 0, OPEN, p, read.keyed) for p in self._attempts()
            )
            writes = [e.pair for e in attempts if e.pair is not None and self._writes(e, value)]
            in_time = [pair for pair in writes if pair.invoke.index < _end(read)]
            if all(pair.type == "fail" for pair in in_time):
                return Unwritten(
                    value, value is not seen.value, next(iter(in_time or writes), None)
                )
        return None

    # --- what operations did

    def _accesses(self, e: Entry) -> Iterator[Access]:
        if isinstance(self._model, Hash | SortedSet):
            return  # their operations have the names of others, but values of another shape
        value = _as_lists(shown_value(e))
        for each in accesses(e.f, value):
            if self.is_text:  # it is treated as a collection of the strings that it contains
                yield each._replace(value=_text(each.value), collection=True)
            elif each.read and each.part is None and isinstance(value, list):
                yield each._replace(collection=each.collection and self.has_elements)
            else:
                yield each

    def _with_pair(self, e: Entry) -> Entry:
        return replace(e, pair=self._pairs[e.call], model=self._model)

    def _mentioning(self, value: Any, reader: Entry, after: int = -1) -> Iterator[Entry]:
        """Yield with their pairs the operations that may have to do with a value."""
        # The model of a bank does not get the list of transfers that a read returns.
        every = isinstance(shown_value(reader), dict) or self.is_text
        frozen = freeze(value)
        for e in self._entries:
            if e.call > after and (every or _mentions(e.value, frozen)):
                yield self._with_pair(e)

    def _writes(self, e: Entry, value: Any) -> bool:
        return any(not a.read and not a.removed and a.value == value for a in self._accesses(e))

    def _writers(self, part: Any, value: Any, reader: Entry) -> list[Entry]:
        """Return an operation for each time that a value was, or may have been, written."""
        return [
            e
            for e in self._mentioning(value, reader)
            for each in self._accesses(e)
            if not each.read and not each.removed
            if each.part == part and freeze(each.value) == value
        ]

    # --- a value that is missing

    def _lacking(
        self, wrong: Entry, seen: Access, earlier: Sequence[Entry], core: Sequence[Entry]
    ) -> Missing | None:
        """`earlier`: the operations that ended before `wrong` began, the last one first."""
        for first in earlier:
            for known in reversed([*self._accesses(first)]):
                if known.part != seen.part:
                    continue
                if not seen.collection:
                    is_older = self._is_older(seen, known, first, core)
                    return Missing(first, wrong, known, seen) if is_older else None
                for value in reversed(self._absent(known, seen)):
                    if not self._may_have_undone(known._replace(value=value), first, wrong, core):
                        return Missing(first, wrong, known._replace(value=value), seen)
        return None

    def _absent(self, known: Access, seen: Access) -> list[Any]:
        """Return the elements of which a read does not show what happened to them before."""
        if not known.collection:
            return []
        values = known.value if known.read and not self.is_text else [known.value]
        return [value for value in values if (value in seen.value) == known.removed]

    def _may_have_undone(
        self, known: Access, first: Entry, wrong: Entry, core: Sequence[Entry]
    ) -> bool:
        """Return whether another operation may have undone what `first` did to an element."""
        for e in core:
            if e is first or _start(e) > _end(wrong) or _end(e) < _start(first):
                continue
            if known.removed:
                if known._replace(removed=False) in self._accesses(e):
                    return True
            elif e.f in OVERWRITES or _may_remove(e, known.value):
                return True
        return False

    def _is_older(self, seen: Access, known: Access, first: Entry, core: Sequence[Entry]) -> bool:
        """Return whether a register had the value `seen` only before it had the value `known`."""
        if known.value == seen.value or known.value is None:
            return False
        if seen.value is None and known.collection:  # transactions read None from an empty list
            return not known.read
        if known.collection or not (self.is_register or seen.part is not None):
            return False
        if known.read and not any(self._writes(e, known.value) for e in core):
            return False  # nothing shows that this value is the newer one
        same = [
            (e, each.read)
            for e in core
            for each in self._accesses(e)
            if (each.part, each.value) == (seen.part, seen.value)
        ]
        pending = [e for e, read in same if not read and _end(e) > _start(first)]
        was_read = any(read and _end(e) < _start(first) for e, read in same)
        # The only write of a value has taken effect once the value was read, even if it is pending.
        is_only_write = sum(not read for _, read in same) == 1 and seen.value is not None
        return not pending or (was_read and is_only_write)

    def _with_later_reads(self, found: Missing) -> Missing:
        known, wrong = found.known, found.wrong
        # A removal shows by the absence of the element, so any read may show it.
        candidates = (
            (self._with_pair(e) for e in self._entries if e.call > wrong.call)
            if known.removed
            else self._mentioning(known.value, wrong, wrong.call)
        )
        may_be_lost = True
        for e in candidates:
            if _start(e) > _end(wrong) and _end(e) != OPEN:
                shows = self._shows(e, known)
                if shows:
                    return found._replace(returned_by=e)
                may_be_lost = may_be_lost and shows is not None
        return found._replace(may_be_lost=may_be_lost, is_lost=may_be_lost and self._lasts(found))

    def _shows(self, e: Entry, known: Access) -> bool | None:
        """Return whether a reply shows the effect of an access; None if it is not understood."""
        value = shown_value(e)
        found = [each for each in self._accesses(e) if each.part == known.part]
        for each in found:
            if each.read and each.collection and known.collection:
                return (known.value in each.value) != known.removed
            if each.read:
                return bool(each.value == known.value)
        if e.f in REMOVALS or e.f in ("contains", "any"):
            is_present = not isinstance(value, list) or value[1:] != [False]
            return element_of(value) == known.value and is_present != known.removed
        return False if found or known.part is not None else None

    def _lasts(self, found: Missing) -> bool:
        """Return whether the last read of the key has the same fault as the wrong one, and no
        operation in between can explain that."""
        last: Access | None = None
        for entry in reversed(self._entries):
            if entry.call <= found.wrong.call:
                break
            if not entry.known and entry.f not in REMOVALS:
                continue
            e = self._with_pair(entry)
            if _may_remove(e, found.known.value) or (self.is_text and e.f in OVERWRITES):
                return False
            if last is None and _start(e) > _end(found.wrong) and _end(e) != OPEN:
                reads = (a for a in self._accesses(e) if a.read and a.part == found.seen.part)
                last = next(reads, None)
            if last is not None and not found.known.collection:
                break
        return found.known.collection or (last is not None and last.value == found.seen.value)

    # --- texts

    def _split(self, text: str) -> list[str]:
        """Return the written strings that a text is made of; nothing unless that is unambiguous."""
        count, pieces = self._compositions(text)
        return pieces if count == 1 else []

    def _compositions(self, text: str) -> tuple[int, list[str]]:
        """Return in how many ways (2: several) written strings make up a text, and one of them."""
        written = {_text(e.value) for e in self._entries if e.f not in READS}
        written = (written | {_text(self._model.init())}) - {""}
        lengths = sorted({len(each) for each in written})
        ways, last = [1] + [0] * len(text), [0] * (len(text) + 1)
        for start in (i for i in range(len(text)) if ways[i]):
            for end in (start + n for n in lengths if start + n <= len(text)):
                if text[start:end] in written:
                    ways[end], last[end] = min(2, ways[end] + ways[start]), start
        pieces, end = [], len(text) if ways[-1] else 0
        while end:
            pieces.append(text[last[end] : end])
            end = last[end]
        return ways[-1], pieces[::-1]


def _start(e: Entry) -> int:
    assert e.pair is not None
    return e.pair.invoke.index


def _end(e: Entry) -> int:
    """Return the recorded position of a completion, which a counterexample may have dropped."""
    assert e.pair is not None
    return e.pair.done.index if e.pair.done is not None and e.pair.type == "ok" else OPEN


def _may_remove(e: Entry, element: Any) -> bool:
    """Return whether an operation removed an element, or may have."""
    if e.f not in REMOVALS:
        return False
    value = shown_value(e)
    if _end(e) == OPEN:
        return value is None or element_of(value) == element
    return element_of(value) == element and not (isinstance(value, list) and value[1:] == [False])


def _as_lists(value: Any) -> Any:
    """Return a value as a history has it, if a claim has frozen it."""
    return [_as_lists(each) for each in value] if isinstance(value, tuple) else value


def _mentions(value: Any, wanted: Any) -> bool:
    return bool(value == wanted) or (
        isinstance(value, tuple) and any(_mentions(each, wanted) for each in value)
    )


def _text(value: Any) -> str:
    return "" if value is None else str(value)
