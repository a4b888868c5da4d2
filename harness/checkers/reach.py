"""What the faults of real disks and clocks did not reach, according to their recorded effects."""

from __future__ import annotations

from collections.abc import Iterator

from harness.history.events import FaultEnded
from harness.history.recorded import Recorded
from harness.history.sentences import listed

MAX_REASONS = 3


def bypassed_disks(recorded: Recorded) -> Iterator[str]:
    """Yield why the verdict is unknown if a power loss could not undo unsynced writes."""
    ends = [e.what for e in recorded.events.of(FaultEnded) if e.what.effect.get("bypassed")]
    if ends:
        faults = listed(sorted({end.fault for end in ends}))
        reasons = list(dict.fromkeys(why for end in ends for why in end.effect["bypassed"]))
        yield (
            f"the fault {faults} could not discard unsynced writes, because the harness could not "
            f"track which data was synced to disk ({', '.join(reasons[:MAX_REASONS])})"
        )


def unaffected_clocks(recorded: Recorded) -> Iterator[str]:
    """Yield a warning if clock faults hit servers whose monotonic clock is the CPU's counter."""
    ends = [e.what for e in recorded.events.of(FaultEnded) if "monotonic_clock" in e.what.effect]
    if ends:
        faults = listed(sorted({end.fault for end in ends}))
        nodes = listed(sorted({end.effect["node"] for end in ends}))
        clocks = listed(sorted({end.effect["monotonic_clock"].partition(" @")[0] for end in ends}))
        yield (
            f"{faults} affected only the wall clock of {nodes}: the server reads its monotonic "
            f"clock directly from the CPU's counter ({clocks}), which clock faults cannot change"
        )
