"""Bounds the outages that may have occurred while the clients' attempts were not observed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from harness.checkers.health.outages import Outages, Window
from harness.history.attempts import Attempt
from harness.history.client_activity import ClientActivity, unobserved_attempts
from harness.history.observations import BlindSpot
from harness.history.recorded import Recorded


def longest_possible_outage_ns(
    blind: Window, attempts: Sequence[Attempt], observed: Outages, retry_ns: int
) -> int:
    """Return the longest outage that results if clients kept trying throughout an interval.

    Args:
        observed: The known outages, which the interval may extend or join.
        retry_ns: The longest pause between two attempts that belong to one outage.
    """
    since, until = blind
    for began, ended in observed.windows:
        if began <= blind[1] + retry_ns and ended >= blind[0] - retry_ns:
            since, until = min(since, began), max(until, ended)
    successes = sorted(e.ended for e in attempts if e.ok and since < e.ended <= until + retry_ns)
    return max(b - a for a, b in pairwise([since, *successes, until]) if a < until)


def shard_of_node(recorded: Recorded, node: str) -> str | None:
    found = recorded.record.found if recorded.record is not None else None
    shards = found.shards if found is not None else ()
    return next((shard.name for shard in shards if node in shard.nodes), None)


def blind_spots_of_earlier_releases(recorded: Recorded) -> Iterator[BlindSpot]:
    """Yield the unobserved refusals of a stored run that recorded only when they began."""
    for event in recorded.events.of(ClientActivity):
        for node, since in event.what.unobserved.items():
            ends = [
                start
                for other, spans in event.what.writes.items()
                if shard_of_node(recorded, other) == shard_of_node(recorded, node)
                for start, _ in spans
            ]
            healed = [e.time for began, e in recorded.events.faults() if e and began.time <= since]
            ends.append(max(healed, default=0))
            until = min((end for end in ends if end > since), default=None)
            yield unobserved_attempts(node, since, until)
