"""When the polls of replication lag prove that a replica had all its primary's data.

Times are in ns.
"""

from itertools import pairwise
from typing import Final

from harness.account.intervals import Window
from harness.history.events import LagSeen
from harness.history.recorded import Recorded

# The longest time between two polls of the lag, of which an unchanged one is not recorded.
SIMULATED_POLL_GAP_NS: Final = 1_500_000_000
REAL_POLL_GAP_NS: Final = 5_000_000_000


class ReplicaLag:
    """The intervals in which each replica was seen without lag.

    Attributes:
        poll_gap: The longest time between two polls in this run's environment.
    """

    def __init__(self, recorded: Recorded) -> None:
        is_simulated = recorded.record is not None and recorded.record.environment.simulated
        self.poll_gap = SIMULATED_POLL_GAP_NS if is_simulated else REAL_POLL_GAP_NS
        events = [each.what for each in recorded.events.of(LagSeen)]
        ends = dict(pairwise(time for each in events for time in each.times))
        self._in_sync: dict[str | None, list[Window]] = {}
        for event in events:
            for node, lags in event.behind.items():
                samples = zip(event.times, lags, strict=True)
                found = ((time, ends.get(time, time)) for time, lag in samples if lag == 0)
                self._in_sync.setdefault(node, []).extend(found)

    @classmethod
    def of(cls, recorded: Recorded) -> ReplicaLag:
        return recorded.derived(cls)

    def caught_up_by(self, node: str | None, after: float) -> float:
        """Return by when a replica had certainly received what its primary had at a time, or inf.

        A sample has the time at which its poll began, and the replies arrive later.
        """
        polls = (since for since, _ in self._in_sync.get(node, ()) if since >= after)
        return min(polls, default=float("inf")) + self.poll_gap
