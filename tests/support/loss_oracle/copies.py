"""Follows one write through the sampled contents of primaries, in whichever shard they are."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from tests.support.loss_oracle.writes import Write

if TYPE_CHECKING:
    from tests.support.loss_oracle.oracle import Term


class Copies:
    """The terms whose data reflected a write.

    A register reflects the writes that it has overwritten. A counter that has lost an increment
    does not regain it by growing.

    Attributes:
        had: When each term that ever reflected the write was last seen to do so.
        kept: The terms that still reflected it when they were last seen. A migration removes it.
    """

    def __init__(
        self,
        write: Write,
        workload: str,
        writes: Sequence[tuple[Write, Term]],
        terms: Sequence[Term],
        until: int,
    ) -> None:
        self._write, self._workload = write, workload
        self.had: dict[Term, int] = {}
        self.kept: set[Term] = set()
        self._successors = {write.value}  # the values of a register or a counter that reflect it
        self._values: dict[Term, list[int]] = {}
        steps = [(time, term, keys) for term in terms for time, keys in term.contents]
        # A write is executed between these two times, and a sample may precede or follow it.
        steps += [
            (op.time, term, each)
            for each, term in writes
            if each.key == write.key and each.pair.invoke.time >= write.pair.invoke.time
            for op in (each.pair.invoke, each.pair.outcome)[: 1 + (each.pair.type == "ok")]
        ]
        for time, term, step in sorted(steps, key=lambda each: each[0]):
            if time > until:
                break
            if isinstance(step, Write):
                has_it = step == write or term in self.kept
                self._values[term] = [step.value]
                self._successors |= {step.value} if has_it else set()
            elif write.is_batch:
                has_it = write.key in step
            else:
                is_first = time == term.contents[0][0]
                has_it = self._shows(term, step.get(write.key, []), is_first=is_first)
            if has_it:
                self.had[term] = time
                self.kept.add(term)
            else:
                self.kept.discard(term)

    def _shows(self, term: Term, values: list[int], *, is_first: bool) -> bool:
        before, self._values[term] = self._values.get(term), values
        if self._workload == "register":
            return not self._successors.isdisjoint(values)
        if self._workload != "counter":
            return self._write.value in values
        if not values or values[0] < self._write.value:
            return False
        if is_first:
            return term.parent in self.had
        is_imported = values != before and values[0] in self._successors
        return term in self.kept or is_imported
