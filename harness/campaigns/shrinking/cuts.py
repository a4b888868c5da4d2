"""Shortens a real run without fixing its operations, by dropping faults and ending it earlier.

On real servers, a recorded operation rarely meets the same state twice, whereas a generated
workload provokes the same violation again. A trial also takes as long as its run, so a cut makes
every later trial cheaper. These functions only propose candidates; `steps.minimize_real` runs them.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from harness.campaigns.shrinking.candidates import Candidate
from harness.history.record import PlannedFault

MARGIN_S: Final = 1.0  # another trial may need this much longer to reach the same violation
LEAD_IN_S: Final = 1.0  # the traffic before a fault that was moved to an earlier time
MAX_LENGTH_RATIO: Final = 0.8  # a run that keeps more of its length is not worth two trials


def cuts(run: Candidate, onset_s: float | None) -> list[Candidate]:
    """Return shorter versions of a run that may still fail, the shortest first.

    The obvious cut ends soon after the onset. Longer cuts follow, in case the violation needs more
    time or more faults than it seemed to. If the onset is late, the obvious cut is expensive, so
    its last faults are first tried alone. If it is unknown or in the second half, the run is also
    cut after its first faults, since a check need not report the earliest of many violations.

    Args:
        onset_s: When the violation had arisen; None if that is unknown.
    """
    limit_s, found, shortest_s = run.spec.time_limit_s, list[Candidate](), 0.0
    if onset_s is not None:
        obvious = ended_after(run, onset_s)
        found.append(obvious)
        if groups := _overlapping_groups(obvious.faults):
            alone = _with_lead_in(replace(obvious, faults=groups[-1]), LEAD_IN_S)
            found += [alone] if 2 * _length(alone) <= _length(obvious) else []
        if 2 * _length(obvious) <= limit_s:
            shortest_s = _length(obvious) / MAX_LENGTH_RATIO
    # Doubling keeps the total cost of these cuts below twice that of the longest.
    for group in _overlapping_groups(run.faults):
        prefix = ended_after(run, _healed_at(group), last_fault_s=group[-1].at_s)
        if _length(prefix) >= shortest_s:
            found.append(prefix)
            shortest_s = 2 * _length(prefix)
    return sorted((each for each in found if is_much_shorter(each, run)), key=_length)


def ended_after(run: Candidate, time_s: float, *, last_fault_s: float | None = None) -> Candidate:
    """Return the run without the faults that begin after `time_s`, and ending `MARGIN_S` later.

    A fault that is still active then is healed at the new end.
    """
    limit_s = min(run.spec.time_limit_s, math.ceil(10 * (time_s + MARGIN_S)) / 10)
    if limit_s == run.spec.time_limit_s:
        return run
    last_s = time_s if last_fault_s is None else last_fault_s
    faults = (replace(f, until_s=min(f.until_s, limit_s)) for f in run.faults if f.at_s <= last_s)
    operations = run.operations and tuple(each for each in run.operations if each.at_s < limit_s)
    return Candidate(replace(run.spec, time_limit_s=limit_s), tuple(faults), operations)


def with_only(run: Candidate, faults: Sequence[PlannedFault]) -> Candidate:
    """Return the run with only these faults, and as much time after the last as it had before."""
    if not faults:
        return replace(run, faults=())
    tail_s = max(0.0, run.spec.time_limit_s - _healed_at(run.faults) - MARGIN_S)
    return ended_after(replace(run, faults=tuple(faults)), _healed_at(faults) + tail_s)


def compacted(run: Candidate) -> Iterator[Candidate]:
    """Yield versions of a run with less traffic before and between its faults, the shortest first.

    Some violations need much data, for example to trigger a snapshot, so the traffic grows.
    """
    lead_in_s = LEAD_IN_S
    while is_much_shorter(shorter := _with_lead_in(run, lead_in_s), run):
        yield shorter
        lead_in_s *= 3


def _with_lead_in(run: Candidate, lead_in_s: float) -> Candidate:
    """Return the run with at most `lead_in_s` of fault-free time before each fault."""
    if run.operations is not None:  # they would no longer meet the same faults
        return run
    faults, saved_s, healed_s = list[PlannedFault](), 0.0, 0.0
    for group in _overlapping_groups(run.faults):
        # A requested failover may be planned after the time limit.
        saved_s += max(0.0, min(group[0].at_s, run.spec.time_limit_s) - healed_s - lead_in_s)
        healed_s = _healed_at(group)
        faults += (
            replace(f, at_s=round(f.at_s - saved_s, 6), until_s=round(f.until_s - saved_s, 6))
            for f in group
        )
    spec = replace(run.spec, time_limit_s=round(run.spec.time_limit_s - saved_s, 6))
    return Candidate(spec, tuple(faults), None)


def is_much_shorter(candidate: Candidate, run: Candidate) -> bool:
    return _length(candidate) <= MAX_LENGTH_RATIO * _length(run)


def _overlapping_groups(faults: Sequence[PlannedFault]) -> list[tuple[PlannedFault, ...]]:
    """Split the faults, in order of time, at each moment at which none is active."""
    groups: list[tuple[PlannedFault, ...]] = []
    for fault in sorted(faults, key=lambda each: each.at_s):
        if groups and fault.at_s < _healed_at(groups[-1]):
            groups[-1] += (fault,)
        else:
            groups.append((fault,))
    return groups


def _healed_at(faults: Sequence[PlannedFault]) -> float:
    return max(each.until_s for each in faults)


def _length(run: Candidate) -> float:
    return run.spec.time_limit_s
