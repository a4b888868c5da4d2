"""Reads a large table, JSON or EDN file in any layout, without a Python object for each row.

`record_shapes` groups the rows, `record_templates` derives their meaning from the ordinary reader,
and C++ translates them to operations in real-time order.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from harness.errors import HistoryError
from harness.formats.events import (
    EventOrder,
    TimeConflict,
    choose_event_order,
    event_error,
    overlap_warning,
)
from harness.formats.history_builder import HistoryBuilder, distinguish_booleans, index_operations
from harness.formats.layout import Assumption, Layout, ParsedHistory, ReaderOptions
from harness.formats.lazy_history import LazyEventHistory
from harness.formats.record_fields import (
    Row,
    doubtful_errors,
    doubtful_failures,
    report_unclear_outcomes,
    unchecked_versions,
)
from harness.formats.record_shapes import ShapedFile
from harness.formats.record_templates import Example, ShapedRow, Template, row_template
from harness.formats.records import (
    JepsenEvent,
    add_fields_to_layout,
    new_builder,
    unmatched_options,
)
from harness.history import NEMESIS, History, Op
from harness.history.files import gc_disabled
from harness.native import _core

Rename = Callable[[ParsedHistory], None]


class LazyRecordHistory(LazyEventHistory):
    """The operations that C++ has translated from a file's records."""

    def __init__(self, translation: _core.Translation, layout: Layout) -> None:
        super().__init__(_core.Text(translation), own=False)
        self._translation, self._layout = translation, layout
        layout.has_one_time = layout.has_concurrent_ties and not self.text.is_timed

    def layout(self, path: Path) -> Layout:
        return self._layout

    def history(self) -> History:
        """Decode all events, for the checkers that need Python objects."""
        lines = self._translation.json_lines()
        with gc_disabled():
            events = msgspec.json.Decoder(JepsenEvent).decode_lines(lines)
            history = index_operations(
                [Op(0, e.time, e.type, e.process, e.f, e.value, e.error) for e in events],
                self.text.is_timed,
            )
            if b"true" in lines or b"false" in lines:
                distinguish_booleans(history)
        return history


def scan_records(
    path: Path, how: ReaderOptions, rename: Rename, suffix: str, *, is_own: bool = False
) -> LazyRecordHistory | None:
    """Return the history in a file, or None if it needs the ordinary reader.

    That includes every invalid file, so that the ordinary reader reports the first error.

    Args:
        rename: Renames the operations of a history in place, and adds a note about that.
        suffix: See `ShapedFile`.
        is_own: Whether the first line is an event in the native format of the harness.
    """
    try:
        with gc_disabled():
            return LazyRecordHistory(*_translate(path, how, rename, suffix, is_own=is_own))
    except HistoryError, ValueError, RecursionError:
        return None


def _translate(
    path: Path, how: ReaderOptions, rename: Rename, suffix: str, *, is_own: bool
) -> tuple[_core.Translation, Layout]:
    if how.options.assumes(Assumption.KEYS_EXPIRE):
        raise _core.Unusual("an operation's outcome depends on the other rows")
    file = ShapedFile(path, how, suffix)
    fields = file.fields
    fields.require_roles()
    if (
        is_own
        and how.nil_is_a_value
        and not how.options
        and {*fields.source.names} <= {*Op.__struct_fields__}
    ):
        raise _core.Unusual("the native format has its own reader")
    examples = _first_rows(file)
    rows = [each.row for each in examples if each is not None]
    templates = _Templates(file, _Renamer(rename, rows))
    translation = file.records.translate(
        [each and row_template(file, each) for each in examples], templates.derive
    )
    builder = new_builder([fields], file.how)
    _arrange(translation, builder, rows)
    _report_warnings(translation, builder, templates.derived)
    builder.nil_reads = translation.nil_reads
    alternatives = report_unclear_outcomes(builder, rows) + doubtful_errors(rows)
    alternatives += doubtful_failures([rows])
    layout = builder.build().layout
    of_operations = (each.alternatives for each in templates.derived if each.alternatives)
    layout.alternatives += [*next(of_operations, ()), *alternatives]
    layout.final_reads = frozenset(translation.final_reads)
    layout.unproven = next(
        (each.unproven for each in templates.derived if each.unproven), layout.unproven
    )
    layout.unchecked += unchecked_versions(rows)
    layout.notes += templates.renamer.notes
    add_fields_to_layout(fields, layout)
    layout.warnings += unmatched_options([fields], how.options)
    return translation, layout


def _first_rows(file: ShapedFile) -> list[ShapedRow | None]:
    """Return the first row of each shape; None if the shape is not that of a client's record."""
    source = file.fields.source
    records = dict(zip(source.lines, source.records, strict=True))
    found: list[ShapedRow | None] = []
    for shape in file.shapes:
        row = Row(file.fields, shape.line, records[shape.line]) if shape.line in records else None
        if row is None or row.process == NEMESIS:
            found.append(None)
        else:
            row.count = shape.rows
            found.append(ShapedRow(row, shape))
    if not any(found):
        raise _core.Unusual("the file has no operations")
    return found


class _Renamer:
    """Renames the synonyms in a few events as if they were within the whole history.

    Whether `get` means `read` depends on the other operations and on the types of their values, so
    each call includes an example of each.
    """

    def __init__(self, rename: Rename, rows: Sequence[Row]) -> None:
        self._rename, self._keyed = rename, rows[0].fields.keyed
        examples = {}
        for row in rows:
            if not row.fields.has_events or row.event_type == "invoke":
                f = row.f or "txn"
                for value in row.values(f, row.line):
                    last = value[-1] if type(value) is list and value else None
                    examples[f, type(value), type(last)] = Op(0, 0, "invoke", 0, f, value)
        self._examples = list(examples.values())
        self.notes = self._notes_after_renaming(History())

    def __call__(self, history: History) -> None:
        if self._notes_after_renaming(history) != self.notes:
            raise _core.Unusual("the synonyms depend on this operation")

    def _notes_after_renaming(self, history: History) -> list[str]:
        layout = Layout(keyed=self._keyed)
        self._rename(ParsedHistory(History([*map(replace, self._examples), *history]), layout))
        return layout.notes


class _Templates:
    """Derives the templates that C++ requests.

    Attributes:
        derived: The templates so far, which C++ identifies by their positions.
    """

    def __init__(self, file: ShapedFile, renamer: _Renamer) -> None:
        self._file, self.renamer = file, renamer
        self.derived: list[Template] = []

    def derive(
        self, texts: Sequence[tuple[int, bytes, int]], relations: Mapping[int, int], is_first: bool
    ) -> Template:
        """See `_core.Records.translate`."""
        file = self._file
        if len(self.derived) > file.max_shapes:
            raise _core.Unusual("too many operations are unusual")
        rows = [
            ShapedRow(Row(file.fields, line, file.record(text)), file.shapes[shape])
            for line, text, shape in texts
        ]
        may_repeat = is_first and all(each.shape.rows > 1 for each in rows)
        example = Example(file, rows, relations, self.renamer)
        self.derived.append(example.template(tries_general=may_repeat))
        return self.derived[-1]


def _arrange(translation: _core.Translation, builder: HistoryBuilder, rows: Sequence[Row]) -> None:
    """Put the events in real-time order."""
    fields, order = rows[0].fields, EventOrder.INTERVALS
    if fields.has_events:
        conflict = translation.time_conflict()
        order = choose_event_order(builder, conflict and TimeConflict(*conflict))
        has_harmless_error = any(row.error != event_error(row) for row in rows)
        if order is EventOrder.INTERVALS and (fields.is_kafka or has_harmless_error):
            raise _core.Unusual("the templates apply only to events that keep their order")
    breaks_ties = order is EventOrder.INTERVALS and builder.options.assumes(Assumption.LINE_ORDER)
    if breaks_ties or order is EventOrder.WIDENED:
        raise _core.Unusual("only `events` has this order")
    builder.has_concurrent_ties = order is EventOrder.INTERVALS
    translation.arrange(order, not fields.has_events, builder.fraction_exponent)
    if fields.is_kafka and translation.has_lanes:
        raise _core.Unusual("`events` has further rules for overlapping consumers")


def _report_warnings(
    translation: _core.Translation, builder: HistoryBuilder, templates: Sequence[Template]
) -> None:
    """Add the first warnings in the order of the events, and count the others."""
    omitted = translation.overlap_count + sum(len(each.warnings) for each in templates)
    for line, template, overlapping_process in translation.warnings:
        if overlapping_process is None:
            builder.add_warnings(templates[template].warnings)
            omitted -= len(templates[template].warnings)
        else:
            builder.warn(line, overlap_warning(msgspec.json.decode(overlapping_process)))
            omitted -= 1
    builder.omitted_warnings += omitted
