"""What happened to the database between the operations of a violation, in a clause.

It is named because it came in between: the history shows the order, and no more. Another node that
became the primary explains what is lost better than a node that ended, and that better than a cut
link.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from harness.checkers.claims.loss import RESTARTS
from harness.checkers.claims.promotions import SEEN_LATE_NS, Promotions
from harness.history.events import Event, FaultBegan, FaultEnded
from harness.history.recorded import Recorded
from harness.history.sentences import did

ENDS: Final = frozenset(
    {"kill", "restart", "power", "power-all", "cut-and-kill", "split-and-kill", "pause-and-kill",
     "move-and-kill", "wipe", "wipe-behind", "damage", "upgrade", "unreadable-disk"}
)  # fmt: skip
LASTING: Final = frozenset(
    {"pause", "slow", "lossy", "slow-disk", "clock-drift", "client-pause", "disconnect", "ambush",
     "throttle", "garble", "half-open", "stalled-disk", "full-disk", "failing-sync", "clock-freeze",
     "move-replica"}
)  # fmt: skip
CLOCKS: Final = frozenset({"clock-jump", "clock-drift", "clock-freeze"})


Stood = tuple[Event[FaultBegan], Event[FaultEnded] | None]  # a fault, and its end, if there is one


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, and when that was, in ns."""

    clause: str
    time: int


def cause(
    recorded: Recorded, begin: int, end: int, node: str | None, by: str | None, *,
    timed: bool = False,
) -> Cause | None:  # fmt: skip
    """Return what happened between two times, in ns; None if it was nothing. `node`: the one that
    had acknowledged what is missing later; `by`: the one that showed it. `timed`: the violation is
    about time."""
    if not timed and node is not None and (found := _promotion(recorded, begin, end, node, by)):
        return found
    stood = [
        (began, healed)
        for began, healed in recorded.events.faults()
        if began.happened and began.ended is not None and began.ended <= end
        if began.what.fault != "ambush" or "node" in began.what.did  # else it struck nobody
        if began.time >= begin or (_lasts(began.what.fault) and _stood(healed, begin))
    ]
    kinds = [CLOCKS] if timed else []
    for few in (*kinds, ENDS, None):
        its = [each for each in stood if few is None or each[0].what.fault in few]
        if its:
            return _told(*_nearest(its, begin, node), begin, end)
    return None


def was_ended(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return whether a fault ended the process of a node between two times, in ns."""
    return any(
        began.happened and began.what.fault in RESTARTS and node in _nodes(began.what.did)
        for began, _ in recorded.events.faults()
        if begin <= began.time <= end
    )


def _promotion(recorded: Recorded, begin: int, end: int, node: str, by: str | None) -> Cause | None:
    """Return that another node became the primary, perhaps before the first of them noticed."""
    promotions = Promotions(recorded)
    # Of a node that never was the primary, nobody took the place.
    found = promotions.instead(node, begin) if promotions.term(node, begin) else None
    if found is None:
        begun = [
            (since, new)
            for since, new in promotions.between(node, begin, end)
            if new != node or since > begin + SEEN_LATE_NS  # else it was the primary already
        ]
        if len(begun) > 1:  # nobody knows which of them it was
            times = f"{len(begun)} failovers or restarts"
            return Cause(f"after {times} of the primary", begun[0][0])
        found = begun[0] if begun else None
    if found is None and by not in (None, node) and promotions.term(by, begin):
        found = promotions.instead(by, begin)  # it had been replaced, and answers all the same
        return None if found is None else Cause(f"after {found[1]} was promoted", found[0])
    if found is None or found[1] == node:  # it was back after a fault, which says more
        return None
    if found[0] > end and found[1] != by:  # clients notice it late, but not that late
        return None
    return Cause(f"after {found[1]} was promoted", found[0])


def _nearest(stood: Sequence[Stood], begin: int, node: str | None) -> Stood:
    """Return the first fault after a time that acted on a node; if none did, the first one."""
    later = [each for each in stood if each[0].time >= begin] or list(stood)
    return next((each for each in later if node in _nodes(each[0].what.did)), later[0])


def _lasts(fault: str) -> bool:
    return fault in LASTING or fault.startswith("partition")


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
    stood = healed is None or began.time < begin < healed.time or healed.time > end
    way = "while" if stood and _lasts(fault) else "after"
    return Cause(f"{way} {did(fault, began.what.did).what}", began.time)
