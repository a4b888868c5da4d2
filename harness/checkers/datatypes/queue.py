"""Checks FIFO queues for lost, duplicated and reordered elements.

Each element is pushed once, so its push and its pop bound the part of the history in which it was
certainly in the queue. A violation contradicts these bounds: for a single element, for two elements
that left in the wrong order, or for an element that was in the queue when a pop found it empty.
These are the conditions of native/linearizability/fifo.hpp (Henzinger, Sezgin & Vafeiadis 2013),
plus bounds on the lengths that pushes return.

The conditions are checked separately here so that all violations are counted; a linearizability
search would stop at the first. Missing elements are not matched to indeterminate pops: only their
numbers are compared.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

from harness.checkers.findings import (
    Findings,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import key_of, number_of, payload_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

ELEMENT_LOST = TYPES["queue-element-lost"]
ELEMENT_REDELIVERED = TYPES["queue-element-redelivered"]
ELEMENT_DUPLICATED = TYPES["queue-element-duplicated"]
FAILED_PUSH_VISIBLE = TYPES["failed-push-visible"]
ELEMENT_NEVER_PUSHED = TYPES["element-never-pushed"]
QUEUE_REORDERED = TYPES["queue-reordered"]
FALSELY_EMPTY = TYPES["queue-falsely-empty"]
WRONG_LENGTH = TYPES["queue-wrong-length"]


@dataclass(slots=True)
class _Element:
    """An element: its push, and the pops and reads that returned it."""

    name: Any
    push: Pair | None
    pops: list[Pair]
    reads: list[Pair]

    @property
    def entered_by(self) -> int:
        """The history index by which the element was certainly in the queue; OPEN if unknown.

        OPEN is an index that is later than every event.
        """
        known = self.push is not None and self.push.type == "ok" and self.push.done is not None
        entered = self.push.done.index if known else OPEN  # type: ignore[union-attr]
        seen = (p.done.index for p in (*self.pops, *self.reads) if p.done is not None)
        return min([entered, *seen])

    @property
    def stayed_until(self) -> int:
        """The history index until which the element certainly stayed in the queue.

        It is OPEN, which is later than every event, if no operation returned the element.
        """
        if self.pops:
            return self.pops[0].invoke.index
        return max((p.invoke.index for p in self.reads), default=OPEN)

    @property
    def returned(self) -> bool:
        return bool(self.pops or self.reads)


class QueueAccounting:
    """Checks `push`, `pop` and `read` operations on independent FIFO queues.

    A `push` appends a unique element, and completes with the element or with (element, new length).
    A `pop` returns the first element, or None. A `read` returns the remaining elements.

    Each indeterminate pop may account for one element that no operation returned.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        final = recorded.final_values
        findings = Findings(recorded)
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_key.setdefault(key_of(p.invoke), []).append(p)
        queues = [_QueueHistory(key, pairs, findings) for key, pairs in by_key.items()]
        excused = 0
        for queue in queues:
            queue.check_elements()
            queue.check_order()
            queue.check_empty_pops()
            queue.check_lengths()
            if final is not None and queue.key in final:
                excused += queue.check_losses()
        unread = [
            q.key
            for q in queues
            if q.key not in (final or {}) and any(p.type != "fail" for p in q.pushes)
        ]
        evidence: dict[str, Any] = {
            "acknowledged": sum(p.type == "ok" for q in queues for p in q.pushes),
            "popped": sum(len(e.pops) for q in queues for e in q.elements.values()),
            "left": sum(map(len, (final or {}).values())),
            "lost": findings.counts[ELEMENT_LOST],
            "excused": excused,
            "pops_unknown": sum(len(q.open_pops) for q in queues),
        }
        if findings:
            pushes = format_count(
                evidence["acknowledged"], "acknowledged push", "acknowledged pushes"
            )
            return findings.verdict(evidence, f"in {pushes}, ")
        if final is None:
            return Verdict(
                valid=UNKNOWN,
                why="the run has no final reads, so it is unknown whether elements were lost",
                evidence=evidence,
                reasons=(Reason.NO_FINAL_READS,),
            )
        if unread:
            why = (
                f"no final read succeeded for {format_count(len(unread), 'queue')}, "
                "so it is unknown "
                "whether elements were lost"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NO_FINAL_READS,)
            )
        if not evidence["acknowledged"] or not evidence["popped"]:
            why = (
                "no push was acknowledged, or no element was popped; a verdict needs at least one "
                "of each"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.TOO_FEW_OPERATIONS,)
            )
        return Verdict(
            valid=True,
            evidence=evidence,
            why=(
                f"all {evidence['acknowledged']:,} acknowledged elements were popped once, in "
                "order, or are still in the queue"
            )
            + (
                f" ({excused} may have been popped by a client that got no reply)"
                if excused
                else ""
            ),
        )


class _QueueHistory:
    """The operations on one queue, and the checks that report their violations.

    Attributes:
        open_pops: The invocation indices of the pops with unknown outcome.
    """

    def __init__(self, key: Hashable, pairs: list[Pair], findings: Findings) -> None:
        self.key = key
        self.pushes = [p for p in pairs if p.invoke.f == "push"]
        self.open_pops = sorted(
            p.invoke.index for p in pairs if p.invoke.f == "pop" and p.type == "info"
        )
        self._empty_pops = [
            p
            for p in pairs
            if p.invoke.f == "pop" and _completed_value(p) is None and p.type == "ok"
        ]
        self._reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"]
        self._findings = findings
        self.elements: dict[Any, _Element] = {
            number_of(p.invoke): _Element(number_of(p.invoke), p, [], []) for p in self.pushes
        }
        for p in pairs:
            if p.invoke.f == "pop" and p.type == "ok" and _completed_value(p) is not None:
                self._get_or_add_element(_completed_value(p)).pops.append(p)
        for read in self._reads:
            for name in dict.fromkeys(_completed_value(read)):
                self._get_or_add_element(name).reads.append(read)

    def _get_or_add_element(self, name: Any) -> _Element:
        return self.elements.setdefault(name, _Element(name, None, [], []))

    def _report_violation(
        self, type: ViolationType, *involved: tuple[Pair, str], **fields: Any
    ) -> None:
        self._findings.report(type, involved, key=self.key, **fields)

    def check_elements(self) -> None:
        """Report elements that were returned twice, or without a push that can explain them."""
        for read in self._reads:
            for name, times in Counter(_completed_value(read)).items():
                if times > 1:
                    row = read, "read the remaining elements"
                    self._report_violation(
                        ELEMENT_DUPLICATED, row, value=name, wrong=read, times=times
                    )
        for e in self.elements.values():
            if not e.returned:
                continue
            uses = [(p, f"pop {e.name}") for p in e.pops]
            left = [
                (p, f"read {e.name} among the remaining elements")
                for p in e.reads
                if e.pops and e.pops[0].done is not None and p.invoke.index > e.pops[0].done.index
            ]
            rows = [*_push_rows(e), *uses, *left]
            first = min((*e.pops, *e.reads), key=lambda p: p.done.index if p.done else OPEN)
            shown = rows if first in e.pops else [*rows, (first, f"read {e.name}")]
            if e.push is None or first.done is None or e.push.invoke.index > first.done.index:
                self._report_violation(ELEMENT_NEVER_PUSHED, *shown, value=e.name, wrong=first)
            elif e.push.type == "fail":
                self._report_violation(
                    FAILED_PUSH_VISIBLE, *shown, value=e.name, first=e.push, wrong=first
                )
            if len(e.pops) > 1 or left:
                other = e.pops[1] if len(e.pops) > 1 else left[0][0]
                self._report_violation(
                    ELEMENT_REDELIVERED, *rows, value=e.name, first=e.pops[0], wrong=other
                )

    def check_order(self) -> None:
        """Report elements that left the queue, or were listed, before an element pushed earlier."""
        pushed = sorted(
            (e for e in self.elements.values() if e.push is not None and e.returned),
            key=lambda e: e.entered_by,
        )
        entered = sorted(
            (e for e in pushed if e.pops), key=lambda e: e.push.invoke.index if e.push else 0
        )
        # Among the elements that certainly entered before `e` was pushed, the last to leave.
        last: _Element | None = None
        i = 0
        for e in entered:
            assert e.push is not None
            while i < len(pushed) and pushed[i].entered_by < e.push.invoke.index:
                if last is None or pushed[i].stayed_until > last.stayed_until:
                    last = pushed[i]
                i += 1
            out = e.pops[0].done
            if last is not None and out is not None and last.stayed_until > out.index:
                self._report_overtaking(e, last)
        for read in self._reads:
            # Among the elements nearer to the front of this read, the last to be pushed.
            before: _Element | None = None
            for name in _completed_value(read):
                e = self.elements[name]
                if e.push is None:
                    continue
                if (
                    before is not None
                    and before.push is not None
                    and _acknowledged_before(e.push, before.push)
                ):
                    self._report_overtaking(before, e, read)
                if (
                    before is None
                    or before.push is None
                    or (e.push.invoke.index > before.push.invoke.index)
                ):
                    before = e

    def _report_overtaking(self, e: _Element, earlier: _Element, read: Pair | None = None) -> None:
        assert earlier.push is not None
        assert e.push is not None
        rows = [
            *_push_rows(earlier),
            *_push_rows(e),
            *((p, f"pop {e.name}") for p in e.pops[:1]),
            *((p, f"pop {earlier.name}") for p in earlier.pops[:1]),
        ]
        if read is not None:
            rows.append((read, f"read {e.name} before {earlier.name}"))
        elif not earlier.pops:
            rows += [(p, f"read {earlier.name}, still in the queue") for p in earlier.reads[-1:]]
        self._report_violation(
            QUEUE_REORDERED,
            *rows,
            value=e.name,
            first=earlier.push,
            wrong=read or e.pops[0],
            earlier=earlier.name,
            push=e.push,
        )

    def check_empty_pops(self) -> None:
        """Report pops that returned nothing although the queue cannot have been empty.

        Each pop with unknown outcome may explain one element that no operation returned.
        """
        entered = sorted(
            (e for e in self.elements.values() if e.entered_by != OPEN), key=lambda e: e.entered_by
        )
        starts = [e.entered_by for e in entered]
        for pop in self._empty_pops:
            assert pop.done is not None
            inside = [
                e
                for e in entered[: bisect_left(starts, pop.invoke.index)]
                if e.stayed_until > pop.done.index
            ]
            stayed = [e for e in inside if e.returned]
            open_pop_count = bisect_left(self.open_pops, pop.done.index)
            if stayed or len(inside) > open_pop_count:
                e = (stayed or inside)[0]
                self._report_violation(
                    FALSELY_EMPTY,
                    *_push_rows(e),
                    (pop, "pop nothing"),
                    *((p, f"pop {e.name}") for p in e.pops[:1]),
                    *((p, f"read {e.name}") for p in e.reads[:1]),
                    value=e.name,
                    first=e.push,
                    wrong=pop,
                    inside=len(inside),
                    open_pops=open_pop_count,
                )

    def check_lengths(self) -> None:
        """Report pushes that returned a length outside the possible range."""
        entered = sorted(e.entered_by for e in self.elements.values())
        called = sorted(p.invoke.index for p in self.pushes if p.type != "fail")
        left_call = sorted(p.invoke.index for e in self.elements.values() for p in e.pops[:1])
        left_ret = sorted(
            p.done.index for e in self.elements.values() for p in e.pops[:1] if p.done is not None
        )
        for p in self.pushes:
            value = None if p.done is None or p.type != "ok" else payload_of(p.done)
            if not isinstance(value, list) or value[1] is None or p.done is None:
                continue
            length = value[1]
            call, ret = p.invoke.index, p.done.index
            # The length is smallest if every pop that may have preceded the push did so, and
            # largest if every push that may have preceded it did so.
            taken = bisect_left(left_call, ret) + bisect_left(self.open_pops, ret)
            min_length = max(0, bisect_left(entered, call) - taken) + 1
            max_length = bisect_left(called, ret) - bisect_left(left_ret, call)
            if not min_length <= length <= max_length:
                self._report_violation(
                    WRONG_LENGTH,
                    (p, f"push {value[0]}, length {length}"),
                    value=value[0],
                    wrong=p,
                    length=length,
                    least=min_length,
                    most=max_length,
                )

    def check_losses(self) -> int:
        """Report lost elements, and return the number that indeterminate pops excuse.

        Acknowledged elements that no operation returned are lost if they outnumber the
        indeterminate pops.
        """
        missing = [
            e
            for e in self.elements.values()
            if not e.returned and e.push is not None and e.push.type == "ok"
        ]
        open_pop_count = len(self.open_pops)
        if len(missing) <= open_pop_count:
            return len(missing)
        for e in missing:
            assert e.push is not None
            self._report_violation(
                ELEMENT_LOST,
                *_push_rows(e),
                *(
                    (
                        p,
                        f"read {format_count(len(_completed_value(p)), 'element')}, without "
                        f"{e.name}",
                    )
                    for p in self._reads[-1:]
                ),
                value=e.name,
                first=e.push,
                lost=[e.push],
                open_pops=open_pop_count,
            )
        return 0


def _completed_value(p: Pair) -> Any:
    return p.done.value[1] if p.done is not None else None


def _push_rows(e: _Element) -> list[tuple[Pair, str]]:
    return [] if e.push is None else [(e.push, f"push {e.name}")]


def _acknowledged_before(one: Pair, other: Pair) -> bool:
    return one.type == "ok" and one.done is not None and one.done.index < other.invoke.index
