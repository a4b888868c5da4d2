"""What happened to the nodes between the operations of a violation, as far as it explains them.

Of all faults of a run few matter to one violation: the promotion after which a write was missing,
and what kept the new primary from having it. The table of faults has the others.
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

STOOD_MAX: Final = 2  # faults that are told beside a promotion
PROMOTED_MAX: Final = 3  # promotions of which nobody knows after which a value was gone
SOON_NS: Final = 2_000_000_000  # clients are told of a promotion that soon


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """Something that happened to nodes, in words, at a time in ns. `fault`: its number, if it was
    one."""

    label: str
    time: int
    fault: int | None = None


class _Stood(msgspec.Struct, frozen=True):
    """A fault, and until when it stood."""

    mark: Mark
    until: int


class Happened:
    """What happened to the nodes of a run."""

    def __init__(self, recorded: Recorded) -> None:
        self._promotions: list[Mark] = []
        self._stood: list[_Stood] = []
        for began, healed in recorded.events.faults():
            if not began.happened:
                continue
            until = recorded.ended_at if healed is None else healed.ended or healed.time
            what, at = began.what, began.time if began.ended is None else began.ended
            if new := what.did.get("new"):
                mark = Mark(label=f"{new} was promoted", time=at, fault=what.number)
                self._promotions.append(mark)
            else:
                told = sentences.did(what.fault, what.did).what
                mark = Mark(label=told, time=began.time, fault=what.number)
                self._stood.append(_Stood(mark, until))
        self._promotions += list(_elected(recorded.events.of(Primaries), self._promotions))
        self._promotions.sort(key=lambda mark: mark.time)

    def between(
        self, operations: Sequence[Operation], gone: LossWindow | None = None
    ) -> list[Mark]:
        """Return what explains the wrong one of some operations, or else the last: the first
        promotion since another one had ended, and the faults that stood then. `gone`: when it was
        lost what it misses; nobody knows which of the promotions meanwhile it was."""
        if not operations:
            return []
        last = max(operations, key=lambda o: (o.kind == "stuck", o.index))
        before = [o for o in operations if o.ret is not None and o.ret < last.call]
        seen = 0 if gone is None else gone.since
        since = max(
            [seen, *(o.call for o in before)] if before else [min(o.call for o in operations)]
        )
        until = last.call if last.ret is None else last.ret
        promoted = [mark for mark in self._promotions if since <= mark.time <= until]
        some = [mark for mark in promoted if gone is not None and mark.time <= gone.until]
        promoted = some[:PROMOTED_MAX] or promoted[:1]
        if promoted:
            begin = end = promoted[0].time
        else:
            begin, end = since, until if gone is None else min(until, gone.until)
        stood = [each.mark for each in self._stood if each.mark.time <= end and each.until >= begin]
        if not promoted:  # what began meanwhile tells more than what had begun before
            stood = [mark for mark in stood if mark.time >= since][:STOOD_MAX] or stood
        return sorted([*stood[-STOOD_MAX:], *promoted], key=lambda mark: mark.time)


def _elected(seen: Sequence[Event[Primaries]], promoted: Sequence[Mark]) -> Iterator[Mark]:
    """Yield the changes of the primary that no fault had made: a target chose it by itself."""
    for event in seen:
        known: dict[str, str] = {}
        for time, shard, node in event.what.changes:
            if node is None or known.get(shard) == node:
                continue
            by_fault = any(
                mark.label.startswith(f"{node} ") and abs(time - mark.time) < SOON_NS
                for mark in promoted
            )
            if shard in known and not by_fault:
                yield Mark(label=f"{node} became the primary", time=time)
            known[shard] = node
