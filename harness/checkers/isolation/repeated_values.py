"""Checks the isolation of histories in which a value is written to a key more than once.

A read of such a value does not identify the write that it saw, and trying every choice is
exponential. Instead, each of these writes gets a unique value, a `Copy`, and two histories are
checked:

- The *certain* history omits the ambiguous reads. Omitting a read only removes constraints, so a
  violation in this history is a violation whichever writes those reads saw.
- The *guessed* history assigns each ambiguous read to the most recent matching write. If this
  history satisfies a level, the assignment explains the original history.

The verdict is unknown if neither applies. Without ambiguous reads, both histories are the same and
the verdict is exact.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, NamedTuple

from harness.checkers.isolation.analysis import Transaction
from harness.checkers.isolation.checker import Contradiction, LevelBounds, Levels
from harness.checkers.isolation.selects import Step
from harness.checkers.isolation.value_copies import Copy
from harness.models.initial import initial_of


class UniqueHistories(NamedTuple):
    """Two rewrites of a history with repeated values, in which every written value is unique.

    Attributes:
        certain: The history without the reads that could have seen more than one write.
        guessed: The history in which each ambiguous read is assigned to a likely write. None if
            there are selects, because a select's range cannot be compared with the unique values
            that replace repeated ones.
    """

    certain: Sequence[Transaction]
    guessed: Sequence[Transaction] | None


class _RepeatedWrite(NamedTuple):
    """A write of a repeated value.

    Attributes:
        ended: The position of its transaction's completion; infinite if the outcome is unknown.
        writer: The index of the transaction, or -1 for the initial state.
        value: The unique value that replaces the recorded one.
    """

    ended: float
    writer: int
    value: Hashable


def make_unique(transactions: Sequence[Transaction], initial: Any) -> UniqueHistories:
    """Rewrite a history so that every written value is unique; see `UniqueHistories`.

    Args:
        initial: The initial value of every register, or a `PerKey` if it differs by key.
    """
    renaming = _RepeatedValueRenamer(transactions, initial)
    certain, guessed = [], []
    for number, t in enumerate(transactions):
        steps = list(renaming.steps(number, t))
        certain.append(replace(t, steps=tuple(step for step, is_sure in steps if is_sure)))
        guessed.append(replace(t, steps=tuple(step for step, _ in steps)))
    has_selects = any(step[0] == "select" for t in transactions for step in t.steps)
    return UniqueHistories(certain, None if has_selects else guessed)


class _RepeatedValueRenamer:
    """Replaces each write of a repeated value with a unique `Copy`, and rewrites its reads."""

    def __init__(self, transactions: Sequence[Transaction], initial: Any) -> None:
        writes: dict[tuple[Hashable, Hashable], list[_RepeatedWrite]] = {}
        self._lists: set[Hashable] = set()
        for number, t in enumerate(transactions):
            for position, (kind, key, value) in enumerate(() if t.aborted else t.steps):
                if kind not in ("w", "append") or value is None:
                    continue  # the native checker distinguishes deletes itself
                same = writes.setdefault((key, value), [])
                if kind == "append":
                    self._lists.add(key)
                elif not same and value == initial_of(initial, key):
                    same.append(_RepeatedWrite(-1, -1, value))
                if kind == "w" and same and same[-1].writer == number:
                    # -2 marks a write that its own transaction overwrote. No other transaction can
                    # legally read that write.
                    same[-1] = same[-1]._replace(writer=-2)
                ended = math.inf if t.ended is None else t.ended
                same.append(_RepeatedWrite(ended, number, Copy(value, t.began << 32 | position)))
        self._writes = {
            written: sorted((w for w in same if w.writer != -2), key=lambda w: w.ended)
            for written, same in writes.items()
            if len(same) > 1
        }

    def steps(self, number: int, t: Transaction) -> Iterator[tuple[Step, bool]]:
        """Yield a transaction's micro-operations with unique values, each with a flag.

        The flag is whether the write that the micro-operation read is unambiguous.
        """
        # By key: the transaction's last write, as (recorded value, unique value).
        own_writes: dict[Hashable, tuple[Hashable, Hashable]] = {}
        for position, (kind, key, value) in enumerate(t.steps):
            if kind == "select":  # keep only the rows that the select returned, as reads
                yield from (
                    self._rename_read(number, t, row, seen, own_writes) for row, seen in value
                )
            elif kind == "r":
                yield self._rename_read(number, t, key, value, own_writes)
            else:
                repeats = not t.aborted and (key, value) in self._writes
                own_writes[key] = value, Copy(value, t.began << 32 | position) if repeats else value
                yield (kind, key, own_writes[key][1]), True

    def _rename_read(
        self, number: int, t: Transaction, key: Hashable, seen: Any, own_writes: dict[Hashable, Any]
    ) -> tuple[Step, bool]:
        if key in self._lists:
            elements = self._rename_list_elements(key, seen) if isinstance(seen, tuple) else seen
            return ("r", key, elements), elements == seen
        writes = self._writes.get((key, seen))
        if writes is None:
            return ("r", key, seen), True
        # After the transaction's own write, reading any other value is an anomaly, whichever
        # transaction wrote that value. So the read is not ambiguous.
        if key in own_writes:
            return (
                "r",
                key,
                own_writes[key][1] if own_writes[key][0] == seen else writes[0].value,
            ), True
        # A transaction cannot have read a write that it made later.
        others = list(islice((w for w in writes if w.writer != number), 2)) or writes
        earlier = bisect_left(writes, float(t.began), key=lambda w: w.ended)
        guess = writes[earlier - 1] if earlier else others[0]
        return ("r", key, guess.value), len(others) == 1

    def _rename_list_elements(self, key: Hashable, seen: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return a list whose repeated elements are assigned to appends in commit order."""
        counts: Counter[Hashable] = Counter()
        elements = []
        for element in seen:
            appends = self._writes.get((key, element))
            if appends is None:
                elements.append(element)
            else:
                elements.append(appends[min(counts[element], len(appends) - 1)].value)
                counts[element] += 1
        return tuple(elements)


class RepeatedLevels(Levels):
    """Checks the isolation levels of a history in which values are written more than once.

    Counterexamples come from the history without ambiguous reads (`UniqueHistories.certain`).
    """

    def __init__(self, unique: UniqueHistories, initial: Any, *, timed: bool, why: str) -> None:
        """Load both rewritten histories.

        Args:
            why: The reason to report for an unknown verdict. It names a repeated value.
        """
        super().__init__(unique.certain, initial, timed=timed)
        self._certain = Levels(unique.certain, initial, timed=timed, core=self._core)
        self._guessed: Levels | None = self._certain
        if unique.guessed != unique.certain:
            guessed = unique.guessed
            self._guessed = None if guessed is None else Levels(guessed, initial, timed=timed)
        if self._guessed is not None:
            self.transactions, self.reads = self._guessed.transactions, self._guessed.reads
        self._why = why

    def _search_for_violation(self, level: str, work: int) -> Contradiction:
        found = self._certain._cached_contradiction(level, work)
        if found.valid is False or self._guessed is self._certain:
            return found
        if self._guessed is not None and self._guessed.holds(level, work) is True:
            return Contradiction()
        return Contradiction(undecided=f"not decided: {self._why}")

    def _known_level_bounds(self, level: str) -> LevelBounds:
        return (
            LevelBounds([level])
            if self._guessed is None
            else self._guessed._known_level_bounds(level)
        )
