"""Checks the histories with repeated values that the native search does not cover.

These are histories that append a value to a list more than once, and those that are checked against
a consistency model which is no isolation level. Two rewrites with unique values are checked:

- The *certain* history omits the ambiguous reads. Omitting a read only removes constraints, so a
  violation in this history is a violation whichever writes those reads saw.
- The *guessed* history assigns each ambiguous read to the most recent matching write. If this
  history satisfies a level, the assignment explains the original history.

The verdict is unknown if neither applies. Without ambiguous reads, both histories are the same and
the verdict is exact.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.checkers.isolation.ambiguous_reads import SeparatedReads
from harness.checkers.isolation.analysis import Transaction
from harness.checkers.isolation.checker import Contradiction, Execution, LevelBounds, Levels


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


def make_unique(transactions: Sequence[Transaction], initial: Any) -> UniqueHistories:
    """Rewrite a history so that every written value is unique; see `UniqueHistories`.

    Args:
        initial: The initial value of every register, or a `PerKey` if it differs by key.
    """
    reads = SeparatedReads(transactions, initial)
    has_selects = any(step[0] == "select" for t in transactions for step in t.steps)
    return UniqueHistories(reads.with_writers({}), None if has_selects else reads.guessed())


class RepeatedLevels(Levels):
    """Checks the isolation levels of a history in which values are appended more than once.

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

    def _is_confirmed(self, level: str, execution: Execution | None) -> bool:
        return True  # the checker of each rewritten history has replayed its own execution

    def _known_level_bounds(self, level: str) -> LevelBounds:
        return (
            LevelBounds([level])
            if self._guessed is None
            else self._guessed._known_level_bounds(level)
        )
