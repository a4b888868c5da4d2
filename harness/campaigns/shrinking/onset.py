"""Estimates when a violation had arisen, which may be long before the run showed it.

The estimate only chooses which shorter run is tried first, and is never reported.
"""

from __future__ import annotations

from collections.abc import Sequence

from harness.campaigns.outcome import Signature
from harness.campaigns.unexpected import design_of
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.missing_writes import cause_of
from harness.judging.violations import Violation


def earliest_onset_s(checked: CheckedRun, violation: Violation) -> float | None:
    """Return the earliest onset among the violations like this one; None if none is known."""
    wanted, design = Signature.of_any_cause(violation), design_of(violation, checked)
    similar = [
        each
        for each in failures(checked.results, checked.recorded)
        if wanted.matches(Signature.of(each)) and design_of(each, checked) is design
    ]
    times = [time for each in similar for time in _onsets(each, checked.recorded)]
    return max(0.0, min(times) / 1e9) if times else None


def _onsets(violation: Violation, recorded: Recorded) -> list[int]:
    """Return the times, in ns, after which the rest of the run seems not to be needed."""
    final = recorded.final_index
    generated = [p for p in recorded.pairs if final is None or p.invoke.index < final]
    times = []
    if generated and violation.end_ns is not None:
        last = max(each.outcome.time for each in generated)
        times += [violation.end_ns] if violation.end_ns <= last else []
    found = cause_of(violation, recorded)
    if found.write is not None and found.write.is_lost:
        # The final reads of a shorter run will show the loss just as well.
        written = found.write.written.answered
        times += [max(written, each.time) for each in found.cause.events[:1]]
    if not violation.operations and (ended := service_ended_at(generated)) is not None:
        times.append(ended)  # a failed recovery is only established at the end of the run
    return times


def service_ended_at(pairs: Sequence[Pair]) -> int | None:
    """Return when an operation first failed after the last success; None if none did.

    The last success would be too early, because it may precede the fault that ended the service.
    """
    served = max((each.invoke.time for each in pairs if each.type == "ok"), default=-1)
    return min((each.outcome.time for each in pairs if each.invoke.time > served), default=None)
