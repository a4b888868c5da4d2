"""Computes the rows ("lanes") that a report draws along its time axis.

The lanes show lost writes, outages, faults, node roles and replication lag. The page's script draws
them below the latency plot. Times are in µs since the clients started, like the times of the page's
operations.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, chain, pairwise
from typing import Any, Final, NotRequired, TypedDict

import msgspec

from harness.account.faults import Faults
from harness.account.intervals import long_gaps
from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.account.service import POLL_DELAY_NS
from harness.checkers.health.longest_outage import (
    DETAILS,
    LONGEST_OUTAGE,
    SECONDS,
    describe_outage,
    format_outage,
)
from harness.history.event_types.observations import LongComputation
from harness.history.events import LagSeen
from harness.history.evidence import conforming
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.downtime import down_intervals, subtract_intervals
from harness.wording import sentences
from harness.wording.details import format_grudge

# Lost writes that are further apart than this fraction of the run are drawn as separate bars.
LOSS_GAP_FRACTION: Final = 0.03

# A node is not drawn as the primary across a longer gap between its replies, because it may have
# been demoted in the meantime.
MAX_REPLY_GAP_NS: Final = 500_000_000
# An outage in the evidence of a check, in ns.
_Interval = TypedDict("_Interval", {"from": int, "to": int, "shard": NotRequired[str | None]})


class _Start(TypedDict):
    at_s: float


class Period(msgspec.Struct, kw_only=True):
    """A time interval that is drawn as a bar in a row of the time axis.

    Attributes:
        kind: `lost`, `outage` or `fault`. In a node's row: `primary` (clients were routed to the
            node), `claims` (it reported the primary role, but clients were not routed to it) or
            `restart` (an instant).
        sentence: The full description of the interval.
        labels: Alternative labels for the bar, the longest first.
    """

    begin: int
    end: int
    kind: str
    sentence: str
    labels: list[str]


class Lag(msgspec.Struct, kw_only=True):
    """The replication lag of a replica, as a step function.

    Attributes:
        unit: The unit of `behind`, such as bytes.
        behind: The lag from each of the `times` on; None where it is unknown.
    """

    unit: str
    times: list[int]
    behind: list[int | None]


class Lane(msgspec.Struct, kw_only=True):
    """A row of the time axis, for one kind of fault or one node.

    Attributes:
        nothing: The text to show if there are no periods.
        lag: The node's replication lag, if it was measured.
    """

    name: str
    periods: list[Period]
    nothing: str = ""
    lag: Lag | None = None


class Axis(msgspec.Struct, kw_only=True):
    """The content of the time axis, apart from the operations.

    Attributes:
        end: When the last operation or fault ended.
        lanes: The rows: lost writes, outages, faults by kind, and node roles, in this order.
        lost: The history indices of the lost writes' invocations, delta-encoded.
    """

    end: int
    lanes: list[Lane]
    lost: list[int]


def axis(recorded: Recorded, nodes: Sequence[str], results: Results) -> Axis:
    """Build the time axis of a run. `results` identifies the lost writes."""
    roles = {name: Lane(name=name, periods=[]) for name in nodes}
    for name, period in _routed_primaries(recorded):
        roles.setdefault(name, Lane(name=name, periods=[])).periods.append(period)
    for name, period in list(_reported_primaries(recorded, roles)):
        roles.setdefault(name, Lane(name=name, periods=[])).periods.append(period)
    for lane in roles.values():
        lane.periods.sort(key=lambda period: period.begin)
        lane.lag = _replication_lag(recorded, lane)
    lost = set[int]()
    for claim in results.claims.values():
        indices = accumulate(conforming(claim.evidence, "lost_writes", list[int]) or ())
        lost.update(index for index in indices if index in recorded.by_index)
    losses = [_lost_writes_lane(recorded, lost)] if lost else []
    faults, computations = _fault_lanes(recorded), _computation_lanes(recorded)
    ends = [recorded.table.completed().latest("ended", 0) // 1000]
    ends += [period.end for lane in faults for period in lane.periods]
    return Axis(
        end=max(ends, default=0),  # the harness's own events after this time are not shown
        lanes=[*losses, *_outage_lanes(results), *faults, *computations, *roles.values()],
        lost=[b - a for a, b in pairwise([0, *sorted(lost)])],
    )


def _lost_writes_lane(recorded: Recorded, lost: Iterable[int]) -> Lane:
    """Return a time-axis row that shows when lost writes were acknowledged, in bursts."""
    done = [recorded.by_index[index].done for index in lost]
    periods: list[list[int]] = []
    for time in sorted(op.time for op in done if op is not None):
        if not periods or time - periods[-1][-1] > recorded.ended_at * LOSS_GAP_FRACTION:
            periods.append([])
        periods[-1].append(time)
    lane = Lane(name="lost writes", periods=[])
    for times in periods:
        count = sentences.format_count(len(times), "acknowledged write")
        sentence = f"{count} {'were' if times[1:] else 'was'} lost"
        labels = [sentences.format_count(len(times), "write"), str(len(times))]
        lane.periods.append(_period_from_nanos(times[0], times[-1], "lost", sentence, *labels))
    return lane


def _outage_lanes(results: Results) -> Iterator[Lane]:
    """Yield time-axis rows with the run's outage, and the periods in which writes failed."""
    for claim in results.claims.values():
        evidence = claim.evidence
        if (seconds := conforming(evidence, SECONDS, float)) is not None:
            lane = Lane(name=LONGEST_OUTAGE.lower(), periods=[], nothing="none")
            if not (sentence := describe_outage(evidence)):
                yield lane
            elif start := conforming(evidence, DETAILS, _Start):
                since, until = round(start["at_s"] * 1e9), round((start["at_s"] + seconds) * 1e9)
                label = format_outage(evidence)
                lane.periods.append(_period_from_nanos(since, until, "outage", sentence, label))
                yield lane
        if outages := conforming(evidence, "write_outages", list[_Interval]):
            yield Lane(name="writes blocked", periods=list(map(_write_outage, outages)))


def _write_outage(outage: _Interval) -> Period:
    where = f" in {outage['shard']}" if "shard" in outage else ""
    sentence = f"writes{where} failed or waited"
    return _period_from_nanos(outage["from"], outage["to"], "outage", sentence, "no writes")


def _replication_lag(recorded: Recorded, lane: Lane) -> Lag | None:
    """Return a node's replication lag while it was a replica; None if it was never polled."""
    polls = [event.what for event in recorded.events.of(LagSeen) if lane.name in event.what.behind]
    if not polls:
        return None
    lag_by_time: dict[int, int | None] = {}
    for each in polls:
        for time, behind in zip(each.times, each.behind[lane.name], strict=True):
            lag_by_time[time // 1000] = behind
    # A primary has no lag, so end the step function whenever the node becomes the primary.
    lag_by_time.update((period.begin, None) for period in lane.periods if period.kind == "primary")
    times = sorted(lag_by_time)
    return Lag(unit=polls[0].unit, times=times, behind=[lag_by_time[time] for time in times])


def _fault_lanes(recorded: Recorded) -> list[Lane]:
    """Return one time-axis row for each kind of fault that was injected."""
    lanes: dict[str, Lane] = {}
    for each, until in Faults.of(recorded).injected().with_ends():
        sentence = each.sentence
        labels = dict.fromkeys([str(sentence), sentence.what, _short_label(each.details)])
        period = _period_from_nanos(each.began, until, "fault", str(sentence), *labels)
        lanes.setdefault(each.fault, Lane(name=each.fault, periods=[])).periods.append(period)
    return list(lanes.values())


def _computation_lanes(recorded: Recorded) -> list[Lane]:
    """Return a row with the long computations that the simulator charged, if there were any."""
    periods = []
    for event in recorded.events.of(LongComputation):
        process, since, until = event.what.process, max(0, event.what.since), event.what.until
        sentence = f"the simulator charged {process} for a computation of an estimated length"
        if until > since:
            periods.append(_period_from_nanos(since, until, "fault", sentence, process))
    periods.sort(key=lambda period: period.begin)
    return [Lane(name="computation", periods=periods)] if periods else []


def _short_label(did: Mapping[str, Any]) -> str:
    """Return a short label that names the nodes affected by a fault."""
    if did.get("grudge"):
        return format_grudge(did["grudge"]).removeprefix("cut ")
    if "new" in did:
        return f"{did['new'] or 'no node'} promoted"
    named = did.get("node") or did.get("nodes") or did.get("process") or did.get("processes") or ""
    return " ".join(named) if isinstance(named, list) else str(named)


def _reported_primaries(
    recorded: Recorded, roles: Mapping[str, Lane]
) -> Iterator[tuple[str, Period]]:
    """Yield the periods in which a node reported the primary role but received no clients.

    Also yield the instants at which a primary started a new replication history without having been
    promoted.
    """
    primaries = Primaries.of(recorded)
    for node in primaries.polled_nodes:
        periods = roles[node].periods if node in roles else []
        routed = sorted((p.begin * 1000, p.end * 1000) for p in periods)
        sentence = f"{node} reports the primary role, but clients are not routed to it"
        for since, until in primaries.reported(node, "primary"):
            for begin, end in subtract_intervals(routed, since, min(until, recorded.ended_at)):
                if end - begin > POLL_DELAY_NS:  # a shorter claim may be only a late poll
                    period = _period_from_nanos(begin, end, "claims", sentence, "reports primary")
                    yield node, period
    for each in primaries.new_histories():
        sentence = f"{each.node} starts a new replication history"
        yield each.node, _period_from_nanos(each.since, each.since, "restart", sentence)


def _routed_primaries(recorded: Recorded) -> Iterator[tuple[str, Period]]:
    """Yield the periods from each primary's promotion until its clients switched to another node.

    The routing is recorded only at the end of a run. If the run has no such record, the primaries
    are inferred from the replies.
    """
    primaries, downtime = Primaries.of(recorded), down_intervals(recorded)
    if not primaries.is_recorded:
        yield from _primaries_from_replies(recorded)
    for route in primaries.routes:
        if (node := route.node) is not None:
            role = f"primary of {route.shard}" if len(primaries.terms) > 1 else "primary"
            sentence, until = f"{node} is the {role}", min(route.until, recorded.ended_at)
            since = PrimaryChanges.of(recorded).promoted_at(route)
            for up in subtract_intervals(downtime.get(node, ()), since, until):
                yield node, _period_from_nanos(*up, "primary", sentence, role, "primary")


def _primaries_from_replies(recorded: Recorded) -> Iterator[tuple[str, Period]]:
    """Yield the periods in which a node replied as the primary without a long gap."""
    # Only reads record the role of the node that replied.
    by_node = recorded.primary_table.succeeded().groups(lambda p: p.outcome.node)
    for node in sorted(node for node in by_node if node is not None):
        times = by_node[node].sorted_by("ended").column("ended")
        breaks = long_gaps(times, times[0], times[-1], MAX_REPLY_GAP_NS + 1)
        edges = [times[0], *chain.from_iterable(breaks), times[-1]]
        for begin, end in zip(edges[::2], edges[1::2], strict=True):
            yield (
                node,
                _period_from_nanos(
                    begin, end, "primary", f"{node} replies as the primary", "primary"
                ),
            )


def _period_from_nanos(begin: int, end: int, kind: str, sentence: str, *labels: str) -> Period:
    return Period(
        begin=begin // 1000, end=end // 1000, kind=kind, sentence=sentence, labels=list(labels)
    )
