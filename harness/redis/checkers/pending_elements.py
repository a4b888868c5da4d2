"""Checks that a server retains the elements that consumers popped but did not acknowledge.

Such an element is *held*: in the processing list that BLMOVE moved it to, or among the pending
entries of a stream consumer.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import (
    elements_of,
    entries_by_consumer,
    entry_claim_of,
    key_of,
    number_of,
    optional_number_of,
    removal_of,
)
from harness.redis.checkers.blocking_order import elements_outnumber_pops, pop_end_indices
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

HELD_ELEMENT_LOST = TYPES["held-element-lost"]
UNTAKEN_ELEMENT_LOST = TYPES["untaken-element-lost"]
HELD_ELEMENT_DUPLICATED = TYPES["held-element-duplicated"]
HELD_BY_WRONG_CONSUMER = TYPES["held-by-wrong-consumer"]
NEVER_TAKEN = TYPES["held-element-never-taken"]
HELD_ELEMENTS_REORDERED = TYPES["held-elements-reordered"]
ACK_REFUSED = TYPES["ack-refused"]


class HeldElements:
    """Checks that popped but unacknowledged elements are still held at the end of a run.

    An element is *held* while it is in a processing list or among a consumer's pending entries. The
    operation `kept` returns [[holder, elements], ...] for a key, and `ack` completes with [element,
    whether it was pending].

    An indeterminate pop may have taken one element that was pushed before the pop ended. The
    element is then held if that kind of pop holds elements. Elements that another consumer claimed
    are not checked here.
    """

    def __init__(self, holder: Callable[[str], str | None]) -> None:
        """Create the checker.

        Args:
            holder: Maps a kind of pop to the processing list or consumer that holds the popped
                element, or to None if that kind of pop just removes the element.
        """
        self._holder = holder

    def check(self, recorded: Recorded, /) -> Verdict:
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_key.setdefault(key_of(p.invoke), []).append(p)
        findings, pop_ends = Findings(recorded), pop_end_indices(recorded)
        counts = Counter[str]()
        was_read = False
        for key, pairs in by_key.items():
            reads = [p for p in pairs if p.invoke.f == "kept"]
            was_read = was_read or bool(reads)
            answered = [p for p in reads if p.type == "ok"]
            if answered:
                queue = _QueueHistory(key, pairs, answered[-1], self._holder, findings, pop_ends)
                queue.check()
                counts["kept"] += len(queue.held)
                counts["acknowledged"] += len(queue.acknowledged)
            else:
                counts["unread"] += any(
                    p.invoke.f == "pop"
                    and p.type == "ok"
                    and optional_number_of(p) is not None
                    and holder is not None
                    for p in pairs
                    for holder in [self._holder(p.invoke.how or "")]
                )
        evidence = dict(counts)
        if findings:
            return findings.verdict(evidence)
        if counts["unread"] and was_read:
            why = (
                "no final read succeeded for the processing lists or pending entries of "
                f"{format_count(counts['unread'], 'queue')}, so it is unknown whether delivered "
                "elements were retained"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NO_FINAL_READS,)
            )
        if not counts["kept"]:
            why = (
                "no element remained in a processing list or pending for a consumer at the end of "
                "the run, so there was nothing to check"
                if was_read
                else (
                    "the run did not read the consumers' processing lists or pending entries, so "
                    "they were not checked"
                )
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"every element that a consumer received but did not acknowledge ({counts['kept']:,} "
            "in total) is still in its processing list or pending entries, exactly once and in "
            "delivery order"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


def resolve_indeterminate_pops(
    recorded: Recorded, holder: Callable[[str], str | None]
) -> list[Pair]:
    """Return the queue operations, with indeterminate pops resolved from the final read.

    The final read lists the elements in processing lists and pending entries. Without this step,
    one indeterminate pop could explain both such an element and another element that disappeared.
    """
    by_key: dict[Hashable, list[Pair]] = {}
    for p in recorded.primary_pairs:
        by_key.setdefault(key_of(p.invoke), []).append(p)
    found = [p for pairs in by_key.values() for p in _resolve_queue(pairs, holder)]
    return sorted(found, key=lambda p: p.invoke.index)


def _resolve_queue(pairs: list[Pair], holder: Callable[[str], str | None]) -> list[Pair]:
    """Decide which elements the indeterminate pops of one queue took.

    A processing list or consumer holds its elements in the order in which they were popped. If any
    choice of its pops can have taken those elements, then the earliest invoked pops can, one
    element each. The remaining pops took nothing.
    """
    queue_ops = [p for p in pairs if p.invoke.f in ("push", "pop", "read")]
    read = next((p for p in reversed(pairs) if p.invoke.f == "kept" and p.type == "ok"), None)
    if read is None or read.done is None:
        return queue_ops
    ends = (p.done.index for p in queue_ops if p.done is not None and p.type == "ok")
    if max([*ends, *(p.invoke.index for p in queue_ops)], default=0) > read.invoke.index:
        return queue_ops  # the final read may not reflect all operations on the queue
    taken = {optional_number_of(p) for p in queue_ops if p.invoke.f == "pop" and p.type == "ok"}
    handled = {number_of(p.invoke) for p in pairs if p.invoke.f == "ack"} | _claimed_elements(pairs)
    if not handled <= taken:
        return queue_ops  # an indeterminate pop took an acknowledged or claimed element
    unaccounted = {
        owner: [v for v in elements if v not in taken]
        for owner, elements in entries_by_consumer(read)
    }
    resolved, end = [], read.done.index
    for p in queue_ops:
        owner = holder(p.invoke.how or "") if p.invoke.f == "pop" and p.type == "info" else None
        if owner is None:
            resolved.append(p)
        elif unaccounted.get(owner):
            # Give the pop a synthetic completion after the final read, at an index that no other
            # operation on this queue has.
            end += 1
            value = [key_of(p.invoke), unaccounted[owner].pop(0)]
            resolved.append(Pair(p.invoke, replace(p.invoke, type="ok", value=value, index=end)))
    return resolved


def _claimed_elements(pairs: Iterable[Pair]) -> set[int]:
    """Return the elements that a consumer may have claimed."""
    return {
        entry_claim_of(p.invoke).entry for p in pairs if p.invoke.f == "claim" and p.type != "fail"
    }


def _format_holder(holder: str) -> str:
    """Format a processing list or consumer as the subject of a clause."""
    return holder if " " in holder else f"consumer {holder}"


class _QueueHistory:
    """Checks one queue's pops and acknowledgements against what is unacknowledged at the end.

    Args:
        read: The last successful read of the processing lists or pending entries (the operation
            `kept`).
        pop_ends: The history index by which each indeterminate pop had ended, where that is known.
    """

    def __init__(
        self,
        key: Hashable,
        pairs: list[Pair],
        read: Pair,
        holder: Callable[[str], str | None],
        findings: Findings,
        pop_ends: Mapping[int, int],
    ) -> None:
        self._key, self._read, self._findings = key, read, findings
        self.held = [
            (element, owner)
            for owner, elements in entries_by_consumer(read)
            for element in elements
        ]
        self._pushes = {number_of(p.invoke): p for p in pairs if p.invoke.f == "push"}
        self._pops_by_element: dict[int, list[tuple[Pair, str | None]]] = {}
        # The end indices of the indeterminate pops, by the list or consumer that holds what they
        # pop.
        self._indeterminate_pop_ends: dict[str | None, list[int]] = {}
        self._still_queued: set[int] | None = None  # the result of the last read of the queue
        self._queue_read_index = 0  # the invocation index of the last read of the queue
        acks: dict[int, Pair] = {}
        for p in pairs:
            if p.invoke.f == "pop" and p.type != "fail":
                owner = holder(p.invoke.how or "")
                if p.type == "info":
                    # A redirected pop may have continued on another node, so its end is unknown.
                    until = (
                        OPEN if p.done and p.done.redirected else pop_ends.get(p.invoke.index, OPEN)
                    )
                    self._indeterminate_pop_ends.setdefault(owner, []).append(until)
                elif optional_number_of(p) is not None:
                    self._pops_by_element.setdefault(number_of(p), []).append((p, owner))
            elif p.invoke.f == "ack" and p.type != "fail":
                acks[number_of(p.invoke)] = p
            elif p.invoke.f == "read" and p.type == "ok":
                self._still_queued, self._queue_read_index = set(elements_of(p)), p.invoke.index
        self.acknowledged = {v: p for v, p in acks.items() if p.type == "ok"}
        self._maybe_acked = acks.keys() - self.acknowledged.keys()
        self._claimed = _claimed_elements(pairs)

    def check(self) -> None:
        for element, times in Counter(element for element, _ in self.held).items():
            if times > 1:
                self._report(HELD_ELEMENT_DUPLICATED, value=element, times=times)
        self._check_popped_elements()
        self._check_unpopped_elements()
        self._check_order()
        for element, p in self.acknowledged.items():
            if not removal_of(p).removed:
                self._report(ACK_REFUSED, (p, f"acknowledge {element}"), value=element, wrong=p)

    def _check_popped_elements(self) -> None:
        """Report popped elements that are missing, or held by the wrong consumer."""
        holders = dict(self.held)
        for element, pops in self._pops_by_element.items():
            if len(pops) > 1 or element in self._claimed:
                continue  # duplicate pops and claimed elements are covered by other checkers
            ((pop, owner),) = pops
            rows = [(pop, f"pop {element}")]
            ack = self.acknowledged.get(element)
            actual_owner = holders.get(element)
            if actual_owner is None:
                if owner is not None and ack is None and element not in self._maybe_acked:
                    self._report(
                        HELD_ELEMENT_LOST,
                        *rows,
                        value=element,
                        first=pop,
                        holder=_format_holder(owner),
                    )
            elif ack is not None:
                rows.append((ack, f"acknowledge {element}"))
                self._report(HELD_BY_WRONG_CONSUMER, *rows, value=element, first=ack)
            elif actual_owner != owner:
                self._report(
                    HELD_BY_WRONG_CONSUMER,
                    *rows,
                    value=element,
                    first=pop,
                    holder=_format_holder(actual_owner),
                )

    def _check_unpopped_elements(self) -> None:
        """Report elements that left the queue if there are too few indeterminate pops for them."""
        by_holder: dict[str, list[int]] = {}
        for element, owner in self.held:
            if element not in self._pops_by_element and element not in self._claimed:
                by_holder.setdefault(owner, []).append(element)
        for owner, elements in by_holder.items():
            pop_ends = self._indeterminate_pop_ends.get(owner, [])
            if elements_outnumber_pops([self._earliest_push_index(v) for v in elements], pop_ends):
                self._report(
                    NEVER_TAKEN,
                    value=elements[0],
                    holder=owner,
                    held=len(elements),
                    open_pops=len(pop_ends),
                )
        held_elements = {element for element, _ in self.held}
        if self._still_queued is not None:
            gone = [
                v
                for v, p in self._pushes.items()
                if p.type == "ok"
                and p.done is not None
                and p.done.index < self._queue_read_index
                and v not in self._still_queued
                and v not in held_elements
                and v not in self._pops_by_element
                and v not in self.acknowledged
                and v not in self._maybe_acked
            ]
            if elements_outnumber_pops(
                [self._earliest_push_index(v) for v in gone],
                self._indeterminate_pop_ends.get(None, []),
            ):
                push = self._pushes[gone[0]]
                self._report(
                    UNTAKEN_ELEMENT_LOST, (push, f"push {gone[0]}"), value=gone[0], first=push
                )

    def _earliest_push_index(self, element: int) -> int:
        """Return the earliest history index at which an element may have been queued."""
        push = self._pushes.get(element)
        return 0 if push is None else push.invoke.index

    def _check_order(self) -> None:
        """Report unacknowledged elements that are listed in a different order than their pops."""
        # By processing list or consumer: the element with the latest pop.
        last: dict[str, tuple[int, Pair]] = {}
        for element, owner in self.held:
            pops = self._pops_by_element.get(element, [])
            if len(pops) != 1:
                continue
            pop = pops[0][0]
            before = last.get(owner)
            assert pop.done is not None
            if before is not None and pop.done.index < before[1].invoke.index:
                rows = (pop, f"pop {element}"), (before[1], f"pop {before[0]}")
                self._report(HELD_ELEMENTS_REORDERED, *rows, value=element, before=before[0])
            elif before is None or pop.invoke.index > before[1].invoke.index:
                last[owner] = element, pop

    def _report(self, type: ViolationType, *involved: tuple[Pair, str], **fields: Any) -> None:
        rows = [
            *involved,
            (self._read, f"read {format_count(len(self.held), 'in-progress element')}"),
        ]
        fields.setdefault("wrong", self._read)
        self._findings.report(type, rows, key=self._key, **fields)
