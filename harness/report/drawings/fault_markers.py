"""Selects the faults and promotions that help to explain a violation.

Few of a run's faults matter to one violation: the promotion after which a write was missing, and
the fault that kept the write from reaching the new primary. The table of faults lists the others.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from harness.history import sentences
from harness.history.events import Event, Primaries
from harness.history.recorded import Recorded
from harness.judging.violation_time import LossWindow
from harness.report.drawings.bars import Operation

MAX_FAULT_MARKS: Final = 2  # faults shown in addition to a promotion
# limits the promotions shown if it is unknown which promotion lost a write
MAX_PROMOTION_MARKS: Final = 3
ROUTING_DELAY_NS: Final = 2_000_000_000  # clients learn of a promotion within this time


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """A fault or promotion, marked in a drawing.

    Attributes:
        time: In nanoseconds.
        fault: The fault's number; None if the target initiated the change of primary.
    """

    label: str
    time: int
    fault: int | None = None


class _FaultInterval(msgspec.Struct, frozen=True):
    """A fault and the time at which it was healed."""

    mark: Mark
    until: int


class FaultMarks:
    """A run's faults and promotions of replicas, for marking on a drawing's time axis."""

    def __init__(self, recorded: Recorded) -> None:
        self._promotions: list[Mark] = []
        self._faults: list[_FaultInterval] = []
        for began, healed in recorded.events.faults():
            if not began.happened:
                continue
            until = recorded.ended_at if healed is None else healed.ended or healed.time
            what, at = began.what, began.time if began.ended is None else began.ended
            if new := what.did.get("new"):
                mark = Mark(label=f"{new} was promoted", time=at, fault=what.number)
                self._promotions.append(mark)
            else:
                label = sentences.describe_fault_action(what.fault, what.did).what
                mark = Mark(label=label, time=began.time, fault=what.number)
                self._faults.append(_FaultInterval(mark, until))
        self._promotions += list(
            _automatic_failovers(recorded.events.of(Primaries), self._promotions)
        )
        self._promotions.sort(key=lambda mark: mark.time)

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
        promoted = [mark for mark in self._promotions if since <= mark.time <= until]
        in_window = [
            mark for mark in promoted if loss_window is not None and mark.time <= loss_window.until
        ]
        promoted = in_window[:MAX_PROMOTION_MARKS] or promoted[:1]
        if promoted:
            begin = end = promoted[0].time
        else:
            begin, end = since, until if loss_window is None else min(until, loss_window.until)
        active = [
            each.mark for each in self._faults if each.mark.time <= end and each.until >= begin
        ]
        if not promoted:  # prefer faults that began while the counterexample unfolded
            active = [mark for mark in active if mark.time >= since][:MAX_FAULT_MARKS] or active
        return sorted([*active[-MAX_FAULT_MARKS:], *promoted], key=lambda mark: mark.time)


def _automatic_failovers(
    seen: Sequence[Event[Primaries]], promoted: Sequence[Mark]
) -> Iterator[Mark]:
    """Yield the changes of primary that the target initiated, rather than the nemesis."""
    for event in seen:
        primary_by_shard: dict[str, str] = {}
        for time, shard, node in event.what.changes:
            if node is None or primary_by_shard.get(shard) == node:
                continue
            by_fault = any(
                mark.label.startswith(f"{node} ") and abs(time - mark.time) < ROUTING_DELAY_NS
                for mark in promoted
            )
            if shard in primary_by_shard and not by_fault:
                yield Mark(label=f"{node} became the primary", time=time)
            primary_by_shard[shard] = node
