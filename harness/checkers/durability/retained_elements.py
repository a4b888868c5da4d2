"""Checks that a grow-only set is linearizable apart from the elements that it has lost.

--max-loss tolerates lost elements, and the check `loss` compares them with the limit. Every reply
about the other elements must still be linearizable. For example, a failover loses element 7, which
an earlier read had returned. The add of 7 is removed from the history, and so is 7 from that read.
"""

from collections.abc import Hashable

from msgspec.structs import replace

from harness.checkers.durability.acknowledged import with_changes
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import exempt_lost_elements
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import elements_of, key_of, membership_of, number_of

_Element = tuple[Hashable, int]  # with its key


class RetainedElementsOnly:
    """Repeats a failed check of `add`, `contains` and `read` without the lost elements."""

    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        complete = self._checker.check(recorded)
        if complete.valid is not False or not (lost := _possibly_lost(recorded)):
            return complete
        verdict = self._checker.check(_without(lost, recorded))
        if verdict.valid is False:
            return verdict
        strict, final = StrictResult.of(complete), recorded.final_values or {}
        if any(key not in final for key, _ in lost):
            why = "without a final read, it is unknown whether lost writes explain the anomalies"
            return Verdict(valid=UNKNOWN, why=why, reasons=(Reason.NO_FINAL_READS,), strict=strict)
        adds = (p for p in recorded.at_the_only_primary if (p.invoke.f, p.type) == ("add", "ok"))
        acknowledged = sum((key_of(p.invoke), number_of(p.invoke)) in lost for p in adds)
        return replace(
            verdict,
            judged=verdict.valid is True,  # the check `set` suffices if too little remains
            why=f"{verdict.why}, apart from lost writes",
            exemptions=exempt_lost_elements(acknowledged, len(lost)),
            strict=strict,
        )


def _possibly_lost(recorded: Recorded) -> set[_Element]:
    """Return the added elements that were acknowledged or read, and that no final read has."""
    added, confirmed = set[_Element](), set[_Element]()
    for pair in recorded.at_the_only_primary:
        key, f = key_of(pair.invoke), pair.invoke.f
        if f == "add" and pair.type != "fail":
            added.add((key, number_of(pair.invoke)))
        if pair.type != "ok":
            continue
        if f == "read":
            confirmed.update((key, element) for element in elements_of(pair.outcome))
        elif f == "add" or membership_of(pair.outcome)[1]:
            confirmed.add((key, number_of(pair.invoke)))
    final = recorded.final_values or {}
    return (added & confirmed) - {(key, each) for key in final for each in final[key]}


def _without(lost: set[_Element], recorded: Recorded) -> Recorded:
    changes: dict[int, Op | None] = {}
    for pair in recorded.pairs:
        key, done = key_of(pair.invoke), pair.done or pair.invoke
        if pair.invoke.f != "read":
            if (key, number_of(pair.invoke)) in lost:
                changes[pair.invoke.index] = changes[done.index] = None
        elif pair.type == "ok":
            retained = [each for each in elements_of(done) if (key, each) not in lost]
            changes[done.index] = replace(done, value=[done.value[0], retained])
    return with_changes(recorded, changes)
