"""Stores the bounds of write outages, in the same fields for every check."""

import math
from collections.abc import Sequence
from typing import Any, Final

from harness.account.outages import Outage
from harness.account.write_outages import WriteOutages

MAX_STORED_OUTAGES: Final = 1000


def bounds_s(outages: Sequence[Outage]) -> tuple[float, float | None]:
    """Return the bounds of the longest outage in seconds, rounded outwards to a microsecond."""
    at_least = max((each.at_least for each in outages), default=0) // 1000 / 1e6
    if any(each.at_most is None for each in outages):
        return at_least, None
    return at_least, math.ceil(max((e.at_most or 0 for e in outages), default=0) / 1000) / 1e6


def longest_bounds(writes: WriteOutages) -> dict[str, Any]:
    """Return the evidence on the longest outage of the database or of a shard."""
    at_least_s, at_most_s = bounds_s([each for _, each in writes.of_database()])
    return {"longest_outage_at_least_s": at_least_s, "longest_outage_at_most_s": at_most_s}


def listed_outages(writes: WriteOutages) -> list[dict[str, Any]]:
    """Return the evidence on the longest outages, in time order."""
    longest = sorted(writes.of_database(), key=lambda each: -max(each[1].observed, each[1].proven))
    listed = []
    for shard, outage in sorted(longest[:MAX_STORED_OUTAGES], key=lambda each: each[1].since):
        at_least_s, at_most_s = bounds_s([outage])
        listed.append(
            {"from": outage.since, "to": outage.until}
            | {"at_least_s": at_least_s, "at_most_s": at_most_s}
            | ({"shard": shard} if shard else {})
        )
    return listed
