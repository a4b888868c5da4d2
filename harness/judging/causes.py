"""Finds the fault or promotion that most likely explains a violation.

A fault or a promotion is named in the run's summary only if it falls within the counterexample.
That shows order in time, and does not prove causation. The preferred explanation is a promotion,
then a killed node, then any other fault, such as a partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.checkers.durability.promotions import PROMOTION_DETECTION_DELAY_NS, Promotions
from harness.history.events import Event, FaultBegan, FaultEnded
from harness.history.faults import Tag, has_tag
from harness.history.recorded import Recorded
from harness.history.sentences import describe_fault_action

FaultEvents = tuple[Event[FaultBegan], Event[FaultEnded] | None]  # the end is None if never healed


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, and the time of that event in ns."""

    clause: str
    time: int


def likely_cause(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str | None = None,
    exposed_by: str | None = None,
    *,
    timed: bool = False,
    span: tuple[int, int] | None = None,
) -> Cause | None:
    """Return the most likely cause of a violation between two times, or None if there is none.

    Args:
        recorded: The history.
        begin: The start of the interval, in ns.
        end: The end of the interval, in ns.
        acked_by: The node that acknowledged the write that is missing later.
        exposed_by: The primary whose reply exposed the violation.
        timed: The violation concerns timing, so clock faults are preferred and promotions are
            ignored.
        span: The interval of the whole counterexample, if `begin` to `end` is only part of it.
    """
    span = span or (begin, end)
    candidates = [
        (began, healed)
        for began, healed in recorded.events.faults()
        if began.happened and began.ended is not None and began.ended <= end
        # A fault that waits for a trigger counts only if the trigger fired.
        if not has_tag(began.what.fault, "deferred") or "node" in began.what.did
        if healed is None or healed.what.effective
        if began.time >= begin
        or (has_tag(began.what.fault, "lasting") and _is_active(healed, begin))
    ]
    if (
        not timed
        and acked_by is not None
        and (found := _explaining_promotion(recorded, begin, end, acked_by, exposed_by, span))
    ):
        # An election that follows a crash of both nodes is only a consequence of that crash.
        for began, healed in candidates:
            hit = began.what.did.get("nodes", ()) if has_tag(began.what.fault, "kills") else ()
            if began.time <= found.time and {acked_by, exposed_by} <= {*hit}:
                return _describe_fault(began, healed, begin, end)
        return found
    preferred: list[Tag] = ["clock", "kills"] if timed else ["kills"]
    for tag in (*preferred, None):
        tagged = [each for each in candidates if tag is None or has_tag(each[0].what.fault, tag)]
        if tagged:
            return _describe_fault(*_most_relevant_fault(tagged, begin, acked_by), begin, end)
    return None


def was_stopped(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    """Return whether a fault stopped a node's process between two times, in ns."""
    return any(
        began.happened
        and has_tag(began.what.fault, "restarts")
        and node in _detail_values(began.what.did)
        for began, _ in recorded.events.faults()
        if begin <= began.time <= end
    )


def _explaining_promotion(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str,
    exposed_by: str | None,
    span: tuple[int, int],
) -> Cause | None:
    """Return the promotion of another node that falls within a counterexample, if any."""
    promotions = Promotions(recorded)

    def promotion_replacing(old: str | None) -> tuple[int, str] | None:
        """Return the promotion that had replaced the primary `old` by `begin`, if any."""
        if old is None or not promotions.term_count_at(old, begin):
            return None
        found = promotions.other_primary(old, begin)
        return found if found is not None and found[0] >= span[0] else None

    found = promotion_replacing(acked_by)
    if found is None:
        new_terms = [
            (since, new)
            for since, new in promotions.between(acked_by, begin, end)
            if new != acked_by
            # otherwise the node was already the primary at `begin`
            or since > begin + PROMOTION_DETECTION_DELAY_NS
            # The harness sees a promotion late, but a reply of the new primary proves it.
            if since <= span[1] or new == exposed_by
        ]
        # The history does not show which of these failovers or restarts caused the violation.
        if len(new_terms) > 1:
            was_replaced = promotions.other_primary(acked_by, begin) is not None or any(
                new != acked_by for _, new in new_terms
            )
            kinds = "failovers or restarts" if was_replaced else "restarts"
            return Cause(f"after {len(new_terms)} {kinds} of the primary", new_terms[0][0])
        # The same node restarted. The fault that restarted it is the more informative cause.
        if new_terms and new_terms[0][1] == acked_by:
            return None
        found = new_terms[0] if new_terms else promotion_replacing(exposed_by)
    return None if found is None else Cause(f"after {found[1]} was promoted", found[0])


def _most_relevant_fault(
    faults: Sequence[FaultEvents], begin: int, node: str | None
) -> FaultEvents:
    """Return the first fault from `begin` on, preferring faults that hit `node`."""
    later = [each for each in faults if each[0].time >= begin] or list(faults)
    return next((each for each in later if node in _detail_values(each[0].what.did)), later[0])


def _is_active(healed: Event[FaultEnded] | None, time: int) -> bool:
    """Return whether a fault that has begun is still active at `time`."""
    return healed is None or (healed.ended or healed.time) >= time


def _detail_values(details: dict[str, Any]) -> list[Any]:
    """Return all values in a fault's details, which include the names of the affected nodes."""
    return [each for value in details.values()
            for each in (value if isinstance(value, list) else [value])]  # fmt: skip


def _describe_fault(
    began: Event[FaultBegan], healed: Event[FaultEnded] | None, begin: int, end: int
) -> Cause:
    """Return a fault as a clause that starts with `while` or `after`."""
    fault = began.what.fault
    active = healed is None or began.time < begin or healed.time > end
    conjunction = "while" if active and has_tag(fault, "lasting") else "after"
    return Cause(f"{conjunction} {describe_fault_action(fault, began.what.did).what}", began.time)
