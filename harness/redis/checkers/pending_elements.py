"""Elements that a server keeps for whoever took them: in the list that BLMOVE moved them to, or
among the pending entries of a consumer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.redis.checkers.blocking_order import over_by, too_many
from harness.violations import TYPES, ViolationType

MISSING = TYPES["held-element-lost"]
GONE = TYPES["untaken-element-lost"]
TWICE = TYPES["held-element-duplicated"]
ELSEWHERE = TYPES["held-by-wrong-consumer"]
NOBODY = TYPES["held-element-never-taken"]
ORDER = TYPES["held-elements-reordered"]
REFUSED = TYPES["ack-refused"]


class KeptElements:
    """Judges what is `kept` at the end, [[holder, elements], ...] for each key, by the `pop`s of
    elements and their acknowledgements (`ack`, completed with [element, whether it was pending]).

    A pop of unknown outcome may have taken one element, which is kept if its way is to keep them,
    and which was there before the pop was `over`. What was claimed by other consumers is not
    judged here.
    """

    def __init__(self, holder: Callable[[str], str | None]) -> None:
        """`holder`: returns who has an element after it was popped in a certain way, or None."""
        self._holder = holder

    def check(self, recorded: Recorded, /) -> Verdict:
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_key.setdefault(p.invoke.value[0], []).append(p)
        findings, over = Findings(recorded), over_by(recorded)
        found = Counter[str]()
        asked = False
        for key, pairs in by_key.items():
            reads = [p for p in pairs if p.invoke.f == "kept"]
            asked = asked or bool(reads)
            answered = [p for p in reads if p.type == "ok"]
            if answered:
                queue = _Queue(key, pairs, answered[-1], self._holder, findings, over)
                queue.check()
                found["kept"] += len(queue.kept)
                found["acknowledged"] += len(queue.acknowledged)
            else:
                found["unread"] += any(
                    p.invoke.f == "pop" and p.type == "ok" and p.value[1] is not None
                    and holder is not None
                    for p in pairs for holder in [self._holder(p.invoke.how or "")]
                )  # fmt: skip
        evidence = dict(found)
        if findings:
            return findings.verdict(evidence)
        if found["unread"] and asked:
            why = (
                "no final read succeeded for the processing lists or pending entries of "
                f"{counted(found['unread'], 'queue')}, so it is unknown whether delivered elements "
                "were retained"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not found["kept"]:
            why = (
                "no element remained in a processing list or pending for a consumer at the end of "
                "the run, so there was nothing to check"
                if asked
                else (
                    "the run did not read the consumers' processing lists or pending entries, so "
                    "they were not checked"
                )
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"every element that a consumer received but did not acknowledge ({found['kept']:,} in "
            "total) is still in its processing list or pending entries, exactly once and in "
            "delivery order"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


def settled(recorded: Recorded, holder: Callable[[str], str | None]) -> list[Pair]:
    """Return the operations on the queues themselves, in which what is kept at the end tells the
    outcome of pops that nobody heard of: otherwise one of these explains what is kept, and again
    something else that took an element."""
    by_key: dict[Hashable, list[Pair]] = {}
    for p in recorded.primary_pairs:
        by_key.setdefault(p.invoke.value[0], []).append(p)
    found = [p for pairs in by_key.values() for p in _settled(pairs, holder)]
    return sorted(found, key=lambda p: p.invoke.index)


def _settled(pairs: list[Pair], holder: Callable[[str], str | None]) -> list[Pair]:
    """Elements are kept in the order in which they were taken. If any pops of a holder can have
    taken them, those that were called first can, one each; the others took nothing."""
    of_queue = [p for p in pairs if p.invoke.f in ("push", "pop", "read")]
    read = next((p for p in reversed(pairs) if p.invoke.f == "kept" and p.type == "ok"), None)
    if read is None or read.done is None:
        return of_queue
    ends = (p.done.index for p in of_queue if p.done is not None and p.type == "ok")
    if max([*ends, *(p.invoke.index for p in of_queue)], default=0) > read.invoke.index:
        return of_queue  # it does not tell what these left
    taken = {p.value[1] for p in of_queue if p.invoke.f == "pop" and p.type == "ok"}
    handled = {p.invoke.value[1] for p in pairs if p.invoke.f == "ack"} | _claimed(pairs)
    if not handled <= taken:
        return of_queue  # a pop that nobody heard of took what was acknowledged or claimed
    kept = {who: [v for v in elements if v not in taken] for who, elements in read.value[1]}
    found, end = [], read.done.index
    for p in of_queue:
        who = holder(p.invoke.how or "") if p.invoke.f == "pop" and p.type == "info" else None
        if who is None:
            found.append(p)
        elif kept.get(who):
            end += 1  # at the latest; no other operation on this queue has that position
            value = [p.invoke.value[0], kept[who].pop(0)]
            found.append(Pair(p.invoke, replace(p.invoke, type="ok", value=value, index=end)))
    return found


def _claimed(pairs: Iterable[Pair]) -> set[Any]:
    """Return the elements that somebody may have claimed."""
    return {p.invoke.value[1][0] for p in pairs if p.invoke.f == "claim" and p.type != "fail"}


def _named(holder: str) -> str:
    """Return who has elements, as the subject of a clause."""
    return holder if " " in holder else f"consumer {holder}"


class _Queue:
    """The operations of one key. `read`: the last one of what is kept. `over`: by which position
    pops of unknown outcome were over, as far as it is known."""

    def __init__(
        self,
        key: Hashable,
        pairs: list[Pair],
        read: Pair,
        holder: Callable[[str], str | None],
        findings: Findings,
        over: Mapping[int, int],
    ) -> None:
        self._key, self._read, self._findings = key, read, findings
        self.kept = [(element, who) for who, elements in read.value[1] for element in elements]
        self._pushes = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "push"}
        self._taken: dict[Any, list[tuple[Pair, str | None]]] = {}
        # When pops of unknown outcome were over, by who has the element then.
        self._open: dict[str | None, list[int]] = {}
        self._left: set[Any] | None = None  # what was last read of the queue,
        self._left_from = 0  # and the position from which
        acks: dict[Any, Pair] = {}
        for p in pairs:
            if p.invoke.f == "pop" and p.type != "fail":
                who = holder(p.invoke.how or "")
                if p.type == "info":
                    until = OPEN if p.done and p.done.redirected else over.get(p.invoke.index, OPEN)
                    self._open.setdefault(who, []).append(until)
                elif p.value[1] is not None:
                    self._taken.setdefault(p.value[1], []).append((p, who))
            elif p.invoke.f == "ack" and p.type != "fail":
                acks[p.invoke.value[1]] = p
            elif p.invoke.f == "read" and p.type == "ok":
                self._left, self._left_from = set(p.value[1]), p.invoke.index
        self.acknowledged = {v: p for v, p in acks.items() if p.type == "ok"}
        self._perhaps = acks.keys() - self.acknowledged.keys()
        self._claimed = _claimed(pairs)

    def check(self) -> None:
        for element, times in Counter(element for element, _ in self.kept).items():
            if times > 1:
                self._report(TWICE, value=element, times=times)
        self._check_taken()
        self._check_others()
        self._check_order()
        for element, p in self.acknowledged.items():
            if not p.value[1][1]:
                self._report(REFUSED, (p, f"acknowledge {element}"), value=element, wrong=p)

    def _check_taken(self) -> None:
        """Report elements that somebody got, and that are not where they belong then."""
        holders = dict(self.kept)
        for element, pops in self._taken.items():
            if len(pops) > 1 or element in self._claimed:
                continue  # other claims tell of that
            ((pop, who),) = pops
            rows = [(pop, f"pop {element}")]
            ack = self.acknowledged.get(element)
            has = holders.get(element)
            if has is None:
                if who is not None and ack is None and element not in self._perhaps:
                    self._report(MISSING, *rows, value=element, first=pop, holder=_named(who))
            elif ack is not None:
                rows.append((ack, f"acknowledge {element}"))
                self._report(ELSEWHERE, *rows, value=element, first=ack)
            elif has != who:
                self._report(ELSEWHERE, *rows, value=element, first=pop, holder=_named(has))

    def _check_others(self) -> None:
        """Report elements that nobody got, if pops of unknown outcome can't have taken as many."""
        by_holder: dict[str, list[Any]] = {}
        for element, who in self.kept:
            if element not in self._taken and element not in self._claimed:
                by_holder.setdefault(who, []).append(element)
        for who, elements in by_holder.items():
            opened = self._open.get(who, [])
            if too_many([self._called(v) for v in elements], opened):
                self._report(
                    NOBODY, value=elements[0], holder=who, held=len(elements), open_pops=len(opened)
                )
        kept = {element for element, _ in self.kept}
        if self._left is not None:
            gone = [v for v, p in self._pushes.items()
                    if p.type == "ok" and p.done is not None and p.done.index < self._left_from
                    and v not in self._left and v not in kept and v not in self._taken
                    and v not in self.acknowledged and v not in self._perhaps]  # fmt: skip
            if too_many([self._called(v) for v in gone], self._open.get(None, [])):
                push = self._pushes[gone[0]]
                self._report(GONE, (push, f"push {gone[0]}"), value=gone[0], first=push)

    def _called(self, element: Any) -> int:
        """Return the position from which an element may have been there."""
        push = self._pushes.get(element)
        return 0 if push is None else push.invoke.index

    def _check_order(self) -> None:
        """Report elements that were taken after one that is further to the back."""
        last: dict[str, tuple[Any, Pair]] = {}  # by holder: the one whose pop was called last
        for element, who in self.kept:
            pops = self._taken.get(element, [])
            if len(pops) != 1:
                continue
            pop = pops[0][0]
            before = last.get(who)
            assert pop.done is not None
            if before is not None and pop.done.index < before[1].invoke.index:
                rows = (pop, f"pop {element}"), (before[1], f"pop {before[0]}")
                self._report(ORDER, *rows, value=element, before=before[0])
            elif before is None or pop.invoke.index > before[1].invoke.index:
                last[who] = element, pop

    def _report(self, type: ViolationType, *involved: tuple[Pair, str], **fields: Any) -> None:
        rows = [*involved, (self._read, f"read {counted(len(self.kept), 'in-progress element')}")]
        fields.setdefault("wrong", self._read)
        self._findings.report(type, rows, key=self._key, **fields)
