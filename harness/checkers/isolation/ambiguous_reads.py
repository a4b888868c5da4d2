"""Finds the possible writers of each read, and rewrites a history for one choice among them.

The analysis in Python needs unique values. So each write of a repeated value gets a unique `Copy`,
and an ambiguous read is either omitted or assigned to one of its possible writers. Omitting a read
only removes constraints, so a violation without it is a violation whichever write it saw.
"""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from harness.checkers.isolation.analysis import Transaction, value_text
from harness.checkers.isolation.selects import Step
from harness.checkers.isolation.value_copies import Copy
from harness.models.initial import initial_of


class Writer(NamedTuple):
    """A write of a repeated value.

    Attributes:
        event: The invocation of its transaction, or None for the initial state.
        ended: The position of the transaction's completion; infinite if the outcome is unknown.
        value: The unique value that replaces the recorded one.
    """

    event: int | None
    ended: float
    value: Hashable


@dataclass(frozen=True, slots=True, eq=False)
class AmbiguousRead:
    """A read that may have seen any of several writes.

    Attributes:
        reader: The invocation of its transaction.
        same_value: The final writes of the value, by completion. The reader's own may be included.
    """

    reader: int
    process: Hashable
    key: Hashable
    value: Any
    same_value: Sequence[Writer]

    @property
    def writers(self) -> list[Writer]:
        """The possible writers. A transaction cannot have read a write that it made later."""
        return [each for each in self.same_value if each.event != self.reader]

    @property
    def latest_writer(self) -> Writer:
        """The last writer that completed before the read began, or else the first writer."""
        earlier = bisect_left(self.same_value, float(self.reader), key=lambda each: each.ended)
        if earlier:
            return self.same_value[earlier - 1]
        return next(each for each in self.same_value if each.event != self.reader)


class _GuessedList(NamedTuple):
    """A read of a list, whose repeated elements are assigned to the appends in commit order."""

    step: Step


def describe_repeated_write(transactions: Sequence[Transaction], initial: Any) -> str:
    """Describe the first write of a value that its register had before, or return ""."""
    written = set()
    for t in transactions:
        for kind, key, value in () if t.aborted else t.steps:
            if kind != "w" or value is None:
                continue
            if (key, value) in written or value == initial_of(initial, key):
                return (
                    f"{key!r} gets the value {value_text(value)} more than once, so a read of it "
                    f"cannot be matched to one write: see {t.name}"
                )
            written.add((key, value))
    return ""


class SeparatedReads:
    """A history with unique values, whose ambiguous reads are kept apart.

    A select is reduced to reads of the rows that it returned.

    Attributes:
        ambiguous: The reads of registers that have several possible writers.
    """

    def __init__(
        self, transactions: Sequence[Transaction], initial: Any, *, appends: bool = True
    ) -> None:
        """Index the writes, and rewrite the steps.

        Args:
            initial: The initial value of every register, or a `PerKey` if it differs by key.
            appends: Whether repeated elements of lists are made unique, too.
        """
        self._lists: set[Hashable] = set()
        self._index_writes(transactions, initial, appends)
        self._steps = {t.began: [*self._unique_steps(t)] for t in transactions}
        self.ambiguous = [
            step for own in self._steps.values() for step in own if isinstance(step, AmbiguousRead)
        ]
        self._certain = [self._rewritten(t, {}) for t in transactions]

    def with_writers(self, chosen: Mapping[AmbiguousRead, Writer]) -> list[Transaction]:
        """Return the history with the chosen writers, and without the other ambiguous reads."""
        readers = {read.reader for read in chosen}
        return [self._rewritten(t, chosen) if t.began in readers else t for t in self._certain]

    def guessed(self) -> list[Transaction]:
        """Return the history in which every ambiguous read saw the latest matching write."""
        chosen = {read: read.latest_writer for read in self.ambiguous}
        return [self._rewritten(t, chosen, lists=True) for t in self._certain]

    def _rewritten(
        self, t: Transaction, chosen: Mapping[AmbiguousRead, Writer], *, lists: bool = False
    ) -> Transaction:
        steps: list[Step] = []
        for step in self._steps[t.began]:
            if isinstance(step, AmbiguousRead):
                steps += [("r", step.key, chosen[step].value)] if step in chosen else []
            elif isinstance(step, _GuessedList):
                steps += [step.step] if lists else []
            else:
                steps.append(step)
        return replace(t, steps=tuple(steps))

    def _index_writes(
        self, transactions: Sequence[Transaction], initial: Any, appends: bool
    ) -> None:
        writes: dict[tuple[Hashable, Hashable], list[Writer]] = {}
        overwritten: set[Hashable] = set()  # the copies that their own transaction replaced
        for t in transactions:
            own: dict[Hashable, Hashable] = {}
            for position, (kind, key, value) in enumerate(() if t.aborted else t.steps):
                if kind == "append":
                    self._lists.add(key)
                elif kind != "w":
                    continue
                elif key in own:
                    overwritten.add(own[key])
                own[key] = _copy(t, position, value)
                # The native checker distinguishes deletes itself.
                if value is None or (kind == "append" and not appends):
                    continue
                same = writes.setdefault((key, value), [])
                if kind == "w" and not same and value == initial_of(initial, key):
                    same.append(Writer(None, -1, value))
                same.append(Writer(t.began, math.inf if t.ended is None else t.ended, own[key]))
        # By key and repeated value: the writes that others may read, and those that they may not.
        self._final: dict[tuple[Hashable, Hashable], list[Writer]] = {}
        self._intermediate: dict[tuple[Hashable, Hashable], list[Writer]] = {}
        for written, same in writes.items():
            if len(same) > 1:
                same.sort(key=lambda each: each.ended)
                self._final[written] = [w for w in same if w.value not in overwritten]
                self._intermediate[written] = [w for w in same if w.value in overwritten]

    def _unique_steps(self, t: Transaction) -> Iterator[Step | AmbiguousRead | _GuessedList]:
        # By key: the transaction's last write, as (recorded value, unique value).
        own_writes: dict[Hashable, tuple[Hashable, Hashable]] = {}
        for position, (kind, key, value) in enumerate(t.steps):
            if kind not in ("r", "select"):
                repeats = not t.aborted and (key, value) in self._final
                own_writes[key] = value, _copy(t, position, value) if repeats else value
                yield kind, key, own_writes[key][1]
            elif not t.known:
                yield from [(kind, key, value)] if kind == "r" else ()
            else:
                for row, seen in value if kind == "select" else [(key, value)]:
                    yield self._unique_read(t, row, seen, own_writes.get(row))

    def _unique_read(
        self, t: Transaction, key: Hashable, seen: Any, own: tuple[Hashable, Hashable] | None
    ) -> Step | AmbiguousRead | _GuessedList:
        if key in self._lists:
            elements = self._unique_elements(key, seen) if isinstance(seen, tuple) else seen
            return ("r", key, seen) if elements == seen else _GuessedList(("r", key, elements))
        final = self._final.get((key, seen))
        if final is None:
            return "r", key, seen
        if own is not None and own[0] == seen:
            return "r", key, own[1]
        others = [each for each in final[:3] if each.event != t.began]
        # After the transaction's own write, any other value is an anomaly, whoever wrote it.
        if own is None and len(others) > 1:
            return AmbiguousRead(t.began, t.process, key, seen, final)
        # Without a possible writer, the read is an anomaly whichever write it saw.
        intermediate = self._intermediate[key, seen]
        foreign = (each for each in intermediate if each.event != t.began)
        return "r", key, (others[0] if others else next(foreign, (final or intermediate)[0])).value

    def _unique_elements(self, key: Hashable, seen: tuple[Any, ...]) -> tuple[Any, ...]:
        counts: Counter[Hashable] = Counter()
        elements = []
        for element in seen:
            appends = self._final.get((key, element))
            if appends is None:
                elements.append(element)
            else:
                elements.append(appends[min(counts[element], len(appends) - 1)].value)
                counts[element] += 1
        return tuple(elements)


def _copy(t: Transaction, position: int, value: Hashable) -> Copy:
    return Copy(value, t.began << 32 | position)
