"""Assembles records that are events, invocations and completions, in the order of real time.

The line order is the order of real time unless the timestamps contradict it, as they do when a
program logs each call together with its reply, or when the logs of clients are concatenated.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from operator import attrgetter
from typing import Any, Final, NamedTuple

from harness.errors import HistoryError
from harness.formats.assembly import Assembly, owned
from harness.formats.intervals import Interval, add_in_order
from harness.formats.rows import Row
from harness.history.operations import OpType

SORTED: Final = "the timestamps contradict the line order, so events are sorted by time"


class _Event(NamedTuple):
    """`run`: counts the stretches of lines within which time does not go back."""

    time: float
    run: int
    kind: OpType
    process: int | str
    row: Row


def add_events(assembly: Assembly, files: Sequence[Sequence[Row]], *, independent: bool) -> None:
    """Add the events of one or more files. `independent`: the values contain their keys."""
    events, without_time = _read(assembly, files)
    if without_time is not None and len(files) > 1:
        raise without_time.wrong("--merge requires a timestamp on every event")
    if all(a.time <= b.time for a, b in pairwise(events)) and len(files) == 1:
        _add(assembly, events, independent)
        return
    ordered = sorted(events, key=attrgetter("time"))
    invoked = files[0][0].fields.timed
    if len(files) == 1 and without_time is not None:
        why = "this event has no timestamp, so all events are ordered by line instead of by time"
        assembly.warn(without_time.line, why)
        ordered = events
    elif len(files) == 1 and invoked and not _alternates(ordered) and _alternates(events):
        assembly.warn(
            _first_going_back(events).line,
            "the timestamps of a process go backwards, so events are ordered by line instead of by "
            "time",
        )
        ordered = events
    elif invoked and _has_ambiguous_ties(ordered):
        if len(files) == 1:
            assembly.note(
                f"{SORTED}; events of different processes with equal timestamps are treated as "
                "concurrent"
            )
        add_in_order(assembly, _intervals(ordered, independent))
        return
    elif len(files) == 1:
        assembly.note(SORTED)
    _add(assembly, ordered, independent)


def _read(assembly: Assembly, files: Sequence[Sequence[Row]]) -> tuple[list[_Event], Row | None]:
    """Return the events in line order, and the first row without a time."""
    events, without_time, run = [], None, 0
    for rows in files:
        times = [_time(assembly, row) for row in rows]
        if None in times:
            without_time = without_time or rows[times.index(None)]
        timed = [(time or 0, row) for time, row in zip(times, rows, strict=True)]
        if None not in times and is_newest_first([time for time, _ in timed]):
            timed.reverse()
            assembly.note("the file lists the newest event first, so its lines are sorted by time")
        last = float("inf")
        for time, row in timed:
            run += time < last
            last = time
            events.append(_Event(time, run, row.event_type, row.process or 0, row))
    return events, without_time


def is_newest_first(times: Sequence[float]) -> bool:
    """Return whether times decrease throughout, as in the export of a log viewer."""
    return bool(times) and times[-1] < times[0] and all(a >= b for a, b in pairwise(times))


def _time(assembly: Assembly, row: Row) -> float | None:
    try:
        return row.time("time")
    except HistoryError:
        if row.fields.source.is_table:
            raise
    # Jepsen's formats need no times. A malformed time therefore is not an error there.
    assembly.warn(
        row.line, f"{row.value('time')!r} is not a valid timestamp, so events are ordered by line"
    )
    return None


def _alternates(events: Sequence[_Event]) -> bool:
    """Return whether each process completes an operation before it invokes the next."""
    pending: set[int | str] = set()
    for event in events:
        if (event.kind == "invoke") == (event.process in pending):
            return False
        pending ^= {event.process}
    return True


def _first_going_back(events: Sequence[_Event]) -> Row:
    last: dict[int | str, float] = {}
    for event in events:
        if event.time < last.get(event.process, event.time):
            return event.row
        last[event.process] = event.time
    return events[0].row


def _has_ambiguous_ties(ordered: Sequence[_Event]) -> bool:
    """Return whether a completion and an invocation of another process have the same time in
    different runs. Their line order only says whose log came first. Trusting it could order two
    overlapping operations, which is a false positive."""
    for _, group in groupby(ordered, key=attrgetter("time")):
        tied = list(group)
        if (
            tied[0].run != tied[-1].run
            and len({event.kind == "invoke" for event in tied}) > 1
            and len({event.process for event in tied}) > 1
        ):
            return True
    return False


def _valued(
    events: Sequence[_Event], independent: bool
) -> Iterator[tuple[_Event, str | None, Any]]:
    """Yield each event with its operation and value. A completion inherits what it omits."""
    invoked: dict[int | str, tuple[str | None, Any]] = {}
    for event in events:
        row, fields = event.row, event.row.fields
        f, key = row.f, None
        if event.kind == "invoke":
            key = row.key() if fields.keyed else None
            invoked[event.process] = f, key
            value = row.argument()
        else:
            asked_f, key = invoked.pop(event.process, (None, None))
            if fields.keyed and (key is None or row.value("key") is not None):
                key = row.key()
            value = _completion_value(row, f or asked_f or "txn", independent)
        value = owned(f, value, event.process, keyed=independent and not fields.keyed)
        yield event, f, [key, value] if fields.keyed else value


def _completion_value(row: Row, f: str, independent: bool) -> Any:
    value, result = row.argument(), row.value("result")
    paired = independent and not row.fields.keyed and type(value) is list and len(value) == 2
    inner = value[1] if paired else value
    if row.is_export and "returned" in row.record and inner is not None:
        return [value[0], [inner, result]] if paired else [value, result]
    if paired and inner is None and not row.is_update and type(result) is not list:
        return [value[0], result]
    return row.final_value(f)


def _add(assembly: Assembly, events: Sequence[_Event], independent: bool) -> None:
    for event, f, value in _valued(events, independent):
        row = event.row
        error = row.value("error")
        assembly.add(row.line, event.kind, event.process, f, value, event.time,
                     None if error is None else str(error), final=row.is_final)  # fmt: skip


def _intervals(events: Sequence[_Event], independent: bool) -> list[Interval]:
    found: list[Interval] = []
    pending: dict[int | str, Interval] = {}
    for event, f, value in _valued(events, independent):
        row, process = event.row, event.process
        op = pending.pop(process, None)
        if event.kind == "invoke":
            if op is not None:
                raise row.wrong(
                    f"process {process} invokes an operation while its previous operation is still "
                    "in flight"
                )
            pending[process] = Interval(row.line, process, f or "txn", value, value, event.time,
                                        event.time, "info", final=row.is_final)  # fmt: skip
        elif op is None or f not in (None, op.f):
            raise row.wrong(f"process {process} completes {f or 'txn'}, which it did not invoke")
        else:
            found.append(op._replace(line=row.line, value=value, end=event.time, outcome=event.kind,
                                     error=row.error, final=op.final or row.is_final))  # fmt: skip
    return [*found, *pending.values()]
