"""Checks an eventually consistent grow-only set, in time linear in the size of its reads."""

from collections import Counter
from collections.abc import Hashable, Iterator
from itertools import pairwise
from operator import attrgetter

from harness.checkers.convergence.key_history import (
    Call,
    ConvergenceViolation,
    KeyHistory,
    KeyResult,
    unsupported,
)
from harness.history.columns import freeze
from harness.wording.sentences import format_count


def members(read: Call) -> tuple[Hashable, ...]:
    """Return the elements that a read returned. Raises ValueError unless it returned a list."""
    if read.value is None:
        return ()
    elements = freeze(read.value)
    if not isinstance(read.value, list) or not isinstance(elements, tuple):
        raise unsupported(read.pair, "a read of a set must return a list")
    return elements


def check_set(set_: KeyHistory) -> KeyResult:
    """Check one set. Raises ValueError for a read that did not return a list."""
    return _SetCheck(set_).run()


class _SetCheck:
    """Checks the adds and reads of one eventually consistent set."""

    def __init__(self, set_: KeyHistory) -> None:
        self._set = set_
        self._result = KeyResult()
        self._adds_by_element: dict[Hashable, list[Call]] = {}
        # By element: the first operation to prove that it was added, an acknowledged add or a read.
        self._presence_proofs: dict[Hashable, Call] = {}
        for add in set_.adds:
            self._adds_by_element.setdefault(freeze(add.value), []).append(add)
            if add.ok:
                self._record_presence_proof(freeze(add.value), add)
        self._final_members = {read.start: set(members(read)) for read in set_.final}
        self._last_final_with = {e: read for read in set_.final for e in members(read)}

    def run(self) -> KeyResult:
        result = self._result
        impossible = list(self._impossible_elements())
        result.violations = [*self._missing_elements(), *impossible]
        result.violations = result.violations or list(self._incomparable_final_reads())
        in_all = set.intersection(*self._final_members.values()) if self._final_members else set()
        result.counts["confirmed"] = len(in_all & self._presence_proofs.keys())
        result.undecided = self._unknown_reason(
            [e for e in self._presence_proofs if e not in in_all]
        )
        return result

    def _record_presence_proof(self, element: Hashable, proof: Call) -> None:
        if element not in self._presence_proofs or proof.end < self._presence_proofs[element].end:
            self._presence_proofs[element] = proof

    def _impossible_elements(self) -> Iterator[ConvergenceViolation]:
        """Yield a violation for each duplicated element, and each element without a possible add.

        Every other element that a read returned is recorded as proven to be present.
        """
        seen: set[Hashable] = set()
        duplicated: set[Hashable] = set()
        # Only the first read of an element to complete needs checking: an add that explains that
        # read also explains all later reads.
        for read in sorted(self._set.reads, key=attrgetter("end")):
            elements = members(read)
            distinct = set(elements)
            if len(distinct) < len(elements):
                for element, times in Counter(elements).items():
                    if times > 1 and element not in duplicated:
                        duplicated.add(element)
                        fields = {"times": times}
                        yield ConvergenceViolation(
                            "element-duplicated", read, None, [element], (), fields
                        )
            for element in sorted(distinct - seen, key=repr):
                seen.add(element)
                adds = [a for a in self._adds_by_element.get(element, ()) if a.start < read.end]
                if not adds:
                    yield ConvergenceViolation("element-never-added", read, None, [element])
                elif all(add.failed for add in adds):
                    yield ConvergenceViolation("failed-add-visible", read, adds[-1], [element])
                else:
                    self._record_presence_proof(element, read)

    def _missing_elements(self) -> Iterator[ConvergenceViolation]:
        """Yield a violation for each element that a final read lacks, and count stale reads."""
        pending = sorted(
            self._presence_proofs, key=lambda e: self._presence_proofs[e].end, reverse=True
        )
        required: set[Hashable] = set()
        for read in self._set.reads:
            while pending and self._presence_proofs[pending[-1]].end < read.start:
                required.add(pending.pop())
            if read.start not in self._final_members:
                self._result.counts["stale_reads"] += not required <= set(members(read))
                continue
            missing = required - self._final_members[read.start]
            required -= missing
            for element in sorted(missing, key=lambda e: (self._presence_proofs[e].end, repr(e))):
                yield self._missing_element_violation(element, read)

    def _missing_element_violation(self, element: Hashable, read: Call) -> ConvergenceViolation:
        proof, other = self._presence_proofs[element], self._last_final_with.get(element)
        if other is not None:  # the element exists, but not on every replica
            return ConvergenceViolation(
                "final-read-lacks-element", read, proof, [element], [other], {"other": other}
            )
        acknowledged = (a for a in self._adds_by_element[element] if a.end < read.start)
        if add := next(acknowledged, None):
            return ConvergenceViolation("element-lost", read, add, [element])
        return ConvergenceViolation("observed-element-lost", read, proof, [element])

    def _incomparable_final_reads(self) -> Iterator[ConvergenceViolation]:
        """Yield a violation if two final reads each lack an element that the other has.

        An add that takes effect late can explain only that one final read is a subset of another.
        """
        by_size = sorted(self._set.final, key=lambda read: len(self._final_members[read.start]))
        for first, wrong in pairwise(by_size):
            smaller, larger = self._final_members[first.start], self._final_members[wrong.start]
            if not smaller <= larger:
                elements = [min(smaller - larger, key=repr), min(larger - smaller, key=repr)]
                yield ConvergenceViolation("final-sets-differ", wrong, first, elements)
                return

    def _unknown_reason(self, unconfirmed: list[Hashable]) -> str:
        """Return why convergence cannot be confirmed, or "" if it is confirmed.

        Args:
            unconfirmed: The elements that were added, and that some final read lacks.
        """
        if not self._final_members:
            return (
                "the history has no final read to confirm that the added elements are in the set"
                if unconfirmed
                else ""
            )
        if any(element in self._last_final_with for element in unconfirmed):
            return (
                "final reads returned different elements, but an add may have taken effect between "
                "them"
            )
        if unconfirmed:
            return (
                f"{format_count(len(unconfirmed), 'element')} may be stale or lost: no "
                "final read began "
                "after the add was acknowledged or observed"
            )
        last = self._final_members[self._set.final[-1].start]
        if any(set(members(read)) != last for read in self._set.concurrent_with_last()):
            return (
                "the last reads overlap in time and returned different elements, so convergence "
                "cannot be confirmed"
            )
        return ""
