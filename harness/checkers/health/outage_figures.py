"""States the bounds of write outages, in the same words and fields for every check."""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final

from harness.account.outages import MIN_OUTAGE_NS, Outage
from harness.account.write_outages import WriteOutages

MAX_STORED_OUTAGES: Final = 1000


def bounds_s(outages: Sequence[Outage]) -> tuple[float, float | None]:
    """Return the bounds of the longest outage in seconds, rounded outwards to a microsecond."""
    at_least = max((each.at_least for each in outages), default=0) // 1000 / 1e6
    if any(each.at_most is None for each in outages):
        return at_least, None
    return at_least, math.ceil(max((e.at_most or 0 for e in outages), default=0) / 1000) / 1e6


def format_bounds(at_least_s: float, at_most_s: float | None) -> str:
    if at_most_s is None:
        return f"at least {at_least_s:.3f} s"
    return f"{at_least_s:.3f} to {at_most_s:.3f} s"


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


def longest_observed_s(outages: Iterable[Outage]) -> float:
    return max((each.observed for each in outages), default=0) / 1e9


def describe_longest(writes: WriteOutages, limit_ns: float = math.inf) -> str:
    """Return a clause about the longest outage; empty if there was no outage.

    One client's outage, and the time that clients waited, are added if they are much longer, or if
    only they exceed the limit.
    """

    def is_notable(ns: int, stated_ns: int) -> bool:
        return ns >= stated_ns + MIN_OUTAGE_NS or ns > limit_ns >= stated_ns

    def lasted(outages: Sequence[Outage]) -> str:
        text = f"lasted {format_bounds(*bounds_s(outages))}"
        waited = max(each.proven for each in outages)
        if is_notable(waited, max(each.at_least for each in outages)):
            text += f" ({waited / 1e9:.3f} s with the wait for replies)"
        return text

    clauses, stated_ns = [], 0
    if found := list(writes.of_database()):
        shard, worst = max(found, key=lambda each: each[1].proven)
        where, stated_ns = f"in {shard} " if shard else "", worst.proven
        clauses.append(f"the longest write outage {where}{lasted([each for _, each in found])}")
    if found := list(writes.of_clients()):
        client, worst = max(found, key=lambda each: each[1].proven)
        if is_notable(worst.proven, stated_ns):
            clauses.append(f"the longest write outage of {client} {lasted([worst])}")
    return ", and ".join(clauses)
