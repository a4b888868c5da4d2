"""Selects the faults and promotions that help to explain a violation.

Few of a run's faults matter to one violation: the promotion after which a write was missing, and
the fault that kept the write from reaching the new primary. The table of faults lists the others.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from harness.account.faults import Faults
from harness.account.primary_changes import Change
from harness.account.promotions import Promotions
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.judging.causes import fault_behind_failover
from harness.judging.violation_time import LossWindow
from harness.report.drawings.bars import Operation

MAX_FAULT_MARKS: Final = 2  # faults shown in addition to a promotion
# limits the promotions shown if it is unknown which promotion lost a write
MAX_PROMOTION_MARKS: Final = 3
ROUTING_DELAY_NS: Final = 2_000_000_000  # clients learn of a promotion within this time


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """A fault or promotion, marked in a drawing.

    Attributes:
        time: When the injection began, in ns.
        end: When the injection was complete; None for an instantaneous event.
        fault: The fault's number; None for an election, and in an imported history.
        until: When the fault ended, if it outlasted its injection.
        is_unhealed: Whether the fault lasted beyond the history.
        is_election: Whether a node became the primary, as opposed to a fault.
    """

    label: str
    time: int
    end: int | None = None
    fault: int | None = None
    until: int | None = None
    is_unhealed: bool = False
    is_election: bool = False

    @property
    def outlasts_injection(self) -> bool:
        return self.is_unhealed or self.until is not None


class FaultMarks:
    """A run's faults and promotions of replicas, for marking on a drawing's time axis."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._faults = Faults.of(recorded).effective().where(lambda each: not each.promoted)
        self._injected = Faults.of(recorded).where(lambda each: each.promoted)
        self._elections = [
            term
            for term in Promotions.of(recorded).failovers()
            if not any(
                each.promoted == term.node
                and each.began <= term.since < each.injected + ROUTING_DELAY_NS
                for each in self._injected
            )
        ]

    def between(
        self, operations: Sequence[Operation], loss_window: LossWindow | None = None
    ) -> list[Mark]:
        """Return the faults and promotions that led to a counterexample's wrong operation.

        If no operation is marked as wrong, the last one is used. The result has the first promotion
        since the preceding operations, and the faults that were active at that time. If
        `loss_window` says when a write was lost, any promotion in that interval may have lost the
        write, so several are returned.
        """
        if not operations:
            return []
        last = max(operations, key=lambda o: (o.kind == "stuck", o.index))
        before = [o for o in operations if o.ret is not None and o.ret < last.call]
        seen = 0 if loss_window is None else loss_window.since
        since = max(
            [seen, *(o.call for o in before)] if before else [min(o.call for o in operations)]
        )
        until = last.call if last.ret is None else last.ret
        promoted = sorted(self._promotions(since, until, last), key=lambda mark: mark.time)
        in_window = [
            mark for mark in promoted if loss_window is not None and mark.time <= loss_window.until
        ]
        promoted = in_window[:MAX_PROMOTION_MARKS] or promoted[:1]
        end = until if loss_window is None else min(until, loss_window.until)
        if promoted:
            end = promoted[0].end or promoted[0].time
        # Without timestamps, a fault that followed the last reply has the time of that reply.
        active = [each for each in self._faults if each.overlaps(since, min(end, until - 1))]
        if promoted:
            preferred = [each for each in active if each.overlaps(promoted[0].time, end)]
        else:
            preferred = [each for each in active if each.injected >= since][:MAX_FAULT_MARKS]
        if not active and not promoted:
            begin = min(o.call for o in operations)
            active = [each for each in self._faults if each.overlaps(begin, until - 1)]
        # Until a failover is healed, the old primary may still serve clients.
        promoted = (
            promoted or [mark_of(each) for each in self._injected if each.overlaps(since, end)][-1:]
        )
        faults = map(mark_of, (preferred or active)[-MAX_FAULT_MARKS:])
        return sorted([*faults, *promoted], key=lambda mark: mark.time)

    def of_replacement(self, replaced: Change, operations: Sequence[Operation]) -> list[Mark]:
        """Return the fault that got a primary replaced, and the promotions from then on.

        Later faults are omitted, because a stale primary's writes are lost without them.
        """
        last = max(operations, key=lambda o: o.index)
        since = replaced.earliest
        promoted = sorted(self._promotions(since, last.call, last), key=lambda mark: mark.time)
        old, new = replaced.old or "", replaced.new or ""
        fault = fault_behind_failover(self._recorded, old, new, replaced.latest)
        faults = [] if fault is None else [mark_of(fault)]
        return sorted([*faults, *promoted[:MAX_PROMOTION_MARKS]], key=lambda mark: mark.time)

    def _promotions(self, since: int, until: int, last: Operation) -> Iterator[Mark]:
        """Yield the promotions in an interval, which ends with the reply to `last`."""
        for each in self._injected:
            if since <= each.injected and each.began <= until:
                yield mark_of(each)
        for term in self._elections:
            label = f"{term.node} became the primary"
            if since <= term.since <= until:
                yield Mark(label=label, time=term.since, is_election=True)
            # The harness notices an election late, so the new primary may reply before that.
            elif term.after < until < term.since and last.at == f"at {term.node}":
                yield Mark(label=label, time=max(since, term.after), end=until, is_election=True)


def mark_of(fault: FaultSpan) -> Mark:
    end = fault.injected if fault.injected > fault.began else None
    mark = Mark(label=fault.label, time=fault.began, end=end, fault=fault.number)
    if fault.promoted:  # an event, which healing does not undo
        return msgspec.structs.replace(mark, label=f"{fault.promoted} was promoted")
    until = None if fault.ended == fault.injected else fault.ended
    return msgspec.structs.replace(mark, until=until, is_unhealed=fault.ended is None)
