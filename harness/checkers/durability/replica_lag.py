"""Since when a promoted replica may have lacked writes, according to a recorded history."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any, Final

from harness.history.events import Event, FaultBegan, FaultEnded, LagSeen
from harness.history.recorded import Recorded

CATCH_UP_NS: Final = 10**9  # for how long a replica counts as behind after a fault is healed


class ReplicaLag:
    """The lag of replicas over time. It comes from the lag that was sampled during the run, which
    covers every cause: partitions, pauses, kills, slow links, the user's own faults, and overload.
    For a target that reports no lag, it comes from the faults that hit the replica."""

    def __init__(self, recorded: Recorded) -> None:
        self._samples = [
            (time, {node: lags[i] for node, lags in event.what.behind.items()})
            for event in recorded.events.of(LagSeen)
            for i, time in enumerate(event.what.times)
        ]
        self._faults = [fault for fault in recorded.events.faults() if fault[0].happened]
        record = recorded.record
        volatile = record is not None and record.volatile is not None
        harms = record.asked.harms if volatile and record and record.asked else {}
        self._erasing = {kind for kind, harmed in harms.items() if "memory" in harmed}

    def behind_since(self, replica: str, primary: str, promoted_at: int) -> int:
        """Return the time, in ns, from which a replica was behind its primary until its promotion.
        That is `promoted_at` if it had caught up, and 0 if it may have lacked every write."""
        samples = self._samples[: bisect_left(self._samples, promoted_at, key=lambda s: s[0])]
        # A sample holds until the next one. A replica that does not reply has no known lag.
        since, lags = promoted_at, [(time, behind.get(replica)) for time, behind in samples]
        if all(lag is None for _, lag in lags):
            return self._disturbed_since(replica, primary, promoted_at)
        for time, lag in reversed(lags):
            if lag == 0:
                erased = since < promoted_at and self._was_erased(replica, time, promoted_at)
                return 0 if erased else since
            since = time
        return 0

    def _was_erased(self, replica: str, caught_up_at: int, promoted_at: int) -> bool:
        """Return whether a replica without persistence was killed after it last caught up."""
        return any(
            began.what.fault in self._erasing
            and caught_up_at <= began.time < promoted_at
            and replica in (began.what.did.get("nodes") or [began.what.did.get("node")])
            for began, _ in self._faults
        )

    def _disturbed_since(self, replica: str, primary: str, promoted_at: int) -> int:
        """Return the start of the overlapping faults that hit a replica until its promotion."""
        since = promoted_at
        for began, ended in sorted(self._faults, key=lambda fault: -fault[0].time):
            healed_at = promoted_at if ended is None else (ended.ended or ended.time)
            if began.time < since <= healed_at + CATCH_UP_NS:
                since = began.time if _hits(began, ended, replica, primary) else since
        return since


def _hits(
    began: Event[FaultBegan], ended: Event[FaultEnded] | None, replica: str, primary: str
) -> bool:
    """Return whether a fault acted on a replica, or on its link to the primary."""
    if ended is not None and "by_link" in ended.what.effect:
        return any(
            {*link.split(">")} == {replica, primary} for link in ended.what.effect["by_link"]
        )
    return replica in _strings(began.what.did)


def _strings(value: Any) -> Iterator[str]:
    """Yield the strings in a JSON value. Each kind of fault names its victims in its own fields."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        yield from _strings([*value, *value.values()])
    elif isinstance(value, list | tuple):
        for each in value:
            yield from _strings(each)
