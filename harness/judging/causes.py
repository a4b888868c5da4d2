"""What happened to the database between the operations of a violation, in a clause.

A fault or a promotion is named only if the counterexample spans it. The history shows that order in
time, and no more. A promotion explains a loss better than a node that was killed, and that better
than a partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.checkers.durability.promotions import SEEN_LATE_NS, Promotions
from harness.history.events import Event, FaultBegan, FaultEnded
from harness.history.faults import Tag, has_tag
from harness.history.recorded import Recorded
from harness.history.sentences import did

Stood = tuple[Event[FaultBegan], Event[FaultEnded] | None]  # a fault, and its end, if there is one


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, and when that was, in ns."""

    clause: str
    time: int


def cause(
    recorded: Recorded, begin: int, end: int, node: str | None = None, by: str | None = None, *,
    timed: bool = False, span: tuple[int, int] | None = None,
) -> Cause | None:  # fmt: skip
    """Return what happened between two times, in ns; None if it was nothing.

    `node`: the node that had acknowledged what is missing later. `by`: the node that showed it, as
    the primary. `timed`: the violation is about time. `span`: the start and the end of the whole
    counterexample, if the two times are only a part of it.
    """
    span = span or (begin, end)
    if (
        not timed
        and node is not None
        and (found := _promotion(recorded, begin, end, node, by, span))
    ):
        return found
    stood = [
        (began, healed)
        for began, healed in recorded.events.faults()
        if began.happened and began.ended is not None and began.ended <= end
        if not has_tag(began.what.fault, "deferred") or "node" in began.what.did
        if healed is None or healed.what.effective
        if began.time >= begin or (has_tag(began.what.fault, "lasting") and _stood(healed, begin))
    ]
    preferred: list[Tag] = ["clock", "kills"] if timed else ["kills"]
    for tag in (*preferred, None):
        its = [each for each in stood if tag is None or has_tag(each[0].what.fault, tag)]
        if its:
            return _told(*_nearest(its, begin, node), begin, end)
    return None


def was_ended(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return whether a fault ended the process of a node between two times, in ns."""
    return any(
        began.happened and has_tag(began.what.fault, "restarts") and node in _nodes(began.what.did)
        for began, _ in recorded.events.faults()
        if begin <= began.time <= end
    )


def _promotion(
    recorded: Recorded, begin: int, end: int, node: str, by: str | None, span: tuple[int, int]
) -> Cause | None:
    """Return that another node became the primary within the span of a counterexample."""
    promotions = Promotions(recorded)

    def replaced(old: str | None) -> tuple[int, str] | None:
        """Return the promotion after which a former primary still answered at `begin`."""
        if old is None or not promotions.term(old, begin):
            return None
        found = promotions.instead(old, begin)
        return found if found is not None and found[0] >= span[0] else None

    found = replaced(node)
    if found is None:
        begun = [
            (since, new)
            for since, new in promotions.between(node, begin, end)
            if new != node or since > begin + SEEN_LATE_NS  # else it was the primary already
            # The harness sees a promotion late, but a reply of the new primary proves it.
            if since <= span[1] or new == by
        ]
        if len(begun) > 1:  # nobody knows which of them it was
            times = f"{len(begun)} failovers or restarts"
            return Cause(f"after {times} of the primary", begun[0][0])
        if begun and begun[0][1] == node:  # it was back after a fault, which says more
            return None
        found = begun[0] if begun else replaced(by)
    return None if found is None else Cause(f"after {found[1]} was promoted", found[0])


def _nearest(stood: Sequence[Stood], begin: int, node: str | None) -> Stood:
    """Return the first fault after a time that acted on a node; if none did, the first one."""
    later = [each for each in stood if each[0].time >= begin] or list(stood)
    return next((each for each in later if node in _nodes(each[0].what.did)), later[0])


def _stood(healed: Event[FaultEnded] | None, time: int) -> bool:
    """Return whether a fault that had begun still stood at a time."""
    return healed is None or (healed.ended or healed.time) >= time


def _nodes(details: dict[str, Any]) -> list[Any]:
    """Return what a fault names, processes among them."""
    return [each for value in details.values()
            for each in (value if isinstance(value, list) else [value])]  # fmt: skip


def _told(
    began: Event[FaultBegan], healed: Event[FaultEnded] | None, begin: int, end: int
) -> Cause:
    fault = began.what.fault
    stood = healed is None or began.time < begin or healed.time > end
    way = "while" if stood and has_tag(fault, "lasting") else "after"
    return Cause(f"{way} {did(fault, began.what.did).what}", began.time)
