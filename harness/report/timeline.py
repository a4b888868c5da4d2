"""The run at a glance: who was the primary, which faults stood, and when the violation showed.

Positions are percentages of the run's length, so that the page needs no script and has any width.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from harness.checkers.durability.promotions import terms_of_primaries
from harness.history.recorded import Recorded
from harness.history.sentences import did
from harness.judging.violation_time import ViolationInterval
from harness.report.periods import down, without

LINES_MAX: Final = 4  # kinds of fault that have a line of their own
LEAST: Final = 0.6  # percent: what is shorter could not be seen
LABELLED: Final = 5.0  # percent that a label of a few characters needs


class Piece(msgspec.Struct, kw_only=True):
    """A part of a line, from `left` on, `width` wide. `said`: what happened then, with times."""

    left: float
    width: float
    said: str
    label: str = ""


class Line(msgspec.Struct, kw_only=True):
    """`kind`: `primary`, `fault` or `violation`."""

    name: str
    kind: str
    pieces: list[Piece]


class Timeline(msgspec.Struct, kw_only=True):
    """`seconds`: how long the run was. `when`: the time of the violation in words. `told`: what
    happened then, as (seconds, text)."""

    seconds: float
    when: str
    lines: list[Line]
    told: list[tuple[float, str]]


def timeline(recorded: Recorded, moment: ViolationInterval | None) -> Timeline:
    """Return the time line of a run. `moment`: of its worst violation."""
    end = max(1, recorded.ended_at)
    lines = [*_primaries(recorded, end), *_faults(recorded, end)]
    when, told = "", []
    if moment is not None:
        begin, end_s = (f"{time / 1e9:.3f} s" for time in (moment.begin, moment.end))
        when = f"at {begin}" if begin == end_s else f"from {begin} to {end_s}"
        piece = _piece(
            moment.begin, moment.end, end, "; ".join(text for _, text in moment.annotations)
        )
        told = [(at / 1e9, text) for at, text in moment.annotations]
        lines.append(Line(name="violation", kind="violation", pieces=[piece]))
    return Timeline(seconds=end / 1e9, when=when, lines=lines, told=told)


def _piece(begin: int, until: int, end: int, said: str, label: str = "") -> Piece:
    left = min(100 * begin / end, 100 - LEAST)
    width = max(LEAST, 100 * (min(until, end) - begin) / end)
    times = f"{begin / 1e9:.2f} s to {until / 1e9:.2f} s"
    return Piece(
        left=round(left, 2), width=round(min(width, 100 - left), 2), said=f"{times}: {said}",
        label=label if width >= LABELLED else "",
    )  # fmt: skip


def _primaries(recorded: Recorded, end: int) -> Iterator[Line]:
    """Yield a line for the primaries of each shard."""
    ended = down(recorded)
    by_shard: dict[str, list[tuple[int, str | None]]] = {}
    for since, shard, node in terms_of_primaries(recorded):
        its = by_shard.setdefault(shard, [])
        if not its or its[-1][1] != node:
            its.append((since, node))
    for shard, its in sorted(by_shard.items())[:LINES_MAX]:
        ends = [*(since for since, _ in its[1:]), end]
        pieces = [
            _piece(*up, end, f"{node} was the primary", node)
            for (since, node), until in zip(its, ends, strict=True)
            if node is not None
            # One that was killed as soon as it was known has been the primary, too.
            for up in [*without(ended.get(node, ()), since, until)] or [(since, since)]
        ]
        name = "primary" if len(by_shard) == 1 else f"{shard} primary"
        yield Line(name=name, kind="primary", pieces=pieces)


def _faults(recorded: Recorded, end: int) -> Iterator[Line]:
    """Yield a line for each of the first kinds of fault, and one for all others."""
    by_kind: dict[str, list[Piece]] = {}
    for began, healed in recorded.events.faults():
        if began.happened:
            until = end if healed is None else healed.ended or healed.time
            said = str(did(began.what.fault, began.what.did))
            by_kind.setdefault(began.what.fault, []).append(_piece(began.time, until, end, said))
    kinds = list(by_kind)
    alone = kinds if len(kinds) <= LINES_MAX else kinds[: LINES_MAX - 1]
    for kind in alone:
        yield Line(name=kind, kind="fault", pieces=by_kind[kind])
    others = [piece for kind in kinds[len(alone) :] for piece in by_kind[kind]]
    if others:
        yield Line(name=f"{len(kinds) - len(alone)} other faults", kind="fault", pieces=others)
