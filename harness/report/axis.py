"""What the time axis of a report shows beside the operations: faults, the roles of nodes, when
nothing succeeded, which acknowledged writes are lost, and how far replicas were behind.

The viewer draws it below the latencies of all operations, and reads lost writes in their columns.
Times are in µs since the clients began, as in those columns.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, chain, groupby, pairwise
from typing import Any, Final

import msgspec

from harness.checkers.health.availability import MIN_OUTAGE_NS
from harness.history import sentences
from harness.history.events import LagSeen, NodeRole, Primaries, RolesSeen
from harness.history.record import Results
from harness.history.recorded import Recorded
from harness.history.wording import cut
from harness.report.periods import down, without

APART: Final = 0.03  # of the run: lost writes that are further from each other are told apart

ANSWERS_NS: Final = 500_000_000  # a primary that is silent for longer may be one no more
SEEN_LATE_NS: Final = 300_000_000  # by so much what nodes say is seen too late


class Period(msgspec.Struct, kw_only=True):
    """A time on a lane. `kind`: `lost`, `outage`, `fault`, or of a node `primary` as clients were
    told, `claims` to be it, too, or `restart`, a moment. `labels`: what its bar may say, the
    longest first."""

    begin: int
    end: int
    kind: str
    sentence: str
    labels: list[str]


class Lag(msgspec.Struct, kw_only=True):
    """How many bytes, or what `unit` says, a replica was `behind` from each of some `times` on;
    None where that is not known."""

    unit: str
    times: list[int]
    behind: list[int | None]


class Lane(msgspec.Struct, kw_only=True):
    """A row of the axis: a kind of fault, or a node. `nothing`: what it says without periods.
    `lag`: of a replica."""

    name: str
    periods: list[Period]
    nothing: str = ""
    lag: Lag | None = None


class Axis(msgspec.Struct, kw_only=True):
    """What the time axis shows beside the operations.

    `end`: of the last operation or fault. `lanes`: when writes were acknowledged that are lost;
    when clients tried and nothing succeeded; the faults, by kind; and the roles of the nodes.
    `lost`: these writes, by the positions of their invocations in the history, each as the
    difference to the one before."""

    end: int
    lanes: list[Lane]
    lost: list[int]


def axis(recorded: Recorded, nodes: Sequence[str], results: Results) -> Axis:
    """Return what happened beside the operations. `nodes`: those of the run; `results`: its
    verdict, which names the lost writes."""
    roles = {name: Lane(name=name, periods=[]) for name in nodes}
    for name, period in _primaries(recorded):
        roles.setdefault(name, Lane(name=name, periods=[])).periods.append(period)
    for name, period in list(_claims(recorded, roles)):
        roles.setdefault(name, Lane(name=name, periods=[])).periods.append(period)
    for lane in roles.values():
        lane.periods.sort(key=lambda period: period.begin)
        lane.lag = _lag(recorded, lane)
    lost = set[int]()
    for claim in results.claims.values():
        lost.update(accumulate(claim.evidence.get("lost_writes", ())))
    losses = [_losses(recorded, lost)] if lost else []
    faults = _faults(recorded)
    ends = [p.done.time // 1000 for p in recorded.pairs if p.done is not None]
    ends += [period.end for lane in faults for period in lane.periods]
    return Axis(
        end=max(ends, default=0),  # what comes then is only the harness' own
        lanes=[*losses, *_outages(results), *faults, *roles.values()],
        lost=[b - a for a, b in pairwise([0, *sorted(lost)])],
    )


def _losses(recorded: Recorded, lost: Iterable[int]) -> Lane:
    """Return when writes were acknowledged that are lost, together if they are near each other."""
    done = [recorded.by_index[index].done for index in lost]
    periods: list[list[int]] = []
    for time in sorted(op.time for op in done if op is not None):
        if not periods or time - periods[-1][-1] > recorded.ended_at * APART:
            periods.append([])
        periods[-1].append(time)
    lane = Lane(name="lost writes", periods=[])
    for times in periods:
        count = sentences.counted(len(times), "acknowledged write")
        told = f"{count} {'were' if times[1:] else 'was'} lost"
        labels = [sentences.counted(len(times), "write"), str(len(times))]
        lane.periods.append(_period(times[0], times[-1], "lost", told, *labels))
    return lane


def _outages(results: Results) -> Iterator[Lane]:
    """Yield a lane with what was measured of availability, if it was."""
    for claim in results.claims.values():
        if "windows" in claim.evidence:
            told = "no operation on the primary succeeded"
            periods = [
                _period(each["from"], each["to"], "outage", told, "unavailable")
                for each in claim.evidence["windows"]
            ]
            nothing = f"none of {MIN_OUTAGE_NS / 1e9:g} s or longer"
            yield Lane(name="outages", periods=periods, nothing=nothing)


def _lag(recorded: Recorded, lane: Lane) -> Lag | None:
    """Return how far a node was behind, until it was the primary; None if nobody looked."""
    seen = [event.what for event in recorded.events.of(LagSeen) if lane.name in event.what.behind]
    if not seen:
        return None
    known: dict[int, int | None] = {}
    for each in seen:
        for time, behind in zip(each.times, each.behind[lane.name], strict=True):
            known[time // 1000] = behind
    known.update((period.begin, None) for period in lane.periods if period.kind == "primary")
    times = sorted(known)
    return Lag(unit=seen[0].unit, times=times, behind=[known[time] for time in times])


def _faults(recorded: Recorded) -> list[Lane]:
    lanes: dict[str, Lane] = {}
    for began, healed in recorded.events.faults():
        if began.happened:
            name, did = began.what.fault, began.what.did
            until = recorded.ended_at if healed is None else healed.ended or healed.time
            told = sentences.did(name, did)
            labels = dict.fromkeys([str(told), told.what, _short(did)])
            period = _period(began.time, until, "fault", str(told), *labels)
            lanes.setdefault(name, Lane(name=name, periods=[])).periods.append(period)
    return list(lanes.values())


def _short(did: Mapping[str, Any]) -> str:
    """Return to whom a fault happened, in a few words."""
    if did.get("grudge"):
        return cut(did["grudge"]).removeprefix("cut ")
    if "new" in did:
        return f"{did['new'] or 'no node'} promoted"
    named = did.get("node") or did.get("nodes") or did.get("process") or did.get("processes") or ""
    return " ".join(named) if isinstance(named, list) else str(named)


def _claims(recorded: Recorded, roles: Mapping[str, Lane]) -> Iterator[tuple[str, Period]]:
    """Yield when nodes said that they were the primary though clients were told otherwise, and when
    one began another replication history although nobody had promoted it."""
    said: dict[str, list[NodeRole]] = {}
    for seen in recorded.events.of(RolesSeen):
        for change in seen.what.changes:
            said.setdefault(change.node, []).append(change)
    for node, its in said.items():
        known = (
            [(p.begin * 1000, p.end * 1000) for p in roles[node].periods] if node in roles else []
        )
        ends = [*(change.since for change in its[1:]), recorded.ended_at]
        terms = groupby(zip(its, ends, strict=True), lambda each: each[0].role == "primary")
        for _, term in (each for each in terms if each[0]):
            (first, until), *later = term
            for begin, end in without(known, first.since, later[-1][1] if later else until):
                if end - begin > SEEN_LATE_NS:
                    told = f"{node} reports the primary role, but clients are not routed to it"
                    yield node, _period(begin, end, "claims", told, "reports primary")
        for last, change in pairwise(change for change in its if change.role is not None):
            if last.role == change.role == "primary" and last.history != change.history:
                # After a restart, and once more when the first replica is back.
                told = f"{node} starts a new replication history"
                yield node, _period(change.since, change.since, "restart", told)


def _primaries(recorded: Recorded) -> Iterator[tuple[str, Period]]:
    """Yield when clients were told that a node was the primary. The history has that once the run
    is over."""
    routed = recorded.events.of(Primaries)
    if not routed:
        yield from _answering(recorded)
    by_shard: dict[str, list[tuple[int, str | None]]] = {}
    for event in routed:
        for nanos, shard, node in event.what.changes:
            by_shard.setdefault(shard, []).append((nanos, node))
    ended = down(recorded)
    for shard, changes in by_shard.items():
        of = f" of {shard}" if len(by_shard) > 1 else ""
        for (since, node), (until, _) in pairwise([*changes, (recorded.ended_at, None)]):
            if node is not None:
                told = f"{node} is the primary{of}"
                for up in without(ended.get(node, ()), since, until):
                    yield node, _period(*up, "primary", told, f"primary{of}", "primary")


def _answering(recorded: Recorded) -> Iterator[tuple[str, Period]]:
    """Yield when a node answered as the primary, without longer breaks."""
    by_node: defaultdict[str, list[int]] = defaultdict(list)
    for pair in recorded.primary_pairs:  # only reads ask a node for its role
        if (done := pair.done) is not None and done.type == "ok" and done.node is not None:
            by_node[done.node].append(done.time)
    for node, times in sorted(by_node.items()):
        times.sort()
        breaks = [(last, time) for last, time in pairwise(times) if time - last > ANSWERS_NS]
        edges = [times[0], *chain.from_iterable(breaks), times[-1]]
        for begin, end in zip(edges[::2], edges[1::2], strict=True):
            yield node, _period(begin, end, "primary", f"{node} replies as the primary", "primary")


def _period(begin: int, end: int, kind: str, sentence: str, *labels: str) -> Period:
    return Period(
        begin=begin // 1000, end=end // 1000, kind=kind, sentence=sentence, labels=list(labels)
    )
