"""The partitions that put an application's processes on both sides."""

from collections.abc import Iterator
from typing import NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.history.columns import OPEN
from harness.history.recorded import Recorded


class Split(NamedTuple):
    """A period in which some of the application's processes were cut off from some servers.

    Attributes:
        served_since: From when the larger side had a primary for each shard, so that a failure may
            only show that a process was on the smaller side; OPEN if it never had.
    """

    began: int
    served_since: int
    healed: int


def splits(recorded: Recorded) -> Iterator[Split]:
    failovers = Primaries.of(recorded).failovers
    for fault in Faults.of(recorded):
        if sides := fault.details.get("sides"):
            healed = OPEN if fault.healed is None else fault.healed
            during = [each for each in failovers if fault.began <= each.time < healed]
            replacements = [
                min((each.time for each in during if each.old == primary), default=OPEN)
                for primary in fault.details["primaries"]
                if primary in sides[0]["servers"]
            ]
            yield Split(fault.began, max(replacements, default=fault.began), healed)
