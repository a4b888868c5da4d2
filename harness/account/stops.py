"""When a process was killed or paused, or had crashed. Times are in ns.

Only the start of a stop is proven, and its end may include the restart. For periods throughout
which a process was provably stopped, use `Faults.certainly_stopped`.
"""

from collections.abc import Iterator
from typing import NamedTuple

from harness.account.faults import Faults
from harness.history.events import ProcessEnded
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded


class Stop(NamedTuple):
    """A process had stopped by `since`. `until` is its known return, or else equals `since`."""

    since: int
    until: int
    is_pause: bool = False


def stops_of(recorded: Recorded, node: str | None) -> Iterator[Stop]:
    """Yield the proven stops of a process, in any order."""
    for fault in Faults.of(recorded).effective().on(node):
        if (since := _stopped_at(fault)) is not None:
            is_back = fault.facts.has("restarts") and not fault.facts.has("down")
            is_pause = fault.facts.has("paused")
            # A resumed process replies at once, whereas healing waits for a restarted process.
            healed = fault.healing if is_pause else fault.healed
            yield Stop(since, fault.injected if is_back else healed or recorded.ended_at, is_pause)
    for event in recorded.events.of(ProcessEnded):
        if event.what.process == node and event.what.at is not None:
            yield Stop(event.what.at, event.what.at)


def _stopped_at(fault: FaultSpan) -> int | None:
    """Return when a fault stopped its victims; None if it did not, or at an unknown time."""
    facts = fault.facts
    if facts.has("kills-when-healed"):
        return fault.healing
    if facts.has("down", "paused", "replaced"):
        return fault.injected
    if facts.has("restarts"):  # the injection begins with the kill, and includes the restart
        away_ms = fault.effect.get("away_ms")
        return (
            fault.began
            if away_ms is None
            else max(fault.began, fault.injected - int(away_ms * 1e6))
        )
    return fault.injected if facts.has("kills-when-injected") else None
