"""Estimates when a violation had arisen, which may be long before the run showed it.

The estimate only chooses which shorter run is tried first, and is never reported.
"""

from harness.account.service_end import faults_that_ended_service, node_ends
from harness.campaigns.outcome import Signature
from harness.campaigns.unexpected import design_of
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
        last = max((each.done or each.invoke).time for each in generated)
        times += [violation.end_ns] if violation.end_ns <= last else []
    found = cause_of(violation, recorded)
    if found.write is not None and found.write.is_lost:
        # The final reads of a shorter run will show the loss just as well.
        written = found.write.written.answered
        times += [max(written, each.onset) for each in found.cause.events[:1]]
    if not violation.operations and not times:
        # A failed recovery is only established at the end of the run.
        faults = [
            *faults_that_ended_service(recorded)[-1:],
            *(e.fault for e in node_ends(recorded)),
        ]
        times += [each.began for each in faults]
    return times
