"""Decides whether an overloaded machine, and not the database, may have caused a missed deadline.

The harness's own scheduling delay is the evidence. While the harness is stalled, it neither sends
requests nor receives replies, and local servers compete for the same CPUs. A broken route to the
servers, such as a port-forward, likewise excuses the deadlines that were missed meanwhile.
"""

import math
from bisect import bisect_left, bisect_right
from typing import Final

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import ACCESS, LOGIN, TIMING, BlindSpot, StallsSeen
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason

# If the harness stalls for more than this share of a wait, the wait's timeout proves nothing.
MAX_STALLED_SHARE: Final = 0.1
# A run counts as overloaded if the harness stalled for this share of it, and at least this long.
OVERLOADED_SHARE: Final = 0.25
MIN_OVERLOAD_NS: Final = 2 * 10**9


class Stalls:
    """The scheduling delays of a run. Simulated runs have none."""

    def __init__(self, recorded: Recorded) -> None:
        self._stalls = [each for e in recorded.events.of(StallsSeen) for each in e.what.stalls]
        self._gaps = [e.what for e in recorded.events.of(BlindSpot) if e.what.observation == ACCESS]
        self._gaps.sort(key=lambda gap: gap.since or 0)
        self._clients_until = recorded.clients_stopped_at

    def within(self, since: int, until: int) -> int:
        """Return how long the harness was stalled during an interval, in ns."""
        first = bisect_right(self._stalls, since, key=lambda each: each.until)
        end = bisect_left(self._stalls, until, key=lambda each: each.since)
        return sum(min(s.until, until) - max(s.since, since) for s in self._stalls[first:end])

    def excuse(
        self, verdict: Verdict, since: int, until: int, late_ns: float | None = None
    ) -> Verdict:
        """Return the verdict on a missed deadline, made unknown if stalls can explain the miss.

        Args:
            since, until: The interval that took too long.
            late_ns: By how much the deadline was missed; None if the harness stopped waiting.
        """
        verdict = self.excuse_lost_access(verdict, since, until, late_ns)
        margin_ns = (until - since) * MAX_STALLED_SHARE if late_ns is None else late_ns
        stalled_ns = self.within(since, until)
        if verdict.valid is not False or not stalled_ns or stalled_ns < margin_ns:
            return verdict
        why = f"{self._describe(since, until)}, which may explain this: {verdict.why}"
        return replace(verdict, valid=UNKNOWN, why=why, reasons=(Reason.OVERLOAD,))

    def excuse_lost_access(
        self, verdict: Verdict, since: int, until: int, late_ns: float | None = None
    ) -> Verdict:
        """Like `excuse`, for a broken route. A failure at the interval's end always counts."""
        margin_ns = min((until - since) * MAX_STALLED_SHARE, late_ns or math.inf)
        is_exact = False
        if late_ns and all(gap.where == LOGIN for gap in self._gaps):
            # Tokens are renewed when clients reconnect, so most outages end with a short refusal.
            is_exact, margin_ns = True, late_ns
        counted_until = since  # the gaps of several routes may overlap
        for gap in self._gaps if verdict.valid is False else ():
            start, end = max(since, gap.since or since), min(until, gap.until or until)
            margin_ns -= max(0, end - max(start, counted_until))
            counted_until = max(counted_until, end)
            if start <= end and (margin_ns <= 0 or (end == until and not is_exact)):
                why = f"{gap.what}, which may explain this: {verdict.why}"
                return replace(verdict, valid=UNKNOWN, why=why, reasons=(Reason.BLIND_SPOT,))
        return verdict

    def overload(self) -> str | None:
        """Describe the overload while the clients ran, or return None if there was none."""
        until = self._clients_until
        if self.within(0, until) < max(MIN_OVERLOAD_NS, until * OVERLOADED_SHARE):
            return None
        return self._describe(0, until)

    def blind_spots(self) -> list[BlindSpot]:
        """Return the stalls while the clients ran, the longest first.

        Even a short stall may hide the beginning or the end of an outage.
        """
        stalls = [each for each in self._stalls if 0 <= each.since < self._clients_until]
        return [
            BlindSpot(
                observation=TIMING,
                what=(
                    "the machine was overloaded: the harness observed nothing from "
                    f"{each.since / 1e9:.2f} s to {each.until / 1e9:.2f} s"
                ),
                since=each.since,
                until=each.until,
            )
            for each in sorted(stalls, key=lambda each: each.since - each.until)
        ]

    def _describe(self, since: int, until: int) -> str:
        return (
            "the machine was overloaded (the harness was stalled for "
            f"{self.within(since, until) / 1e9:.1f} of {(until - since) / 1e9:.1f} s)"
        )
