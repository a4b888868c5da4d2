"""The checks `session-state` and `connection-leak`: what a client's reconnections leave behind."""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from statistics import median_low
from typing import Any, Final

from harness.checkers.verdict import Verdict
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.result import UNTESTED
from harness.plugins.applications.checking.symptoms.base import ClientCheck, Symptom, secs, symptom
from harness.plugins.applications.checking.symptoms.recovery import (
    MAX_GRACE_NS,
    SHUTDOWN_NS,
    Recovery,
)
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.history.session_continuity import SESSIONS, SessionContinuity

MIN_INCREASES: Final = 3  # a pool commonly grows during the first faults
_TOO_FEW_FAULTS: Final = f"a leak is visible only in a run with at least {MIN_INCREASES} faults"


class _ContinuityCheck(ClientCheck):
    """A client-side check that also reads the summary of the reconnections."""

    _summary = SessionContinuity()

    def applies_to(self, recorded: Recorded) -> bool:
        return bool(recorded.events.of(SessionContinuity))

    def check(self, recorded: Recorded, /) -> Verdict:
        summaries = (event.what for event in recorded.events.of(SessionContinuity))
        self._summary = next(summaries, SessionContinuity())
        return super().check(recorded)


class SessionState(_ContinuityCheck):
    """Checks that a client does not continue on a new connection without the old one's state."""

    section = "lost-session-state"
    limited_by = SESSIONS

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        for lost in self._summary.lost:
            if not any(fault.since <= lost.ended for fault in recovery.faults):
                continue
            sentence = (
                f"after a reconnection, the client {lost.what} (connection {lost.successor}, "
                f"after connection {lost.connection} broke at {secs(lost.ended)})"
            )
            # A connection that appears much later is more likely to have a purpose of its own.
            is_prompt = recovery.working_ns(lost.ended, lost.resumed) <= MAX_GRACE_NS
            unless = f"connection {lost.successor} has a purpose of its own"
            yield symptom(sentence, lost.ended, 0, proven=lost.harmed and is_prompt, unless=unless)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return f"no loss of {self._examined()} was seen after a reconnection"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return {"examined": self._examined()}

    def _examined(self) -> str:
        if self._summary.follows_tracking:
            return "SELECT, WATCH, MULTI, SUBSCRIBE or TRACKING"
        return "SELECT, WATCH, MULTI or SUBSCRIBE"


class ConnectionLeak(_ContinuityCheck):
    """Warns if connections accumulate with each fault. A pool below its limit does that too."""

    section = "connection-leak"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        starts = _fault_starts(recovery)
        levels = [self._settled_count(*span) for span in pairwise([0, *starts, recovery.until])]
        # An exiting program closes even leaked connections. One that runs on had not leaked them.
        closed_on_exit = self._count_at(recovery.until - SHUTDOWN_NS) > 0
        while closed_on_exit and levels[1:] and not levels[-1]:
            levels.pop()
        rises = [after > before for before, after in pairwise(levels)]
        is_steady = sum(rises) >= max(MIN_INCREASES, len(rises) / 2) and any(rises[-2:])
        if is_steady and levels[-1] - levels[0] >= sum(rises):
            sentence = (
                f"open connections grew from {levels[0]} to {levels[-1]}, with an increase after "
                f"{sum(rises)} of {len(rises)} faults; a pool that is still growing looks the same"
            )
            yield symptom(sentence, starts[0], recovery.until - starts[0], proven=False)

    def _settled_count(self, since: int, until: int) -> int:
        """Return the median number of connections in the last third of an interval."""
        times = (until - (until - since) * step // 27 for step in range(1, 10))
        return median_low(map(self._count_at, times))

    def _count_at(self, time: int) -> int:
        samples = self._summary.open_connections
        index = bisect_left(samples, (time, 0))
        return samples[index - 1][1] if index else 0

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> int:
        return len(_fault_starts(recovery)) // MIN_INCREASES

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "open connections did not accumulate with the faults"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return {UNTESTED: _TOO_FEW_FAULTS} if len(_fault_starts(recovery)) < MIN_INCREASES else {}


def _fault_starts(recovery: Recovery) -> list[int]:
    """Return the start times of the faults that began while the application ran."""
    return sorted(fault.since for fault in recovery.faults if fault.since < recovery.until)
