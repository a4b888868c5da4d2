"""What a write concern protects: writes that were acknowledged, not those that others read before.

With asynchronous replication a primary shows a write at once, so an answer may depend on one that
too few replicas have, and that a failover loses.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence, Set
from itertools import accumulate
from typing import Protocol, runtime_checkable

from msgspec.structs import replace

from harness.checkers.durability.log_audit import Traced
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import OPEN
from harness.history.operations import History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted

Effect = tuple[str, ...]


@runtime_checkable
class TellsDependencies(Traced, Protocol):
    """A workload that can tell what the answers of its operations depend on. `reads`, `keys_of`:
    see `Workload`. `blind`: the kinds whose answers depend on writes that they don't show, as a sum
    does. `protected`: the claims that are judged by what was acknowledged."""

    reads: frozenset[str]
    blind: frozenset[str]
    protected: frozenset[str]

    def wrote(self, op: Op, /) -> bool | None:
        """Return whether a completed operation has changed anything; None if that is not known."""
        ...

    def keys_of(self, op: Op, /) -> Sequence[str]: ...


@runtime_checkable
class Separable(Protocol):
    """A workload whose reads return lists of what was written."""

    def without(self, op: Op, effects: Set[Effect], /) -> Op:
        """Return a completed read as it would be if some writes had not happened yet."""
        ...


class AcknowledgedOnly:
    """A claim about a history without its exposed answers: those that depend on a write that was
    not confirmed by then. A write is confirmed when it is acknowledged, when another one that is
    acknowledged has seen it, as enough replicas have that one and all that came before it, or when
    a final read shows it. An operation that did not write confirms nothing: WAIT speaks of the
    writes of its own connection."""

    def __init__(
        self, checker: Checker, workload: TellsDependencies, *, alone: bool = True
    ) -> None:
        """`alone`: no other claim judges the same, so that it matters if this one is undecided."""
        self._checker = checker
        self._workload = workload
        self._alone = alone

    def check(self, recorded: Recorded, /) -> Verdict:
        confirmed = _Confirmed(recorded, self._workload)
        final = recorded.final_index
        changed: dict[int, Op | None] = {}
        exposed = 0
        for p in recorded.primary_pairs:
            if p.type != "ok" or p.done is None or self._workload.wrote(p.done):
                continue
            if final is not None and p.invoke.index >= final:
                continue
            if p.done.f in self._workload.blind:
                if confirmed.all_by(p.done):
                    continue
                missing: set[Effect] = set()
            elif not (missing := confirmed.missing(p.done)):
                continue
            exposed += 1
            changed |= self._rest(p.invoke, p.done, missing)
        kept = (changed.get(op.index, op) for op in recorded.history)
        history = History(op for op in kept if op is not None)
        verdict = self._checker.check(Recorded(history, recorded.record, fenced=recorded.fenced))
        why = (
            f"ignoring {counted(exposed, 'reply', 'replies')} that may depend on writes which the "
            "write concern had not confirmed: "
        )
        return replace(
            verdict,
            why=f"{why if exposed else ''}{verdict.why}",
            evidence={**verdict.evidence, "exposed": exposed},
            judged=verdict.judged and (self._alone or verdict.valid != UNKNOWN),
        )

    def _rest(self, invoke: Op, done: Op, missing: Set[Effect]) -> dict[int, Op | None]:
        """Return what remains of an exposed operation, by index. `missing`: the writes that it
        shows and that were not confirmed by then."""
        if missing and isinstance(self._workload, Separable):
            return {done.index: self._workload.without(done, missing)}
        if self._workload.wrote(done) is None:
            return {done.index: replace(done, type="info", value=invoke.value)}
        return {invoke.index: None, done.index: None}


class _Confirmed:
    """When the writes of a history were confirmed, as places in it."""

    def __init__(self, recorded: Recorded, workload: TellsDependencies) -> None:
        self._workload = workload
        self._when: dict[Effect, int] = {}
        self._together: dict[Effect, list[Effect]] = {}  # the effects of one operation
        self._before: dict[Effect, Effect] = {}  # the element of a list before another one
        self._find(recorded)
        writes: dict[str, list[tuple[int, int]]] = {}  # by key: when asked for, when confirmed
        for p in recorded.primary_pairs:
            if p.type != "fail" and p.invoke.f not in workload.reads:
                for key in workload.keys_of(p.invoke):
                    writes.setdefault(key, []).append((p.invoke.index, self._of(p)))
        # By key, for each write, when it and all that were asked for before it were confirmed.
        self._asked = {key: [asked for asked, _ in its] for key, its in writes.items()}
        self._all = {key: list(accumulate((c for _, c in w), max)) for key, w in writes.items()}

    def _find(self, recorded: Recorded) -> None:
        workload, final = self._workload, recorded.final_index
        at: list[tuple[int, Effect]] = []
        for p in recorded.primary_pairs:
            done = p.done if p.type == "ok" else None
            effects = workload.effects(done or p.invoke) if p.type != "fail" else []
            self._together.update(dict.fromkeys(effects, effects))
            if done is None:
                continue
            at += [(done.index, effect) for effect in effects]
            shown = workload.shown(done)
            if workload.wrote(done) or (final is not None and p.invoke.index >= final):
                at += [(done.index, effect) for effect in shown]
            last: dict[str, Effect] = {}
            for effect in shown:
                if effect[0] == "RPUSH":
                    if effect[1] in last:
                        self._before.setdefault(effect, last[effect[1]])
                    last[effect[1]] = effect
        for index, effect in sorted(at):
            self._confirm(effect, index)

    def _confirm(self, effect: Effect, index: int) -> None:
        """Note that a write was confirmed, and with it what happened together and before it."""
        waiting = [effect]
        while waiting:
            each = waiting.pop()
            if each in self._when:  # earlier: places come in order
                continue
            self._when[each] = index
            waiting += self._together.get(each, [])
            if each in self._before:
                waiting.append(self._before[each])

    def _of(self, pair: Pair) -> int:
        if pair.type == "ok" and pair.done is not None:
            return pair.done.index
        effects = self._workload.effects(pair.invoke)
        return max((self._when.get(effect, OPEN) for effect in effects), default=OPEN)

    def missing(self, done: Op) -> set[Effect]:
        """Return the writes that an answer shows and that were not confirmed by then."""
        return {
            effect
            for effect in self._workload.shown(done)
            if effect in self._together and self._when.get(effect, OPEN) > done.index
        }

    def all_by(self, done: Op) -> bool:
        """Return whether all writes to an operation's keys that were asked for before its answer
        were confirmed by then."""
        for key in self._workload.keys_of(done):
            count = bisect_left(self._asked.get(key, ()), done.index)
            if count and self._all[key][count - 1] > done.index:
                return False
        return True


class Measurement:
    """A claim that is not judged."""

    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        return replace(self._checker.check(recorded), judged=False)
