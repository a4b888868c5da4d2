"""Who gets an element, of several clients that wait for one.

Nobody sees when a command arrives at the server, so the order in which clients came is certain only
where the server itself said that one waits, before another one did. And a client that waited found
nothing only if nothing was there until its time was up.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from itertools import product
from typing import Any, NamedTuple

from harness.checkers.datatypes.expiry import ClockErrors, deadline_of
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.faults import Tag, has_tag
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES, ViolationType

TURN = TYPES["waiter-overtaken"]
VAIN = TYPES["waiter-not-woken"]
MISSED = TYPES["next-element-missed"]
OLD = TYPES["next-element-old"]


class Look(NamedTuple):
    """What a node said: which pops `wait`, by their positions. `call`, `ret`: its own."""

    call: int
    ret: int
    node: str | None
    wait: frozenset[int]


def looks_of(recorded: Recorded) -> list[Look]:
    """Return the answers to `waiting`, in order. While a server holds commands back, it also names
    clients whose command it has not begun, each by the name of its last pop."""
    # Redis and Valkey also pause all writes while they hand over a shard or slots.
    tags: list[Tag] = ["holds-writes"] if recorded.fenced else ["holds-writes", "hands-over"]
    held = [(began.time, recorded.ended_at if healed is None else healed.ended or healed.time)
            for began, healed in recorded.events.faults()
            if any(has_tag(began.what.fault, tag) for tag in tags)
            if began.what.skipped is None]  # fmt: skip
    answered = {p.invoke.index: p.done.index for p in recorded.pairs
                if p.done is not None and p.type != "info"}  # fmt: skip
    return [
        Look(p.invoke.index, p.done.index, p.done.node,
             frozenset(pop for pop in p.value[1] if answered.get(pop, OPEN) > p.invoke.index))
        for p in recorded.primary_pairs
        if p.invoke.f == "waiting" and p.type == "ok" and p.done is not None
        and not any(p.invoke.time <= end and p.done.time >= begin for begin, end in held)
    ]  # fmt: skip


def over_by(recorded: Recorded) -> dict[int, int]:
    """Return by which position pops that waited had ended at the server, whatever their clients
    know: a node had named them, and later did so no more."""
    over: dict[int, int] = {}
    waited: dict[str | None, dict[int, int]] = {}  # by node: the pops, and since when it named them
    for look in looks_of(recorded):
        named = waited.setdefault(look.node, {})
        for pop in [pop for pop, ret in named.items() if ret < look.call and pop not in look.wait]:
            over[pop] = look.ret
            del named[pop]
        named.update({pop: look.ret for pop in look.wait if pop not in over})
    return over


def too_many(entered: Sequence[int], ends: Sequence[int]) -> bool:
    """Return whether elements, which entered from these positions on, are more than pops that ended
    by the given positions can have taken, one each."""
    ends = sorted(ends, reverse=True)
    latest = sorted(entered, reverse=True)
    return len(latest) > len(ends) or any(
        end < call for call, end in zip(latest, ends, strict=False)
    )


class ServedInTurn:
    """Checks by `waiting`, completed with the positions of the `pop`s that wait at a node, and by
    the times of `push`es and pops, who was served: of two pops that wait for the same queue the one
    that came first; and nobody waits in vain while an element is there. `next`, completed with what
    was added while it waited, misses nothing, and returns nothing older."""

    def __init__(self, waits_ms: int) -> None:
        """`waits_ms`: how long a pop waits at least; 0 if it does not."""
        self._waits_ms = waits_ms

    def check(self, recorded: Recorded, /) -> Verdict:
        if not self._waits_ms:
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why="the run had no blocking pops, so there was nothing to check",
            )
        findings, clocks = Findings(recorded), ClockErrors(recorded)
        looks = looks_of(recorded)
        if not any(look.wait for look in looks):  # a server may answer at once, without an element
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why=(
                    "no node reported a blocked client, so the order in which blocked clients are "
                    "served could not be checked"
                ),
            )
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            if p.invoke.f in ("push", "pop", "read", "next") and p.type == "ok":
                by_key.setdefault(p.invoke.value[0], []).append(p)
        compared = waited = nexts = 0
        for key, pairs in by_key.items():
            queue = _Queue(key, pairs, findings, clocks, self._waits_ms)
            compared += queue.check_turns(looks)
            waited += queue.check_in_vain()
            nexts += queue.check_next(looks, fenced=recorded.fenced)
        evidence: dict[str, Any] = {"compared": compared, "waited": waited, "next": nexts}
        if findings:
            return findings.verdict(evidence)
        if not compared:
            why = (
                "no two clients were observed to block in a known order, so it was not tested "
                "whether the client that blocks first is served first"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"in {counted(compared, 'pair')} of blocked clients, the client that blocked first was "
            "served first"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


class _Queue:
    """The operations of one key that were answered."""

    def __init__(
        self,
        key: Hashable,
        pairs: list[Pair],
        findings: Findings,
        clocks: ClockErrors,
        waits_ms: int,
    ) -> None:
        self._key, self._findings, self._clocks, self._waits_ms = key, findings, clocks, waits_ms
        self._pops = [p for p in pairs if p.invoke.f == "pop"]
        self._nexts = [p for p in pairs if p.invoke.f == "next"]
        self._pushes = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "push"}
        self._inside: dict[Any, int] = {}  # until which position elements certainly were there
        for p in pairs:
            if p.invoke.f == "read":
                self._inside |= dict.fromkeys(p.value[1], p.invoke.index)
        self._inside |= {p.value[1]: p.invoke.index for p in reversed(self._pops)}

    # --- who is first

    def check_turns(self, looks: Sequence[Look]) -> int:
        """Report pops that got an element before one that had come earlier; return how many pairs
        of pops were compared."""
        passed_over: set[int] = set()
        compared = set()
        for earlier, later in self._lines(looks):
            pair = earlier.invoke.index, later.invoke.index
            if pair in compared:
                continue
            compared.add(pair)
            if earlier.invoke.index not in passed_over and self._overtook(later, earlier):
                passed_over.add(earlier.invoke.index)
                got = earlier.value[1]
                what = "nothing" if got is None else str(got)
                self._findings.report(
                    TURN,
                    [(earlier, f"pop {what}"), (later, f"pop {later.value[1]}"),
                     *self._pushed(later), *self._pushed(earlier)],
                    key=self._key, value=later.value[1], first=earlier, wrong=later,
                )  # fmt: skip
        return len(compared)

    def _lines(self, looks: Sequence[Look]) -> Iterator[tuple[Pair, Pair]]:
        """Yield pops that waited, each with one that came later and got an element."""
        by_node: dict[str | None, list[Pair]] = {}
        for p in self._pops:
            assert p.done is not None
            by_node.setdefault(p.done.node, []).append(p)
        named = {(look.node, pop): look.call for look in looks for pop in look.wait}
        for look in looks:
            its = by_node.get(look.node, [])
            first = [p for p in its if p.invoke.index in look.wait]
            if not first:
                continue
            last = max(p.done.index for p in first if p.done is not None)
            behind = [
                p
                for p in its
                if p.value[1] is not None
                and p.invoke.index < last
                and p.invoke.index not in look.wait
                # It was called later, or the node named it only in a later answer.
                and max(p.invoke.index, named.get((look.node, p.invoke.index), 0)) > look.ret
            ]
            yield from product(first, behind)

    def _overtook(self, later: Pair, earlier: Pair) -> bool:
        """Return whether a pop certainly took its element while an earlier one waited."""
        assert later.done is not None
        assert earlier.done is not None
        element = earlier.value[1]
        if element is None:
            until = min(self._ends(earlier), earlier.done.time)
            return later.done.time < until
        its, others = self._pushes.get(element), self._pushes.get(later.value[1])
        if its is None:
            return False
        if its.invoke.index > later.done.index:
            return True
        return others is not None and others.done is not None and (
            others.done.index < its.invoke.index
        )  # fmt: skip

    def _ends(self, pop: Pair) -> int:
        """Return the earliest time at which a pop can have given up."""
        return deadline_of(pop, self._waits_ms, self._clocks).earliest

    # --- in vain

    def check_in_vain(self) -> int:
        """Report pops that got nothing, although an element came in time and stayed there until
        they ended; return how many got nothing. Elements that were there before they began are the
        matter of another claim."""
        pushes = sorted((p.done.index, element, p) for element, p in self._pushes.items()
                        if p.done is not None)  # fmt: skip
        empty = [p for p in self._pops if p.value[1] is None]
        for pop in empty:
            assert pop.done is not None
            ends = self._ends(pop)
            for _, element, push in pushes[bisect_left(pushes, (pop.invoke.index,)) :]:
                assert push.done is not None
                if push.done.time >= ends or push.done.index > pop.done.index:
                    break
                stayed = pop.done.index < self._inside.get(element, -1) < OPEN
                if stayed and push.done.node == pop.done.node:
                    self._report(VAIN, pop, "pop nothing", push)
                    break
        return len(empty)

    # --- the next element

    def check_next(self, looks: Sequence[Look], *, fenced: bool) -> int:
        """Report reads of the next element that returned another one; return for how many an
        element certainly came. When they began to wait is certain only from a look that named
        them. `fenced`: no replica answers them, which gets old elements late."""
        compared = 0
        pushes = sorted((p for p in self._pushes.values() if p.done is not None),
                        key=lambda p: p.done.index if p.done else OPEN)  # fmt: skip
        for read in self._nexts:
            assert read.done is not None
            seen = [self._pushes[v] for v in read.value[1] if v in self._pushes]
            for push in seen:
                assert push.done is not None
                here = fenced or push.done.node == read.done.node
                if here and push.done.index < read.invoke.index:
                    self._report(OLD, read, f"read {read.value[1]}", push)
            since = min((look.ret for look in looks if look.node == read.done.node
                         and read.invoke.index in look.wait), default=OPEN)  # fmt: skip
            ends = min(self._ends(read), read.done.time)
            came = next(
                (
                    p
                    for p in pushes
                    if p.done is not None
                    and p.done.time < ends
                    and p.done.node == read.done.node
                    and p.invoke.index > since
                ),
                None,
            )
            if came is None or came.done is None:
                continue
            compared += 1
            if not read.value[1] or (seen and seen[0].invoke.index > came.done.index):
                self._report(MISSED, read, f"read {read.value[1]}", came)
        return compared

    def _report(self, type: ViolationType, waiter: Pair, did: str, push: Pair) -> None:
        element = push.invoke.value[1]
        rows = [(push, f"push {element}"), (waiter, did)]
        self._findings.report(type, rows, key=self._key, value=element, first=push, wrong=waiter)

    def _pushed(self, pop: Pair) -> list[tuple[Pair, str]]:
        push = self._pushes.get(pop.value[1])
        return [] if push is None else [(push, f"push {pop.value[1]}")]
