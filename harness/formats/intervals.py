"""Puts operations that have a beginning and an end in the order of a history.

Clocks are coarse: a database prints milliseconds, a spreadsheet seconds. Operations that meet at
one moment are taken as concurrent, as nobody knows which was first; else a right system would be
accused. A process has one operation at a time, so one that begins while another of its process is
open gets a process of its own, as of a client with several connections.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from harness.formats.assembly import Assembly, Line
from harness.history.operations import OpType


class Interval(NamedTuple):
    """An operation from `start` to `end`. `asked`, `value`: what it was given, and what counts in
    the end."""

    line: Line
    process: int | str
    f: str
    asked: Any
    value: Any
    start: float
    end: float
    outcome: OpType = "ok"
    error: str | None = None
    final: bool = False


class _Event(NamedTuple):
    time: float
    completes: bool
    number: int  # of the interval, in the order of beginnings


def add_in_order(assembly: Assembly, found: Sequence[Interval]) -> None:
    """Add the invocations and completions of operations in the order of time."""
    ops = sorted(found, key=lambda op: (op.start, op.end))  # rows with equal times keep their order
    events = sorted(
        _Event(time, completes, number)
        for number, op in enumerate(ops)
        for time, completes in ((op.start, False), (op.end, True))
    )
    taken: dict[int | str, dict[int, float]] = {}  # by process: its busy ones, and until when
    place: dict[int, int] = {}  # by interval: which of them it has
    for _, group in groupby(events, key=lambda event: event.time):
        for event in _at_one_moment(list(group), ops):
            op = ops[event.number]
            busy = taken.setdefault(op.process, {})
            if event.completes:
                lane = place.pop(event.number)
                del busy[lane]
            else:
                lane = place[event.number] = next(i for i in range(len(busy) + 1) if i not in busy)
                if any(end > op.start for end in busy.values()):
                    assembly.warn(
                        op.line,
                        f"process {op.process} has two overlapping operations; they are checked as "
                        "if they came from different processes",
                    )
                busy[lane] = op.end
            process = f"{op.process}/{lane}" if lane else op.process
            if event.completes:
                assembly.add(op.line, op.outcome, process, op.f, op.value, op.end, op.error)
            else:
                assembly.add(op.line, "invoke", process, op.f, op.asked, op.start, final=op.final)


def _at_one_moment(events: list[_Event], ops: Sequence[Interval]) -> Iterator[_Event]:
    """Yield the events of one moment: first what begins, so that all are concurrent. If only one
    process is concerned, its operations follow each other."""
    if len({ops[event.number].process for event in events}) > 1:
        yield from events
    else:
        yield from sorted(events, key=lambda event: (event.number, event.completes))
