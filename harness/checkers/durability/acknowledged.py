"""Checks what a write concern protects: acknowledged writes, but not writes that were only read.

With asynchronous replication a primary exposes a write at once, so a reply may depend on a write
that too few replicas have, and that a failover loses.

For example, client 1 sets x = 1 and waits for the replicas. Client 2 reads x = 1, and then a
failover loses the write before it is acknowledged. The write concern was not violated, so the read
is removed from the history before the checker runs. A reply is either ignored or checked as the
server sent it, so a write concern cannot introduce a violation.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Protocol, runtime_checkable

from msgspec.structs import replace

from harness.checkers.durability.ledger import Effect, Ledger, TraceableWorkload, Write
from harness.checkers.findings import violation_count
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import OPEN
from harness.history.operations import History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import ANOMALY, REPLY, Excuse, exempt, with_exemptions
from harness.wording.sentences import format_count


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
            read, the workload's `shown` method returns these tuples in execution order.
    """

    append_action: str


@runtime_checkable
class ReadsWholeKeys(Protocol):
    """A workload that never deletes, and whose reads return whole lists or several registers.

    Such a read can show an unconfirmed write and the loss of a confirmed write at once.
    """

    def effects_by_key(self, op: Op, /) -> Mapping[str, Sequence[Effect]]:
        """Return the changes that a write makes, or that a completed read shows, in order."""
        ...


def with_unconfirmed_violations(verdict: Verdict, complete: Verdict) -> Verdict:
    """Add the violations that a check finds only if it also relies on unconfirmed writes.

    `complete` is the result of that check. The user declared the write concern, so these violations
    stay excused under a gate.
    """
    if complete.valid is not False:
        return verdict
    exemptions = exempt(Excuse.WRITE_CONCERN, "violated", violation_count(complete), ANOMALY)
    why = with_exemptions(verdict.why, exemptions)
    return replace(verdict, why=why, exemptions=verdict.exemptions + exemptions)


def with_changes(recorded: Recorded, changes: Mapping[int, Op | None]) -> Recorded:
    """Return a history in which entries are replaced by their index. None deletes an entry."""
    changed = dict(changes)
    # Without some replies, a run may seem to have had only one primary. The reads that were
    # addressed to that node must not become subject to a check.
    checked = {p.invoke.index for p in recorded.at_the_only_primary}
    for p in recorded.pairs:
        if p.done and p.done.role == "primary" and p.invoke.index not in checked:
            changed[p.invoke.index] = changed[p.done.index] = None
    remaining = (changed.get(op.index, op) for op in recorded.history)
    history = History(op for op in remaining if op is not None)
    return Recorded(history, recorded.record, fenced=recorded.fenced)


class AcknowledgedOnly:
    """Runs a checker on a history without the replies that depend on an unconfirmed write.

    Such a reply is called exposed. A write is confirmed when it is acknowledged, when a final read
    shows it, or when an acknowledged write has observed it, because the replicas of that write also
    have all earlier writes. An operation that did not write confirms nothing: a write concern
    covers only the writes of its own connection. An exposed read is still checked if no loss of
    unconfirmed writes could explain it.
    """

    def __init__(
        self,
        checker: Checker,
        workload: ReportsDependencies,
        *,
        alone: bool = True,
        evaluates_exposed: bool = True,
    ) -> None:
        """Wrap a checker.

        Args:
            alone: Whether no other check covers the same property. If so, an unknown result of this
                check affects the run's verdict.
            evaluates_exposed: Whether to report what the checker finds with the exposed replies.
                Otherwise they are only counted, because another check evaluates them.
        """
        self._checker = checker
        self._workload = workload
        self._alone = alone
        self._evaluates_exposed = evaluates_exposed

    def check(self, recorded: Recorded, /) -> Verdict:
        confirmed = _Confirmations(recorded, self._workload)
        exposed = confirmed.exposed(recorded)
        changed: dict[int, Op | None] = {}  # by index; None deletes an entry
        for p in exposed:
            done = p.outcome
            # An operation that may have written cannot be deleted, so its outcome becomes unknown.
            if self._workload.wrote(done) is None:
                changed[done.index] = replace(done, type="info", value=p.invoke.value)
            else:
                changed[p.invoke.index] = changed[done.index] = None
        verdict = self._checker.check(with_changes(recorded, changed))
        exemptions = exempt(Excuse.WRITE_CONCERN, "unchecked", len(exposed), REPLY)
        is_evaluated = verdict.valid == UNKNOWN or (
            verdict.valid is True and self._evaluates_exposed
        )
        if exposed and is_evaluated:
            complete = self._checker.check(recorded)
            if complete.valid is False:
                verdict, exemptions = with_unconfirmed_violations(verdict, complete), ()
            elif complete.valid is True and verdict.valid is True:
                exemptions = exempt(Excuse.WRITE_CONCERN, "held", len(exposed), REPLY)
            elif complete.valid is True:
                # The ignored replies were the only evidence, or made the search feasible.
                verdict, exposed, exemptions = complete, [], ()
        why = (
            f"ignoring {format_count(len(exposed), 'reply', 'replies')} that may depend on "
            "writes which the "
            "write concern had not confirmed: "
        )
        return replace(
            verdict,
            why=f"{why if exposed else ''}{verdict.why}",
            exemptions=verdict.exemptions + exemptions,
            evidence={**verdict.evidence, "exposed": len(exposed)},
            judged=verdict.judged and (self._alone or verdict.valid != UNKNOWN),
        )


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

        As a side effect, record the order of the list elements in all reads.
        """
        workload, final = self._workload, recorded.final_index
        is_append_only = isinstance(workload, AppendOnlyWorkload)
        by_key = workload.effects_by_key if isinstance(workload, ReadsWholeKeys) else None
        for p in recorded.primary_pairs:
            if p.type != "ok" or p.done is None:
                continue
            shown = workload.shown(p.done)
            if workload.wrote(p.done) or (final is not None and p.invoke.index >= final):
                yield from ((p.done.index, effect) for effect in shown)
            if is_append_only and p.done.f in workload.reads:
                # A change may name a temporary key, so it does not identify the element's list.
                for elements in by_key(p.done).values() if by_key else [shown]:
                    for earlier, later in pairwise(elements):
                        self._predecessor.setdefault(later, earlier)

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

    def exposed(self, recorded: Recorded) -> list[Pair]:
        """Return the operations whose replies the write concern does not cover."""
        workload, final = self._workload, recorded.final_index
        exposed = [
            p
            for p in recorded.at_the_only_primary
            if p.type == "ok" and (final is None or p.invoke.index < final)
            if not workload.wrote(p.outcome) and self._depends_on_unconfirmed(p.outcome)
        ]
        if not exposed or not isinstance(workload, ReadsWholeKeys):
            return exposed
        required = _RequiredContents(recorded, workload, self._confirmed_at)
        return [p for p in exposed if p.invoke.f not in workload.reads or required.allow(p)]

    def _depends_on_unconfirmed(self, done: Op) -> bool:
        """Return whether a reply may have observed a write before that write was confirmed."""
        if done.f in self._workload.blind:
            return not self._all_confirmed_by(done)
        return any(
            effect in self._effects_of_same_write
            and self._confirmed_at.get(effect, OPEN) > done.index
            for effect in self._workload.shown(done)
        )

    def _all_confirmed_by(self, done: Op) -> bool:
        """Return whether the write concern protected all earlier writes to a reply's keys.

        They must have been protected before that reply.
        """
        for key in self._workload.keys_of(done):
            count = bisect_left(self._invoked.get(key, ()), done.index)
            if count and self._all_confirmed_at[key][count - 1] > done.index:
                return False
        return True


class _RequiredContents:
    """What a read of whole keys must return, whichever unconfirmed writes are lost."""

    def __init__(
        self,
        recorded: Recorded,
        workload: ReportsDependencies,
        confirmed_at: Mapping[Effect, int],
    ) -> None:
        assert isinstance(workload, ReadsWholeKeys)
        self._by_key, self._confirmed_at = workload.effects_by_key, confirmed_at
        self._are_lists = is_ordered = isinstance(workload, AppendOnlyWorkload)
        self._invoked: dict[str, dict[Effect, int]] = {}  # by key, the writes that did not fail
        neighbours: set[tuple[Effect, Effect]] = set()
        for p in recorded.at_the_only_primary:
            if p.invoke.f not in workload.reads and p.type != "fail":
                for key, effects in self._by_key(p.outcome).items():
                    self._invoked.setdefault(key, {}).update(dict.fromkeys(effects, p.invoke.index))
            elif p.type == "ok" and is_ordered:
                for effects in self._by_key(p.outcome).values():
                    neighbours.update(pairwise([(), *effects]))
        # A failover only removes the end of a list, so an element has one predecessor in all reads.
        self._predecessors = Counter(effect for _, effect in neighbours)

    def allow(self, read: Pair) -> bool:
        """Return whether a read lacks no confirmed write, and invents or reorders nothing."""
        confirmed_at, start, end = self._confirmed_at, read.invoke.index, read.outcome.index
        for key, shown in self._by_key(read.outcome).items():
            invoked = self._invoked.get(key, {})
            if any(invoked.get(each, OPEN) > end or self._predecessors[each] > 1 for each in shown):
                return False
            # A register's value may have overwritten each write that began before its confirmation.
            overwritten = -1 if self._are_lists or not shown else confirmed_at.get(shown[0], OPEN)
            if any(
                invoked[absent] > overwritten and confirmed_at.get(absent, OPEN) < start
                for absent in invoked.keys() - shown
            ):
                return False
        return True


class Measurement:
    """A check whose result is reported, but does not affect the verdict."""

    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        return replace(self._checker.check(recorded), judged=False)
