"""Assembles records that are whole operations, or the steps of transactions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from operator import itemgetter
from typing import Any, Final

from harness.formats.answers import is_transaction
from harness.formats.assembly import Assembly, owned
from harness.formats.events import SORTED, is_newest_first
from harness.formats.intervals import Interval, add_in_order
from harness.formats.names import READS
from harness.formats.rows import Row
from harness.history.operations import OpType

_SECOND_NS: Final = 10**9
_NEVER_RETURNED: Final = -1  # the return time of a pending operation in Porcupine's users
_BEGINS: Final = ("begin", "begin transaction", "start transaction")
_ENDS: Final[dict[str, OpType]] = {"commit": "ok", "rollback": "fail", "abort": "fail"}


def add_operations(assembly: Assembly, files: Sequence[Sequence[Row]]) -> None:
    """Add the operations of one or more files, by their start and end times if they have any."""
    fields = files[0][0].fields
    found: list[Interval] = []
    for rows in files:
        ordered = rows if fields.timed else _in_session_order(assembly, rows)
        steps = "transaction" in fields.roles
        found += _transactions(ordered) if steps else [_operation(row) for row in ordered]
    if fields.timed:
        add_in_order(assembly, _scaled(found, has_unit=bool(fields.units)))
        return
    for op in found:
        assembly.add(op.line, op.outcome, op.process, op.f, op.value, 0, op.error, final=op.final)


def _in_session_order(assembly: Assembly, rows: Sequence[Row]) -> list[Row]:
    """Return rows that have at most one time each, oldest first."""
    timed = [(row.time("time") or 0, row) for row in rows]
    if is_newest_first([time for time, _ in timed]):
        timed.reverse()
    ordered = [row for _, row in sorted(timed, key=itemgetter(0))]
    if ordered != list(rows):
        assembly.note(SORTED)
    return ordered


def _operation(row: Row) -> Interval:
    # Without a field for processes, nothing orders two operations but their times.
    process = row.line if row.process is None else row.process
    asked = row.argument()
    f = row.f or ("txn" if "steps" in row.fields.roles or is_transaction(asked) else None)
    if f is None:
        raise row.wrong("the row has no operation name, such as read or write")
    value = row.final_value(f)
    if f in READS and (f != "get" or type(asked) is not list):  # a hash's get names its field
        asked = None
    asked, value = (owned(f, its, process, keyed=False) for its in (asked, value))
    if row.fields.keyed:
        asked, value = [row.key(), asked], [row.key(), value]
    start, end = _times(row)
    outcome = row.outcome or ("info" if end is None else "ok")
    if end is None and outcome == "ok":
        outcome = "info"  # without an end, nothing is known to have happened after it
    return Interval(row.line, process, f, asked, value, start, start if end is None else end,
                    outcome, row.error, row.is_final)  # fmt: skip


def _times(row: Row) -> tuple[float, float | None]:
    """Return when an operation began and ended; the end is None if it never did."""
    if not row.fields.timed:
        return 0, 0
    start, end = row.time("start"), row.time("end")
    if start is None:
        raise row.wrong("the operation has no start time")
    if "duration" in row.fields.roles and end is None:
        units = row.fields.units
        if (row.is_date("start") or "start" in units) != ("duration" in units):
            name = row.fields.roles["start" if "duration" in units else "duration"][0]
            raise row.wrong(
                f"the time field {name} has no unit; add _s, _ms, _us or _ns to its name"
            )
        duration = row.time("duration")
        end = None if duration is None else start + duration
    if end is not None and end < start:
        if row.value("end") == _NEVER_RETURNED:
            return start, None
        raise row.wrong("the operation ends before it starts")
    return start, end


def _transactions(rows: Sequence[Row]) -> list[Interval]:
    """Return the transactions whose steps are rows, in the order of their first rows."""
    found: dict[Any, list[Row]] = {}
    reuses: Counter[Any] = Counter()  # a session may use an id again after its commit
    for row in rows:
        name = row.value("transaction")
        its = row.process, (row.line,) if name is None else str(name)
        steps = found.get((its, reuses[its]), [])
        if len(steps) > 1 and steps[-1].f in _ENDS and row.f not in _ENDS:
            reuses[its] += 1
        found.setdefault((its, reuses[its]), []).append(row)
    commits = any(row.f == "commit" for row in rows)
    return [_transaction(steps, commits=commits) for steps in found.values()]


def _transaction(rows: Sequence[Row], *, commits: bool) -> Interval:
    """Return the transaction of some rows. `commits`: committed transactions have a commit row."""
    asked, seen = [], []
    steps = [_operation(row) for row in rows]
    for row, step in zip(rows, steps, strict=True):
        if step.f not in _ENDS and step.f not in _BEGINS:
            name = row.step_name(step.f)
            asked.append([name, row.key(), None if name in ("r", "delete") else step.asked])
            seen.append([name, row.key(), None if name == "delete" else step.value])
    outcomes = {row.outcome for row in rows} | {_ENDS.get(step.f) for step in steps}
    last = [step.outcome for step in steps if step.f == "commit" or not commits]
    unknown = "info" in outcomes or "info" in last or not last
    outcome: OpType = "fail" if "fail" in outcomes else "info" if unknown else "ok"
    return steps[0]._replace(
        f="txn", asked=asked, value=seen, outcome=outcome,
        start=min(step.start for step in steps), end=max(step.end for step in steps),
    )  # fmt: skip


def _scaled(found: Sequence[Interval], *, has_unit: bool) -> list[Interval]:
    """Return operations with times in nanoseconds since the first. Numbers without a unit are
    seconds if some have a fraction."""
    whole = all(type(time) is int for op in found for time in (op.start, op.end))
    scale = 1 if whole or has_unit else _SECOND_NS
    first = min((op.start for op in found), default=0)
    return [
        op._replace(start=round((op.start - first) * scale), end=round((op.end - first) * scale))
        for op in found
    ]
