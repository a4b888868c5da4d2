"""The summary timeline of a run: primaries, faults, and the time of the violation.

Positions are percentages of the run's length, so the timeline needs no script and fits any width.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.history.recorded import Recorded
from harness.judging.violation_time import ViolationInterval
from harness.report.downtime import down_intervals, subtract_intervals

MAX_ROWS: Final = 4  # limits the rows for kinds of fault, and separately the rows for shards
MIN_WIDTH_PERCENT: Final = 0.6  # a narrower segment would be invisible
MIN_LABELLED_PERCENT: Final = 5.0  # a narrower segment has no space for a label


class Segment(msgspec.Struct, kw_only=True):
    """A segment of a timeline row.

    Attributes:
        left, width: In percent of the run's length.
        said: What happened in the segment, with times.
    """

    left: float
    width: float
    said: str
    label: str = ""


class Line(msgspec.Struct, kw_only=True):
    """A row of the timeline. `kind` is `primary`, `fault` or `violation`."""

    name: str
    kind: str
    pieces: list[Segment]


class Timeline(msgspec.Struct, kw_only=True):
    """The summary timeline of a run.

    Attributes:
        seconds: The length of the run.
        when: The time of the violation, as text.
        told: The events at that time, as (seconds, text).
    """

    seconds: float
    when: str
    lines: list[Line]
    told: list[tuple[float, str]]


def timeline(recorded: Recorded, moment: ViolationInterval | None) -> Timeline:
    """Build the timeline of a run. `moment` is the time of its most severe violation."""
    end = max(1, recorded.ended_at)
    lines = [*_primary_rows(recorded, end), *_fault_rows(recorded, end)]
    when, events = "", []
    if moment is not None:
        begin, end_s = (f"{time / 1e9:.3f} s" for time in (moment.begin, moment.end))
        when = f"at {begin}" if begin == end_s else f"from {begin} to {end_s}"
        segment = _make_segment(
            moment.begin, moment.end, end, "; ".join(text for _, text in moment.annotations)
        )
        events = [(at / 1e9, text) for at, text in moment.annotations]
        lines.append(Line(name="violation", kind="violation", pieces=[segment]))
    return Timeline(seconds=end / 1e9, when=when, lines=lines, told=events)


def _make_segment(begin: int, until: int, end: int, description: str, label: str = "") -> Segment:
    """Return the segment from `begin` to `until`, scaled to a run that ends at `end`."""
    left = min(100 * begin / end, 100 - MIN_WIDTH_PERCENT)
    width = max(MIN_WIDTH_PERCENT, 100 * (min(until, end) - begin) / end)
    times = f"{begin / 1e9:.2f} s to {until / 1e9:.2f} s"
    return Segment(
        left=round(left, 2),
        width=round(min(width, 100 - left), 2),
        said=f"{times}: {description}",
        label=label if width >= MIN_LABELLED_PERCENT else "",
    )


def _primary_rows(recorded: Recorded, end: int) -> Iterator[Line]:
    """Yield a line for the primaries of each shard."""
    downtime, promotions = down_intervals(recorded), PrimaryChanges.of(recorded)
    by_shard: dict[str, list[tuple[int, str | None]]] = {}
    for route in Primaries.of(recorded).routes:
        changes, since = by_shard.setdefault(route.shard, []), promotions.promoted_at(route)
        # Clients may be without a primary, or return to the old primary, before they switch.
        while changes[1:] and since < changes[-1][0]:
            changes.pop()
        if not changes or changes[-1][1] != route.node:
            changes.append((since, route.node))
    for shard, changes in sorted(by_shard.items())[:MAX_ROWS]:
        ends = [*(since for since, _ in changes[1:]), end]
        segments = [
            _make_segment(*up, end, f"{node} was the primary", node)
            for (since, node), until in zip(changes, ends, strict=True)
            if node is not None
            # A primary that was killed immediately still gets a segment.
            for up in [*subtract_intervals(downtime.get(node, ()), since, until)]
            or [(since, since)]
        ]
        name = "primary" if len(by_shard) == 1 else f"{shard} primary"
        yield Line(name=name, kind="primary", pieces=segments)


def _fault_rows(recorded: Recorded, end: int) -> Iterator[Line]:
    """Yield a row for each kind of fault. If there are too many kinds, the last ones share a
    row."""
    by_kind: dict[str, list[Segment]] = {}
    for each, until in Faults.of(recorded).injected().with_ends():
        description = str(each.sentence)
        segment = _make_segment(each.began, until, end, description)
        by_kind.setdefault(each.fault, []).append(segment)
    kinds = list(by_kind)
    with_own_row = kinds if len(kinds) <= MAX_ROWS else kinds[: MAX_ROWS - 1]
    for kind in with_own_row:
        yield Line(name=kind, kind="fault", pieces=by_kind[kind])
    others = [segment for kind in kinds[len(with_own_row) :] for segment in by_kind[kind]]
    if others:
        yield Line(
            name=f"{len(kinds) - len(with_own_row)} other faults", kind="fault", pieces=others
        )
