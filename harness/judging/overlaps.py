"""Warns about faults that were planned to overlap, but never did."""

from __future__ import annotations

from collections.abc import Iterator

from harness.account.faults import Faults
from harness.history.fault_timeline import ENDED_AFTER_MS, FaultSpan
from harness.history.record import PlannedFault, RunRecord
from harness.history.recorded import Recorded
from harness.spec import ALL


def missed_overlaps(recorded: Recorded, record: RunRecord) -> Iterator[str]:
    """Yield a warning for each two kinds of fault of which no planned overlap occurred.

    A fault counts until its observed end, not until the upper bound that excuses use.
    """
    if record.spec.nemesis == ALL:  # the user asked for no particular combination
        return
    spans = {each.number: each for each in Faults.of(recorded).injected()}
    injected = [(each, spans[n]) for n, each in enumerate(record.plan) if n in spans]
    missed: dict[frozenset[str], tuple[str, str]] = {}
    overlapped: set[frozenset[str]] = set()
    for position, (planned, first) in enumerate(injected):
        for later in range(position + 1, len(injected)):
            next_planned, second = injected[later]
            if next_planned.at_s >= _planned_end_s(planned, first):
                break  # a plan is in order of time
            kinds = frozenset((first.fault, second.fault))
            if first.ended is None or second.began < first.ended:
                overlapped.add(kinds)
            else:
                missed.setdefault(kinds, (first.fault, second.fault))
    for kinds, (earlier_kind, later_kind) in missed.items():
        if kinds not in overlapped:
            yield (
                f"the faults {earlier_kind} and {later_kind} were planned to overlap, but never "
                f"did: {earlier_kind} was over before {later_kind} began, so the run did not test "
                "their combination"
            )


def _planned_end_s(planned: PlannedFault, span: FaultSpan) -> float:
    """Return when a fault was planned to end. A fault such as a restart ends with its injection."""
    if span.ended != span.injected or ENDED_AFTER_MS in span.effect:
        return planned.until_s
    return min(planned.until_s, planned.at_s + (span.injected - span.began) / 1e9)
