"""Orders a file's records by real time and adds them to a `HistoryBuilder`.

A record may be an event (an invocation or a completion), a whole operation, or a step of a
transaction.

For example, p1 writes from time 1 to 2, and p2 reads from time 2 to 3. The clock may be too coarse
to show which event at time 2 came first, so the read is invoked before the write completes, and the
two operations are concurrent.
"""

import enum
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from itertools import groupby, pairwise
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

from harness.errors import HistoryError
from harness.formats.completions import is_transaction
from harness.formats.float_durations import FloatDurations
from harness.formats.history_builder import (
    SORTED_BY_TIME_NOTE,
    HistoryBuilder,
    Line,
)
from harness.formats.layout import Assumption, assuming
from harness.formats.log_records import join_polls, messages
from harness.formats.porcupine_records import NEVER_RETURNED
from harness.formats.record_fields import Row
from harness.formats.scalars import EXACT, Time, add_times
from harness.history.columns import freeze
from harness.history.operations import OpType

# Operations with a start and an end time. Clocks are coarse: a database prints milliseconds, a
# spreadsheet seconds. Operations that share a timestamp are treated as concurrent, because any
# order could cause a false positive. A process has one operation in flight at a time, so an
# operation that overlaps another of the same process is moved to a new process, as if the client
# had several connections.


class Interval(NamedTuple):
    """An operation with its start and end time.

    Attributes:
        asked: The value of the invocation.
        value: The value of the completion.
        final: Whether the file marks the operation as a final read.
    """

    line: Line
    process: int | str
    f: str
    asked: Any
    value: Any
    start: Time
    end: Time
    outcome: OpType = "ok"
    error: str | None = None
    final: bool = False


class _Endpoint(NamedTuple):
    time: Time
    completes: bool
    number: int  # The index of the interval, in order of start time.


def add_in_time_order(
    assembly: HistoryBuilder, found: Sequence[Interval], *, is_kafka: bool = False
) -> None:
    """Add each operation's invocation and completion to the builder, sorted by time.

    Args:
        is_kafka: Whether each process has a position, so that its polls must stay in one process.
    """
    by_lines = assembly.options.assumes(Assumption.LINE_ORDER)
    if by_lines and not _is_sorted_by_start_or_end(found):
        raise HistoryError(
            "--assume line-order: the lines are sorted by neither start nor end time, so they do "
            "not show the order of operations with equal timestamps"
        )
    found = _join_batches(found) if is_kafka else found
    ops = sorted(found, key=lambda op: (op.start, op.end))  # rows with equal times keep their order
    ranks = cache(partial(_commit_ranks, ops))
    order = partial(_order_kafka_events, ranks) if is_kafka else _order_simultaneous_events
    order = _keep_line_order if by_lines else order
    events = sorted(
        _Endpoint(time, completes, number)
        for number, op in enumerate(ops)
        for time, completes in ((op.start, False), (op.end, True))
    )
    assembly.has_concurrent_ties = not by_lines
    assembly.has_one_time = bool(events) and events[0].time == events[-1].time
    # A process may have only one operation in flight, so its overlapping operations get different
    # numbers (lanes), and each lane becomes a separate process. Maps process -> lane -> end time.
    busy_lanes: dict[int | str, dict[int, Time]] = {}
    lane_of: dict[int, int] = {}
    for _, group in groupby(events, key=lambda event: event.time):
        tied = list(group)
        for event in order(tied, ops) if len(tied) > 1 else tied:
            op = ops[event.number]
            busy = busy_lanes.setdefault(op.process, {})
            if event.completes:
                lane = lane_of.pop(event.number)
                del busy[lane]
            else:
                lane = lane_of[event.number] = next(
                    i for i in range(len(busy) + 1) if i not in busy
                )
                if any(end > op.start for end in busy.values()):
                    assembly.warn(op.line, overlap_warning(op.process))
                if lane and is_kafka and op.f != "send":
                    assembly.mark_unproven(
                        op.line,
                        f"this {op.f} overlaps another operation of process {op.process}, so the "
                        "consumer's position is unknown; give each consumer its own process",
                    )
                busy[lane] = op.end
            process = f"{op.process}/{lane}" if lane else op.process
            if event.completes:
                assembly.add(op.line, op.outcome, process, op.f, op.value, op.end, op.error)
            else:
                assembly.add(op.line, "invoke", process, op.f, op.asked, op.start, final=op.final)


def _is_sorted_by_start_or_end(found: Sequence[Interval]) -> bool:
    completed = [op for op in found if op.outcome == "ok"]
    return any(
        all(time(a) <= time(b) for a, b in pairwise(completed))
        for time in (attrgetter("start"), attrgetter("end"))
    )


def overlap_warning(process: int | str) -> str:
    return (
        f"process {process} has two overlapping operations; they are checked as if they came from "
        "different processes"
    )


def _order_simultaneous_events(
    events: list[_Endpoint], ops: Sequence[Interval]
) -> Iterator[_Endpoint]:
    """Order events with equal timestamps. Invocations come first, so that the operations are
    concurrent, unless all belong to one process.
    """
    if len({ops[event.number].process for event in events}) > 1:
        yield from events
    else:
        yield from _keep_line_order(events, ops)


def _keep_line_order(events: list[_Endpoint], ops: Sequence[Interval]) -> Iterator[_Endpoint]:
    """Order events with equal timestamps so that each operation ends before the next begins."""
    yield from sorted(events, key=lambda event: (event.number, event.completes))


def _join_batches(found: Sequence[Interval]) -> list[Interval]:
    """Join the rows of one poll or assignment, which has a row for each record or key."""
    batches: dict[object, list[Interval]] = {}
    for number, op in enumerate(found):
        has_lists = type(op.asked) is type(op.value) is list and op.asked
        is_part = op.f in ("poll", "assign", "subscribe") and op.start < op.end and has_lists
        batch = (op.process, op.f, op.start, op.end, op.outcome) if is_part else number
        batches.setdefault(batch, []).append(op)
    return [_join_rows(rows) if len(rows) > 1 else rows[0] for rows in batches.values()]


def _join_rows(rows: Sequence[Interval]) -> Interval:
    asked = [each for row in rows for each in row.asked]
    value = [each for row in rows for each in row.value]
    if rows[0].f == "poll" and (poll := join_polls(value)):
        asked, value = [["poll"]], [poll]
    return rows[0]._replace(asked=asked, value=value)


def _commit_ranks(ops: Sequence[Interval]) -> dict[int, int]:
    """Return each operation's rank in a possible commit order; nothing without transactions.

    The order is by end time, except that an operation follows the senders of its records and the
    preceding operation of its process.
    """
    if not any(op.f == "txn" for op in ops):
        return {}
    senders = {(k, freeze(v)): i for i, op in enumerate(ops) for k, v in messages(op.asked, "send")}
    latest: dict[int | str, int] = {}
    unvisited = {}  # the predecessors of each operation
    for i, op in enumerate(ops):
        unvisited[i] = [senders.get((k, freeze(v)), i) for k, v in messages(op.value, "poll")]
        if ops[previous := latest.get(op.process, i)].end <= op.start:
            unvisited[i].append(previous)
        latest[op.process] = i
    ranks: dict[int, int] = {}
    stack = sorted(unvisited, key=lambda i: (ops[i].outcome != "ok", ops[i].end), reverse=True)
    while stack:
        if stack[-1] in unvisited:
            stack += [i for i in unvisited.pop(stack[-1]) if i in unvisited]
        else:
            ranks.setdefault(stack.pop(), len(ranks))
    return ranks


def _order_kafka_events(
    ranks: Callable[[], dict[int, int]], events: list[_Endpoint], ops: Sequence[Interval]
) -> Iterator[_Endpoint]:
    """Order events with equal timestamps, and keep the order within each process.

    Invocations come as early as possible, and a poll ends after its records' sends have begun.
    Transactions end in the order of `ranks`, because an arbitrary order could close a cycle.
    """
    queues: dict[int | str, list[_Endpoint]] = {}
    for event in sorted(events, key=attrgetter("number", "completes"), reverse=True):
        queues.setdefault(ops[event.number].process, []).append(event)

    @cache
    def messages_of(event: _Endpoint) -> frozenset[Any]:
        op = ops[event.number]
        found = messages(op.value, "poll") if event.completes else messages(op.asked, "send")
        return frozenset((key, freeze(value)) for key, value in found)

    def priority(queue: list[_Endpoint]) -> tuple[bool, bool, int, bool, int]:
        event = queue[-1]
        waits = event.completes and not unsent.isdisjoint(messages_of(event))
        return event.completes, waits, ranks().get(event.number, 0), len(queue) == 1, event.number

    unsent = {each for event in events if not event.completes for each in messages_of(event)}
    for _ in events:
        event = min(filter(None, queues.values()), key=priority).pop()
        if not event.completes:
            unsent -= messages_of(event)
        yield event


# Records that are invocations and completions. The line order is the real-time order unless the
# timestamps contradict it, as they do when a program logs each call together with its reply, or
# when the logs of clients are concatenated.


class _Event(NamedTuple):
    """An invocation or a completion.

    Attributes:
        run: Identifies the stretch of consecutive lines with non-decreasing timestamps that
            contains the event.
        has_time: False if `time` is 0 because the event has no timestamp.
    """

    time: Time
    run: int
    kind: OpType
    process: int | str
    row: Row
    has_time: bool = True


class EventOrder(enum.IntEnum):
    """How the events of a file are ordered. C++ has the same numbers."""

    LINES = 0
    TIMES = 1  # events with equal times keep the order of their lines
    INTERVALS = 2  # operations with equal times are concurrent; see `add_in_time_order`
    WIDENED = 3  # only in Python; see `add_with_widened_times`


class TimeConflict(NamedTuple):
    """Describes a file whose timestamps contradict its line order.

    Attributes:
        without_time: The first line that has no timestamp.
        backward: The line at which the time of a process decreases, if invocations and completions
            alternate in line order but not in time order.
        has_ambiguous_ties: See `_has_ambiguous_ties`.
    """

    without_time: Line | None
    backward: Line | None
    has_ambiguous_ties: bool


def choose_event_order(builder: HistoryBuilder, conflict: TimeConflict | None) -> EventOrder:
    """Return the order for the events of one file, and record any other plausible order."""
    if conflict is None:
        return EventOrder.LINES
    line = conflict.backward if conflict.without_time is None else conflict.without_time
    if line is not None:
        if builder.options.assumes(Assumption.TIME_ORDER):
            return EventOrder.WIDENED
        why = "the timestamps of a process go backwards"
        if conflict.without_time is not None:
            why = "this event has no valid timestamp"
        doubt_line_order(builder, line, why)
        return EventOrder.LINES
    if conflict.has_ambiguous_ties:
        builder.note(
            f"{SORTED_BY_TIME_NOTE}; events of different processes "
            "with equal timestamps are treated as concurrent"
        )
        return EventOrder.INTERVALS
    builder.note(SORTED_BY_TIME_NOTE)
    return EventOrder.TIMES


def doubt_line_order(builder: HistoryBuilder, line: Line, why: str) -> None:
    """Record that the timestamps may give another order than the lines, unless the user chose."""
    if not builder.options.assumes(Assumption.LINE_ORDER):
        advice = (
            "pass --assume line-order if the lines are in the order of the events, or --assume "
            "time-order if only the timestamps show that order"
        )
        builder.add_doubt(line, f"{why}; {advice}", assuming(Assumption.TIME_ORDER), is_likely=True)


class RecordedEvent(NamedTuple):
    """The arguments of `HistoryBuilder.add`, with None for a missing time."""

    line: Line
    kind: OpType
    process: int | str
    f: str | None
    value: Any
    time: Time | None
    error: str | None
    final: bool = False


def add_with_widened_times(
    builder: HistoryBuilder, events: Sequence[RecordedEvent], *, is_kafka: bool = False
) -> None:
    """Pair events by their lines, and order the operations by their timestamps alone.

    An operation without a start may have begun right after the previous timestamp of its process,
    and one without an end may have lasted until the next. One that ends before it starts lasts
    from the earlier time to the later. Raises `HistoryError`.
    """
    times = [event.time for event in events if event.time is not None]
    if not times:
        raise HistoryError("--assume time-order: no event has a valid timestamp")
    starts = _nearest_times(events, min(times))
    ends = _nearest_times(events[::-1], max(times))[::-1]
    widened = [
        event._replace(time=start if event.kind == "invoke" else end)
        for event, start, end in zip(events, starts, ends, strict=True)
    ]
    found = [
        op._replace(start=min(op.start, op.end), end=max(op.start, op.end))
        for op in _pair_into_intervals(builder, widened)
    ]
    add_in_time_order(builder, found, is_kafka=is_kafka)


def _nearest_times(events: Sequence[RecordedEvent], default: Time) -> list[Time]:
    """Return the time of each event, or else the last time of its process in `events` so far."""
    latest: dict[int | str, Time] = {}
    found = []
    for event in events:
        if event.time is not None:
            latest[event.process] = event.time
        found.append(latest.get(event.process, default))
    return found


def add_events(assembly: HistoryBuilder, files: Sequence[Sequence[Row]]) -> None:
    """Add the invocations and completions of one or more files in real-time order."""
    events, without_time = _read_events(assembly, files)
    fields = files[0][0].fields
    ordered = sorted(events, key=attrgetter("time"))
    if len(files) > 1:
        if without_time is not None:
            raise without_time.history_error("--merge requires a timestamp on every event")
        has_ties = fields.timed and _has_ambiguous_ties(ordered)
        order = EventOrder.INTERVALS if has_ties else EventOrder.TIMES
    else:
        order = choose_event_order(assembly, _time_conflict(events, ordered, without_time))
    if order is EventOrder.INTERVALS:
        if assembly.options.assumes(Assumption.LINE_ORDER):
            raise HistoryError(
                "--assume line-order: the events come from several logs, so their lines do not "
                "show the order of events with equal timestamps"
            )
        found = _pair_into_intervals(assembly, _recorded(ordered))
        add_in_time_order(assembly, found, is_kafka=fields.is_kafka)
    elif order is EventOrder.WIDENED:
        add_with_widened_times(assembly, _recorded(events), is_kafka=fields.is_kafka)
    else:
        _add_to_builder(assembly, events if order is EventOrder.LINES else ordered)


def add_events_without_times(builder: HistoryBuilder, rows: Sequence[Row]) -> None:
    """Add events in line order, for a caller that reads their times itself."""
    _add_to_builder(builder, [_Event(0, 0, row.event_type, row.process or 0, row) for row in rows])


def _time_conflict(
    events: Sequence[_Event], ordered: Sequence[_Event], without_time: Row | None
) -> TimeConflict | None:
    if without_time is not None and without_time.value("time") is not None:
        return TimeConflict(without_time.line, None, False)  # its timestamp is malformed
    if all(a.time <= b.time for a, b in pairwise(events)):
        return None
    has_invocations = events[0].row.fields.timed
    pairs_only_by_line = (
        has_invocations
        and not _invocations_alternate_with_completions(ordered)
        and _invocations_alternate_with_completions(events)
    )
    return TimeConflict(
        without_time=None if without_time is None else without_time.line,
        backward=_first_backward_timestamp(events).line if pairs_only_by_line else None,
        has_ambiguous_ties=has_invocations and _has_ambiguous_ties(ordered),
    )


def _read_events(
    builder: HistoryBuilder, files: Sequence[Sequence[Row]]
) -> tuple[list[_Event], Row | None]:
    """Return the events in line order, and the first row without a time."""
    events, without_time, run = [], None, 0
    for rows in files:
        times = [_event_time(row) for row in rows]
        if None in times:
            without_time = without_time or rows[times.index(None)]
        timed = list(zip(times, rows, strict=True))
        if None not in times and is_newest_first([time or 0 for time in times]):
            timed.reverse()
            builder.note("the file lists the newest event first, so its lines are sorted by time")
        last: Time | None = None
        for stated, row in timed:
            time = stated or 0
            run += last is None or time < last
            last = time
            has_time = stated is not None
            events.append(_Event(time, run, row.event_type, row.process or 0, row, has_time))
    return events, without_time


def is_newest_first(times: Sequence[Time]) -> bool:
    """Return whether times decrease throughout, as in the export of a log viewer."""
    return bool(times) and times[-1] < times[0] and all(a >= b for a, b in pairwise(times))


def _event_time(row: Row) -> Time | None:
    try:
        return row.time("time")
    except HistoryError:
        if row.fields.source.is_table:
            raise
    return None  # timestamps are optional in Jepsen's formats


def _invocations_alternate_with_completions(events: Sequence[_Event]) -> bool:
    """Return whether each process completes an operation before it invokes the next."""
    pending: set[int | str] = set()
    for event in events:
        if (event.kind == "invoke") == (event.process in pending):
            return False
        pending ^= {event.process}
    return True


def _first_backward_timestamp(events: Sequence[_Event]) -> Row:
    last: dict[int | str, Time] = {}
    for event in events:
        if event.time < last.get(event.process, event.time):
            return event.row
        last[event.process] = event.time
    return events[0].row


def _has_ambiguous_ties(ordered: Sequence[_Event]) -> bool:
    """Return whether sorting left the order of two processes' events ambiguous.

    That is the case if a completion and an invocation of another process have the same timestamp,
    but come from different stretches of time-ordered lines, as in concatenated logs. Their line
    order then shows only which log came first. Trusting it could order two overlapping operations,
    and cause a false positive.
    """
    for _, group in groupby(ordered, key=attrgetter("time")):
        tied = list(group)
        if (
            tied[0].run != tied[-1].run
            and len({event.kind == "invoke" for event in tied}) > 1
            and len({event.process for event in tied}) > 1
        ):
            return True
    return False


def _events_with_values(events: Sequence[_Event]) -> Iterator[tuple[_Event, str | None, Any]]:
    """Yield each event with its operation name and value."""
    invocations: dict[int | str, Row] = {}
    for event in events:
        row, process, f = event.row, event.process, event.row.f
        if event.kind == "invoke":
            invocations[process] = row
            yield event, f, row.values(f or "txn", process)[0]
        else:
            invocation = invocations.pop(process, None)
            if invocation and f != invocation.f and row.name == invocation.name:
                f = invocation.f  # only the invocation decides whether a write is conditional
            name = f or (invocation.f if invocation else None) or "txn"
            invoked, value = row.values(name, process, invocation)
            yield event, f, invoked if event.kind != "ok" and row.fields.is_log else value


def _add_to_builder(builder: HistoryBuilder, events: Sequence[_Event]) -> None:
    for event, f, value in _events_with_values(events):
        row = event.row
        error = event_error(row)
        builder.add(
            row.line, event.kind, event.process, f, value, event.time, error, final=row.is_final
        )


def event_error(row: Row) -> str | None:
    """Return an event's error as Jepsen's formats have it, even if it is 0 or empty."""
    error = row.value("error")
    return None if error is None else str(error)


def _recorded(events: Sequence[_Event]) -> list[RecordedEvent]:
    return [
        RecordedEvent(
            event.row.line,
            event.kind,
            event.process,
            f,
            value,
            event.time if event.has_time else None,
            event.row.error,
            event.row.is_final,
        )
        for event, f, value in _events_with_values(events)
    ]


def _pair_into_intervals(
    builder: HistoryBuilder, events: Sequence[RecordedEvent]
) -> list[Interval]:
    found: list[Interval] = []
    pending: dict[int | str, Interval] = {}
    for line, kind, process, f, value, stated, error, final in events:
        op, time = pending.pop(process, None), stated or 0
        if kind == "invoke":
            if op is not None:
                raise HistoryError(
                    f"{builder.location(line)}: process {process} invokes an operation while its "
                    "previous operation is still in flight"
                )
            pending[process] = Interval(
                line, process, f or "txn", value, value, time, time, "info", final=final
            )
        elif op is None or f not in (None, op.f):
            raise HistoryError(
                f"{builder.location(line)}: process {process} completes {f or 'txn'}, which it "
                "did not invoke"
            )
        else:
            found.append(
                op._replace(
                    line=line,
                    value=value,
                    end=time,
                    outcome=kind,
                    error=error,
                    final=op.final or final,
                )
            )
    return [*found, *pending.values()]


# Records that are whole operations, or the steps of transactions.

_BEGIN_COMMANDS: Final = ("begin", "begin transaction", "start transaction")
_OUTCOME_BY_END_COMMAND: Final[dict[str, OpType]] = {
    "commit": "ok",
    "rollback": "fail",
    "abort": "fail",
}


def add_operations(assembly: HistoryBuilder, files: Sequence[Sequence[Row]]) -> None:
    """Add records that are whole operations, ordered by start and end time if present."""
    fields = files[0][0].fields
    durations = FloatDurations([row for rows in files for row in rows])
    found: list[Interval] = []
    for rows in files:
        ordered = rows if fields.timed else _in_session_order(assembly, rows)
        steps = "transaction" in fields.roles
        found += (
            _group_into_transactions(ordered, durations)
            if steps
            else [_parse_operation(row, durations) for row in ordered]
        )
    if fields.timed:
        add_in_time_order(assembly, _relative_to_first(found), is_kafka=fields.is_kafka)
        return
    for op in found:
        assembly.add(op.line, op.outcome, op.process, op.f, op.value, 0, op.error, final=op.final)


def _in_session_order(builder: HistoryBuilder, rows: Sequence[Row]) -> list[Row]:
    """Sort rows that have a single timestamp, or none, oldest first."""
    timed = [(row.time("time") or 0, row) for row in rows]
    if is_newest_first([time for time, _ in timed]):
        timed.reverse()
    ordered = [row for _, row in sorted(timed, key=itemgetter(0))]
    if ordered != list(rows):
        builder.note(SORTED_BY_TIME_NOTE)
    return ordered


def _parse_operation(row: Row, durations: FloatDurations) -> Interval:
    # Without a process field, only timestamps order the operations.
    process = row.line if row.process is None else row.process
    argument = row.argument()
    f = row.f or ("txn" if "steps" in row.fields.roles or is_transaction(argument) else None)
    if f is None:
        raise row.history_error("the row has no operation name, such as read or write")
    argument, value = row.values(f, process)
    start, end = start_and_end(row)
    outcome = row.outcome or ("info" if end is None else "ok")
    if end is None and outcome == "ok":
        outcome = "info"  # without an end time, the operation may take effect at any later time
    if outcome != "ok" and row.fields.is_log:
        value = argument  # the operation returned no position and no records
    end = start if end is None else durations.end_of(row, end)
    return Interval(
        row.line, process, f, argument, value, start, end, outcome, row.error, row.is_final
    )


def start_and_end(row: Row) -> tuple[Time, Time | None]:
    """Return when an operation began and ended; the end is None if it never did."""
    if not row.fields.timed:
        return 0, 0
    start, end = row.time("start"), row.time("end")
    if start is None:
        raise row.history_error("the operation has no start time")
    if "duration" in row.fields.roles and end is None:
        units = row.fields.units
        if (row.is_date("start") or "start" in units) != ("duration" in units):
            name = row.fields.roles["start" if "duration" in units else "duration"][0]
            raise row.history_error(
                f"the time field {name} has no unit; add _s, _ms, _us or _ns to its name"
            )
        duration = row.time("duration")
        end = None if duration is None else add_times(start, duration)
    if end is not None and end < start:
        if row.value("end") == NEVER_RETURNED:
            return start, None
        raise row.history_error("the operation ends before it starts")
    return start, end


def _group_into_transactions(rows: Sequence[Row], durations: FloatDurations) -> list[Interval]:
    """Group rows, one per step, into transactions in the order of their first rows."""
    found: dict[Any, list[Row]] = {}
    reuses: Counter[Any] = Counter()  # a session may use an id again after its commit
    for row in rows:
        name = row.value("transaction")
        txn_key = row.process, (row.line,) if name is None else str(name)
        steps = found.get((txn_key, reuses[txn_key]), [])
        if (
            len(steps) > 1
            and steps[-1].f in _OUTCOME_BY_END_COMMAND
            and row.f not in _OUTCOME_BY_END_COMMAND
        ):
            reuses[txn_key] += 1
        found.setdefault((txn_key, reuses[txn_key]), []).append(row)
    commits = any(row.f == "commit" for row in rows)
    return [_combine_steps(steps, durations, commits=commits) for steps in found.values()]


def _combine_steps(rows: Sequence[Row], durations: FloatDurations, *, commits: bool) -> Interval:
    """Combine rows, one per step, into a transaction.

    Args:
        commits: Whether the file marks committed transactions with a commit row.
    """
    invoked, completed = [], []
    steps = [_parse_operation(row, durations) for row in rows]
    for row, step in zip(rows, steps, strict=True):
        if step.f not in _OUTCOME_BY_END_COMMAND and step.f not in _BEGIN_COMMANDS:
            name = row.step_name(step.f)
            invoked.append([name, row.key(), None if name in ("r", "delete") else step.asked])
            completed.append([name, row.key(), None if name == "delete" else step.value])
    outcomes = {row.outcome for row in rows} | {
        _OUTCOME_BY_END_COMMAND.get(step.f) for step in steps
    }
    last = [step.outcome for step in steps if step.f == "commit" or not commits]
    unknown = "info" in outcomes or "info" in last or not last
    outcome: OpType = "fail" if "fail" in outcomes else "info" if unknown else "ok"
    if outcome == "fail" and any(_may_have_committed(row, commits=commits) for row in rows):
        outcome = "info"
    return steps[0]._replace(
        f="txn",
        asked=invoked,
        value=completed,
        outcome=outcome,
        start=min(step.start for step in steps),
        end=max(step.end for step in steps),
    )


def _may_have_committed(row: Row, *, commits: bool) -> bool:
    """Return whether a commit timed out, so that a rollback or another row proves nothing."""
    is_commit = row.f == "commit" if commits else row.doubtful_failure is not None
    return is_commit and row.outcome == "info" and row.timeout is not None


def _relative_to_first(found: Sequence[Interval]) -> list[Interval]:
    """Count times from the start of the first operation."""
    first = min((op.start for op in found), default=0)
    shift = -first if isinstance(first, int) else EXACT.minus(first)
    return [
        op._replace(start=add_times(op.start, shift), end=add_times(op.end, shift)) for op in found
    ]
