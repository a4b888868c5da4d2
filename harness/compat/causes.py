"""The function `harness.judging.causes.cause` of earlier releases, which stories have replaced."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from harness.history.recorded import Recorded
from harness.judging.causes import notable_fault, promotions_during
from harness.judging.story_wording import fault_clause


class Cause(NamedTuple):
    """A clause such as `after n2 was promoted`, its time in ns, and the new primary, if any."""

    clause: str
    time: int
    promoted: str | None = None


def likely_cause(
    recorded: Recorded,
    begin: int,
    end: int,
    acked_by: str | None = None,
    exposed_by: str | None = None,
    *,
    timed: bool = False,
    span: tuple[int, int] | None = None,
    nodes: Sequence[str] = (),
) -> Cause | None:
    """Return the first promotion, or else the most notable fault, between two times."""
    if acked_by is not None and not timed:
        during = begin, (span or (begin, end))[1]
        for each in promotions_during(recorded, during, end, acked_by, exposed_by):
            return Cause(f"after {each.new} was promoted", each.time, each.new)
    fault = notable_fault(recorded, begin, end, acked_by, timed=timed, nodes=nodes)
    if fault is None:
        return None
    return Cause(fault_clause(fault, begin, end), fault.began, fault.promoted)
