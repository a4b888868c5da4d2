"""When a primary was down, and which node replaced it. Times are in ns."""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.intervals import Window, merged
from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.account.stops import stops_of
from harness.history.columns import OPEN
from harness.history.event_types.elections import FailoverAwaited
from harness.history.recorded import Recorded

MAX_GAP_NS: Final = 300_000_000  # polls may date the same outage this far apart


class PrimaryOutage(NamedTuple):
    """An interval in which a shard's primary was stopped, silent or isolated.

    It ends when the primary returns or is replaced, or with the run.

    Attributes:
        waits: What the run observed about a possible failover meanwhile.
        is_partitioned: Whether the primary kept running, and may have served clients.
    """

    node: str
    shard: str
    since: int
    until: int
    replaced_by: str | None
    waits: list[FailoverAwaited]
    is_partitioned: bool = False


def primary_outages(recorded: Recorded) -> list[PrimaryOutage]:
    """Return the outages of all primaries, in time order."""
    return recorded.derived(_derive)


def monitors_reason(waits: Iterable[FailoverAwaited], since: int, until: int) -> str | None:
    """Return the reason that the monitors reported for the longest part of an interval, if any."""
    durations = Counter[str]()
    for each in waits:
        if each.status.reason and each.since <= until and since <= each.until:
            durations[each.status.reason] += min(until, each.until) - max(since, each.since)
    return max(reversed(durations), key=durations.__getitem__, default=None)


def _derive(recorded: Recorded) -> list[PrimaryOutage]:
    primaries, found = Primaries.of(recorded), []
    all_waits = [event.what for event in recorded.events.of(FailoverAwaited)]
    for shard, terms in primaries.terms.items():
        vacant = [(r.since, r.until) for r in primaries.routes_to(None) if r.shard == shard]
        bounds: list[tuple[int, str | None]] = [*terms, (recorded.ended_at, None)]
        for (begin, node), (end, successor) in pairwise(bounds):
            assert node is not None
            waits = [each for each in all_waits if each.primary == node]
            stops = [(each.since, each.until) for each in stops_of(recorded, node)]
            down = [
                *vacant,
                *primaries.reported(node, None),
                *stops,
                *((each.since, each.until) for each in waits if each.excused != "unconfirmed"),
                *_isolations(recorded, node),
            ]
            in_term = ((max(a, begin), min(b, end)) for a, b in down if a < end and b > begin)
            spans = _merged_until(_returns(recorded, node, stops), in_term)
            for since, until in spans:
                is_last = until == spans[-1][1] and end - until <= PROMOTION_DETECTION_DELAY_NS
                during = [each for each in waits if each.since <= until and since <= each.until]
                new = successor if is_last else None
                is_stopped = any(a <= until and since <= b for a, b in stops)
                faults = Faults.of(recorded).possibly_active(since, until)
                is_cut = not is_stopped and any(each.blocked_process_links for each in faults)
                found.append(PrimaryOutage(node, shard, since, until, new, during, is_cut))
    return sorted(found, key=lambda each: each.since)


def _returns(recorded: Recorded, node: str, stops: Iterable[Window]) -> Iterator[int]:
    """Yield a node's first reply after each stop, unless a fault may still have isolated it."""
    isolating = Faults.of(recorded).where(lambda f: f.blocked_process_links or f.facts.is_opaque)
    for since, _ in stops:
        later = recorded.primary_table.between("began", since)
        served = later.where(lambda pair: pair.type == "ok" and pair.outcome.node == node)
        if served and not isolating.possibly_active(time := min(served.column("ended"))):
            yield time


def _merged_until(returns: Iterable[int], spans: Iterable[Window]) -> list[Window]:
    """Merge spans, but end each at the next return: polls and monitors notice a return late."""
    ends, by_end = [*sorted(returns), OPEN], defaultdict[int, list[Window]](list)
    for since, until in spans:
        end = ends[bisect_right(ends, since)]
        by_end[end].append((since, min(until, end)))
    return [span for end in sorted(by_end) for span in merged(by_end[end], MAX_GAP_NS)]


def _isolations(recorded: Recorded, node: str) -> Iterator[tuple[int, int]]:
    """Yield the partitions that left a node without a majority of the nodes."""
    found = recorded.record.found if recorded.record else None
    nodes = {each for shard in (found.shards if found else ()) for each in shard.nodes}
    for fault in Faults.of(recorded).effective():
        links = fault.blocked_links
        # This shape leaves the Sentinels or log replicas, and so the quorum, with the other nodes.
        peers = nodes.union(*links) if fault.details.get("kind") == "pair" else nodes
        cut = {each for each in peers if (each, node) in links or (node, each) in links}
        is_isolated = bool(cut) and 2 * len(cut) >= len(peers)
        if fault.details.get("kind") == "zone":  # the quorum is in the other zones
            is_isolated = node in fault.details.get("members", ())
        if is_isolated:
            yield fault.injected, fault.healed or recorded.ended_at
