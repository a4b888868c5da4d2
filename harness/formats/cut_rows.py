"""Reads the legible part of a cut last row, with the parser and the field roles of its file."""

import csv
import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

from harness.errors import HistoryError
from harness.formats import (
    FORMATS,
    Format,
    edn,
    field_names,
    jepsen,
    porcupine_records,
    scalars,
    tables,
    transactions,
)
from harness.formats.cut_values import ANY, agrees, is_cut, parse_cut
from harness.formats.events import start_and_end
from harness.formats.fields import FieldMap, is_nemesis
from harness.formats.last_lines import LastLine
from harness.formats.layout import ReaderOptions, Record
from harness.formats.record_fields import Row
from harness.formats.records import map_fields
from harness.formats.scalars import Time
from harness.formats.text import read_head

_OUTCOME_ROLES: Final = ("status", "error", "result")
_NOT_OK: Final = ("invoke", "info", "fail")


class CutRow(NamedTuple):
    """What is known of the operation in a cut row. Values are patterns; see `cut_values`.

    Attributes:
        f: The operation's name, after the user's --operation options.
        key: The key field; `ANY` also if the file has none.
        argument: The argument without the key field, or the steps of a transaction.
        start: The earliest possible start, as a time of the history; None if there is no bound.
        end: The end, if the row also shows that the operation succeeded.
        is_step: Whether the row is one step of a transaction.
        unfinished: The processes whose last transaction the row may continue or roll back.
        may_be_observed: Whether the history lacks the operation, and others may show its effect.
        may_succeed: Whether the row may report a success, and so the result of a read.
        is_event: Whether the row is an invocation or a completion, rather than a whole operation.
    """

    f: str = ANY
    key: Any = ANY
    argument: Any = ANY
    start: int | None = None
    end: int | None = None
    is_step: bool = False
    unfinished: frozenset[str] = frozenset()
    may_be_observed: bool = True
    may_succeed: bool = True
    is_event: bool = False


def read_cut_rows(
    lines: Sequence[LastLine], files: Sequence[tuple[Path, Format]], how: ReaderOptions
) -> list[CutRow]:
    """Return what is legible in each of the `lines`.

    Args:
        files: The path and format of each file of the history, without the `lines`.

    Raises:
        HistoryError: A file cannot be read.
    """
    form = files[0][1]
    if form.source is None:
        # The other formats list events in order; see `may_be_observed`.
        return [_read_event(x.text) if form.timed else _read_step(x.text, form) for x in lines]
    sources = [each.source(path, how.options) for path, each in files if each.source]
    maps = map_fields(sources, how)
    rows = [[Row(m, 0, record) for record in m.source.records] for m in maps]
    clock, found = _Clock([row for each in rows for row in each]), []
    for line in lines:
        at = [path for path, _ in files].index(line.path)
        cut = _CutRecord(maps[at], _parse_record(line, files[at][1], maps[at], how), rows[at])
        found.append(cut.as_row(clock, is_merged=len(files) > 1))
    return found


def _read_event(text: str) -> CutRow:
    is_not_ok = re.search(rf"""(?:\s:|"type":\s*")(?:{"|".join(_NOT_OK)})\b""", text)
    return CutRow(may_be_observed=False, may_succeed=not is_not_ok, is_event=True)


def _read_step(text: str, form: Format) -> CutRow:
    if form is FORMATS["dbcop"]:
        return CutRow()
    f, key, value = [*transactions.split_step(text + ANY, form is FORMATS["plume"]), ANY, ANY][:3]
    return CutRow(f, key, value, is_step=True)


def _parse_record(line: LastLine, form: Format, fields: FieldMap, how: ReaderOptions) -> Record:
    """Return the fields that the line has begun. The last of them is a pattern."""
    if fields.source.is_table:
        header = tables.find_header(read_head(line.path), how.options)
        *cells, last = next(csv.reader([line.text + ANY], delimiter=header.delimiter))
        text = last.removesuffix(ANY).strip()
        if text.startswith(("[", "{", "#", '"')):
            last = tables.format_cell(parse_cut(text, jepsen.decode_json))
        else:
            last = text + ANY
        return dict(zip(header.columns, [*cells, last], strict=False))
    if form in (FORMATS["edn"], FORMATS["kv"]):
        record = parse_cut(line.text, _parse_edn, is_edn=True)
    else:
        record = parse_cut(line.text, jepsen.decode_json)
    paths = [name.lower().split(".") for name in fields.source.names]
    nested = {".".join(path[:i]) for path in paths for i in range(1, len(path))}
    found = dict(jepsen.flatten_record(record, nested)) if type(record) is dict else {}
    for name in found.keys() - set(fields.source.names):
        # Only this row may have used another name for the operation's field.
        if "f" in fields.roles and getattr(field_names.recognize_role(name), "role", None) == "f":
            found.setdefault(fields.roles["f"][0], found[name])
    return found


def _parse_edn(text: str) -> Any:
    return edn.read_first(text, scalars.parse_decimal_or_time)[0]


class _Clock:
    """Converts a time of the files to a time of their history, as `HistoryBuilder` does."""

    def __init__(self, rows: Sequence[Row]) -> None:
        self._origin: Time = 0
        if rows and not rows[0].fields.has_events:
            times = [time for row in rows for time in start_and_end(row) if time is not None]
            self._origin = min(times)
        else:
            times = [_time_or_none(row, "time") or 0 for row in rows]
        has_unit = any(row.fields.units for row in rows)
        is_whole = all(type(self._relative(time)) is int for time in times)
        self._exponent = 0 if has_unit or is_whole else scalars.SECOND_EXPONENT
        self._has_times = len(set(times)) > 1

    def _relative(self, time: Time) -> Time:
        return scalars.simplify_time(scalars.EXACT.subtract(time, self._origin))

    def convert(self, time: Time | None) -> int | None:
        if time is None or not self._has_times:
            return None
        return scalars.round_time(self._relative(time), self._exponent)


def _time_or_none(row: Row, role: str) -> Time | None:
    with suppress(HistoryError):
        return row.time(role)
    return None


class _CutRecord:
    """Interprets the fields of a cut record. `others` are the complete rows of its file."""

    def __init__(self, fields: FieldMap, record: Record, others: Sequence[Row]) -> None:
        self._fields, self._record, self._others = fields, record, others
        self._row = self._row_of(record)

    def _row_of(self, record: Record) -> Row:
        # A row needs a process, which may be illegible.
        process = dict.fromkeys(self._fields.roles.get("process", ()), "0")
        return Row(self._fields, 0, record | process)

    def _pattern(self, role: str) -> Any:
        names = self._fields.roles.get(role, ())
        if names and all(name in self._record for name in names):
            with suppress(ValueError):
                return self._fields.read(self._record, role)
        return ANY

    def _is_legible(self, role: str) -> bool:
        return not is_cut(self._pattern(role))

    @property
    def _outcome(self) -> str | None:
        """The outcome, or None if a field that may state it is illegible."""
        roles = self._fields.roles
        if all(self._is_legible(role) for role in _OUTCOME_ROLES if role in roles):
            with suppress(HistoryError):
                return self._row.outcome or "ok"
        return None

    def may_be_observed(self, *, is_merged: bool) -> bool:
        """Return whether the row may be an operation that took effect before another one ended.

        An operation without its completion is already indeterminate, and an invocation at the end
        of an ordered file precedes nothing.
        """
        fields = self._fields
        if is_nemesis(self._record):
            return False
        if not fields.has_events:
            return self._outcome != "fail" or "transaction" in fields.roles
        if not fields.timed:
            return not self._is_legible("type") or fields.event_type(self._record) != "fail"
        if self._is_legible("type") and fields.event_type(self._record) != "invoke":
            return False
        return is_merged or not self._is_in_time_order

    @property
    def _is_in_time_order(self) -> bool:
        times = [_time_or_none(row, "time") or 0 for row in self._others]
        if times and self._is_legible("time"):
            times.append(_time_or_none(self._row, "time") or times[-1])
        return all(a <= b for a, b in pairwise(times))

    @property
    def _may_succeed(self) -> bool:
        if is_nemesis(self._record):
            return False
        if not self._fields.has_events:
            return self._outcome in (None, "ok")
        if self._is_legible("type"):
            return self._fields.event_type(self._record) not in _NOT_OK
        prefix = str(self._pattern("type")).partition(ANY)[0]
        return not prefix or not any(word.startswith(prefix) for word in _NOT_OK)

    def as_row(self, clock: _Clock, *, is_merged: bool) -> CutRow:
        if porcupine_records.JOINED_NOTE in self._fields.source.notes:
            return CutRow(may_be_observed=False, is_event=True)
        may_be_observed = self.may_be_observed(is_merged=is_merged)
        if not may_be_observed and not self._may_succeed:
            return CutRow(may_be_observed=False, may_succeed=False)
        is_step = "transaction" in self._fields.roles
        return CutRow(
            f=self._name(),
            key=self._key(),
            argument=self._argument(),
            start=clock.convert(self._start()),
            end=None if is_step else clock.convert(self._end()),
            is_step=is_step,
            unfinished=self._unfinished() if is_step else frozenset(),
            may_be_observed=may_be_observed,
            may_succeed=self._may_succeed,
            is_event=self._fields.has_events,
        )

    def _name(self) -> str:
        pattern = self._pattern("f")
        if not is_cut(pattern):
            return self._row.f or ANY
        prefix = field_names.normalize_word(pattern)
        is_mapped = any(agrees(prefix, word) for word in (*self._fields.operations, "update"))
        return ANY if is_mapped else prefix

    def _key(self) -> Any:
        pattern = self._pattern("key")
        if not is_cut(pattern):
            with suppress(HistoryError):
                return self._row.key()
        return pattern if type(pattern) is str else ANY

    def _argument(self) -> Any:
        roles = self._fields.roles
        if "expected" in roles and agrees(self._name(), "cas"):
            if is_cut(self._name()):
                return self._pattern("value") if self._is_legible("expected") else ANY
            if not self._is_legible("expected"):
                return ANY if self._fields.has_keys_in_values else [ANY, self._pattern("value")]
        if self._pattern("steps" if "steps" in roles else "value") != ANY:
            with suppress(HistoryError):
                return self._row.argument()
        return ANY

    def _start(self) -> Time | None:
        """Return the earliest time at which the operation may have begun."""
        if not self._fields.timed:
            return None
        if "transaction" in self._fields.roles:
            # The transaction may have begun with an earlier step.
            starts = [_time_or_none(row, "start") for row in self._same_transaction()]
            own = self._own_start("start")
            return None if own is None else min(t for t in (own, *starts) if t is not None)
        return self._own_start("time" if self._fields.has_events else "start")

    def _own_start(self, role: str) -> Time | None:
        pattern = self._pattern(role)
        if not is_cut(pattern):
            return _time_or_none(self._row, role)
        # Further digits only increase a plain number, but a date may still get an offset.
        digits = str(pattern).partition(ANY)[0].rstrip(".")
        others = (row.value(role) for row in self._others)
        are_plain = all(str(each).replace(".", "", 1).isdecimal() for each in others)
        if not are_plain or not digits.replace(".", "", 1).isdecimal():
            return None
        name = self._fields.roles[role][0]
        return _time_or_none(self._row_of(self._record | {name: digits}), role)

    def _end(self) -> Time | None:
        # Only a header rules out a further field, such as an error.
        if self._fields.source.is_table and self._outcome == "ok" and self._is_legible("end"):
            return _time_or_none(self._row, "end")
        return None

    def _same_transaction(self) -> list[Row]:
        roles = [role for role in ("process", "transaction") if role in self._fields.roles]
        patterns = {role: self._pattern(role) for role in roles}
        return [
            row
            for row in self._others
            if all(agrees(each, row.value(role)) for role, each in patterns.items())
        ]

    def _unfinished(self) -> frozenset[str]:
        if any(row.f == "commit" for row in self._others):
            return frozenset()  # a transaction without its commit is already indeterminate
        return frozenset(str(row.process) for row in self._same_transaction())
