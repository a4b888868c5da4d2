"""Warns about faults that were planned to overlap, but never did."""

from collections.abc import Iterator

from harness.account.faults import Faults
from harness.history.fault_timeline import FaultSpan
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.spec import ALL


def missed_overlaps(recorded: Recorded, record: RunRecord) -> Iterator[str]:
    """Yield a warning for each two kinds of fault of which no planned overlap occurred.

    A fault counts until its observed end, not until the upper bound that excuses use. Faults
    without an effect are left out, because the check `coverage` reports those.
    """
    if record.spec.nemesis == ALL:  # the user asked for no particular combination
        return
    if record.spec.is_background:  # the plan only records the faults that the user requested
        return
    spans = {each.number: each for each in Faults.of(recorded).effective()}
    injected = [(each, spans[n]) for n, each in enumerate(record.plan) if n in spans]
    missed: dict[frozenset[str], tuple[FaultSpan, FaultSpan]] = {}
    overlapped: set[frozenset[str]] = set()
    for position, (planned, first) in enumerate(injected):
        # Injections run one at a time, so nothing can overlap a fault such as a restart.
        if first.ended == first.injected and first.reported_end is None:
            continue
        for later in range(position + 1, len(injected)):
            next_planned, second = injected[later]
            if next_planned.at_s >= planned.until_s:
                break  # a plan is in order of time
            kinds = frozenset((first.fault, second.fault))
            active_from = second.injected if second.ends_by_itself else second.began
            if first.ended is None or active_from < first.ended:
                overlapped.add(kinds)
            else:
                missed.setdefault(kinds, (first, second))
    yield from (_warning(*pair) for kinds, pair in missed.items() if kinds not in overlapped)


def _warning(first: FaultSpan, second: FaultSpan) -> str:
    remedy = (
        f"make {first.fault} last longer, or start {second.fault} sooner with --interval or --plan"
    )
    if first.ends_by_itself and second.ends_by_itself and first.victims & second.victims:
        remedy = f"give them different victims, {remedy}"  # a server runs one save at a time
    return (
        f"the faults {first.fault} and {second.fault} were planned to overlap, but never did: "
        f"{first.fault} was over before {second.fault} began, so the run did not test their "
        f"combination; {remedy}"
    )
