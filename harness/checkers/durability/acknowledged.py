"""Checks what a write concern protects: acknowledged writes, but not writes that were only read.

With asynchronous replication a primary exposes a write at once, so a reply may depend on a write
that too few replicas have, and that a failover loses.

For example, client 1 sets x = 1 and waits for the replicas. Client 2 reads x = 1, and then a
failover loses the write before it is acknowledged. The write concern was not violated, so the read
is removed from the history before the checker runs.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence, Set
from itertools import accumulate
from typing import Protocol, runtime_checkable

from msgspec.structs import replace

from harness.checkers.durability.ledger import Effect, Ledger, TraceableWorkload, Write
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import OPEN
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.history.sentences import format_count


@runtime_checkable
class ReportsDependencies(TraceableWorkload, Protocol):
    """A workload that reports which writes its replies depend on.

    Attributes:
        reads: The read-only kinds of operation.
        blind: The kinds of operation whose replies depend on writes without identifying them, such
            as a sum.
        protected: The checks that ignore replies which depend on writes that the write concern does
            not protect yet.
    """

    reads: frozenset[str]
    blind: frozenset[str]
    protected: frozenset[str]

    def wrote(self, op: Op, /) -> bool | None:
        """Return whether a completed operation has changed anything; None if that is not known."""
        ...

    def keys_of(self, op: Op, /) -> Sequence[str]: ...


@runtime_checkable
class AppendOnlyWorkload(Protocol):
    """A workload with append-only lists.

    Attributes:
        append_action: The action in the (action, key, value) tuple that identifies an append. For a
            reply, the workload's `shown` method returns these tuples in execution order.
    """

    append_action: str


@runtime_checkable
class ListReadWorkload(Protocol):
    """A workload whose reads return lists of what was written."""

    def without(self, op: Op, effects: Set[Effect], /) -> Op:
        """Return a completed read as it would be if some writes had not happened yet."""
        ...


class AcknowledgedOnly:
    """Runs a checker on a history without the replies that depend on an unconfirmed write.

    Such a reply is called exposed. A write is confirmed when it is acknowledged, when a final read
    shows it, or when an acknowledged write has observed it, because the replicas of that write also
    have all earlier writes. An operation that did not write confirms nothing: a write concern
    covers only the writes of its own connection.
    """

    def __init__(
        self, checker: Checker, workload: ReportsDependencies, *, alone: bool = True
    ) -> None:
        """Wrap a checker.

        Args:
            alone: Whether no other check covers the same property. If so, an unknown result of this
                check affects the run's verdict.
        """
        self._checker = checker
        self._workload = workload
        self._alone = alone

    def check(self, recorded: Recorded, /) -> Verdict:
        confirmed = _Confirmations(recorded, self._workload)
        final = recorded.final_index
        changed: dict[int, Op | None] = {}
        exposed = 0
        for p in recorded.primary_pairs:
            if p.type != "ok" or p.done is None or self._workload.wrote(p.done):
                continue
            if final is not None and p.invoke.index >= final:
                continue
            if p.done.f in self._workload.blind:
                if confirmed.all_confirmed_by(p.done):
                    continue
                missing: set[Effect] = set()
            elif not (missing := confirmed.unconfirmed_writes(p.done)):
                continue
            exposed += 1
            changed |= self._replacements(p.invoke, p.done, missing)
        remaining = (changed.get(op.index, op) for op in recorded.history)
        history = History(op for op in remaining if op is not None)
        verdict = self._checker.check(Recorded(history, recorded.record, fenced=recorded.fenced))
        why = (
            f"ignoring {format_count(exposed, 'reply', 'replies')} that may depend on "
            "writes which the "
            "write concern had not confirmed: "
        )
        return replace(
            verdict,
            why=f"{why if exposed else ''}{verdict.why}",
            evidence={**verdict.evidence, "exposed": exposed},
            judged=verdict.judged and (self._alone or verdict.valid != UNKNOWN),
        )

    def _replacements(self, invoke: Op, done: Op, missing: Set[Effect]) -> dict[int, Op | None]:
        """Rewrite the history entries of an operation that depends on unconfirmed writes.

        Returns the new entries by index; None deletes an entry. `missing` holds the writes that the
        reply observed, but that the write concern did not protect yet.
        """
        if missing and isinstance(self._workload, ListReadWorkload):
            return {done.index: self._workload.without(done, missing)}
        # An operation that may have written cannot be deleted, so its outcome becomes unknown.
        if self._workload.wrote(done) is None:
            return {done.index: replace(done, type="info", value=invoke.value)}
        return {invoke.index: None, done.index: None}


class _Confirmations:
    """The history index at which each write became protected by the write concern.

    The write is then called confirmed; `AcknowledgedOnly` lists the conditions.
    """

    def __init__(self, recorded: Recorded, workload: ReportsDependencies) -> None:
        self._workload = workload
        traced = Ledger.by_effects(recorded.primary_pairs, workload)
        possible = (write for write in traced.writes if write.pair.type != "fail")
        self._effects_of_same_write = {
            effect: write.effects for write in possible for effect in write.effects
        }
        self._predecessor: dict[Effect, Effect] = {}  # the preceding element in the same list
        self._confirmed_at: dict[Effect, int] = {}
        acks = [(w.op.index, effect) for w in traced.acknowledged for effect in w.effects]
        for index, effect in sorted([*acks, *self._observations(recorded)]):
            self._confirm(effect, index)
        by_key: dict[str, list[Write]] = {}
        for write in Ledger.by_kind(recorded.primary_pairs, workload.reads).writes:
            for key in workload.keys_of(write.pair.invoke) if write.pair.type != "fail" else ():
                by_key.setdefault(key, []).append(write)
        # By key, in parallel lists: the invocation index of each write, and the index by which the
        # write concern protected that write and all earlier writes.
        self._invoked = {key: [w.pair.invoke.index for w in ws] for key, ws in by_key.items()}
        self._all_confirmed_at = {
            key: list(accumulate(map(self._confirmation_index, ws), max))
            for key, ws in by_key.items()
        }

    def _observations(self, recorded: Recorded) -> Iterator[tuple[int, Effect]]:
        """Yield (reply index, change) for what each acknowledged write or final read saw.

        A change is the (action, key, value) that identifies a write.

        As a side effect, record the order of the list elements in all replies.
        """
        workload, final = self._workload, recorded.final_index
        append = workload.append_action if isinstance(workload, AppendOnlyWorkload) else None
        for p in recorded.primary_pairs:
            if p.type != "ok" or p.done is None:
                continue
            shown = workload.shown(p.done)
            if workload.wrote(p.done) or (final is not None and p.invoke.index >= final):
                yield from ((p.done.index, effect) for effect in shown)
            last: dict[str, Effect] = {}
            for effect in shown:
                if effect[0] == append:
                    if effect[1] in last:
                        self._predecessor.setdefault(effect, last[effect[1]])
                    last[effect[1]] = effect

    def _confirm(self, effect: Effect, index: int) -> None:
        """Record that the write concern protects a change from history index `index` on.

        The same holds for the other changes of the same write, and for earlier elements of its
        list.
        """
        waiting = [effect]
        while waiting:
            each = waiting.pop()
            # Indices arrive in ascending order, so a stored confirmation is already the earliest.
            if each in self._confirmed_at:
                continue
            self._confirmed_at[each] = index
            waiting += self._effects_of_same_write.get(each, [])
            if each in self._predecessor:
                waiting.append(self._predecessor[each])

    def _confirmation_index(self, write: Write) -> int:
        """Return the history index from which the write concern protects a write.

        Returns OPEN, which is later than every event, if it never does.
        """
        if write.pair.type == "ok":
            return write.op.index
        effects = self._workload.effects(write.op)
        return max((self._confirmed_at.get(effect, OPEN) for effect in effects), default=OPEN)

    def unconfirmed_writes(self, done: Op) -> set[Effect]:
        """Return the writes that a reply observed before the write concern protected them."""
        return {
            effect
            for effect in self._workload.shown(done)
            if effect in self._effects_of_same_write
            and self._confirmed_at.get(effect, OPEN) > done.index
        }

    def all_confirmed_by(self, done: Op) -> bool:
        """Return whether the write concern protected all earlier writes to a reply's keys.

        They must have been protected before that reply.
        """
        for key in self._workload.keys_of(done):
            count = bisect_left(self._invoked.get(key, ()), done.index)
            if count and self._all_confirmed_at[key][count - 1] > done.index:
                return False
        return True


class Measurement:
    """A check whose result is reported, but does not affect the verdict."""

    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        return replace(self._checker.check(recorded), judged=False)
