"""Derives templates from the ordinary reader, with which C++ turns records into operations.

The ordinary reader converts one operation of each shape (see `record_shapes`), whose variable cells
are replaced with unique markers. The positions of the markers in its events give the template. For
example, the row `get,KEY,RESULT` completes with `[KEY, RESULT]`. The template must then reproduce
the events of the original operation, and of a copy whose markers are all equal. That fails if the
reader computes with a cell, compares two cells or warns about the operation. The reader then
converts each operation of that shape by itself.

In a file of events, an operation has two rows. The reader compares their keys and values, so the
shape includes the `Relation` of each field, and the markers preserve it.
"""

import contextlib
import copy
import enum
import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.errors import HistoryError
from harness.formats.completions import is_transaction
from harness.formats.events import add_events_without_times, add_operations, start_and_end
from harness.formats.field_names import TIMES
from harness.formats.layout import AlternativeMapping, Layout
from harness.formats.log_records import named
from harness.formats.record_fields import Row
from harness.formats.record_shapes import MEMBER_NAMES, Shape, ShapedFile
from harness.formats.records import new_builder
from harness.history import History, Op
from harness.history.operations import OpType
from harness.history.values.strict_bool import with_strict_bools
from harness.native import _core

_LINE: Final = -1  # the field number that stands for a row's line
_FIRST_MARKER: Final = 7_391_582_046 * 10**8
_LONG_LIST: Final = 4  # a shape does not distinguish lengths from here on
_COMPARED_ROLES: Final = ("key", "value", "expected", "version", "result", "steps")
_encoder = msgspec.json.Encoder(decimal_format="number")


class Cell(NamedTuple):
    """Identifies a cell of an operation by the number of its field, and by its row."""

    field: int
    in_completion: bool = False


class Relation(enum.IntEnum):
    """How a completion's cell relates to that of its invocation. C++ has the same numbers."""

    DIFFERS = 0
    FILLS_NILS = 1  # they differ only where the invocation has nil, as [KEY, 5] and [KEY, nil] do
    EQUALS = 2


class Placeholder(NamedTuple):
    """Stands for a cell in JSON text.

    Attributes:
        in_string: Whether the cell is part of a string, as in a key that joins two fields.
        members: If set, the cell is a list of objects, and each becomes a pair of these members.
    """

    cell: Cell
    in_string: bool = False
    members: Sequence[str] = ()

    def fill(self, cells: Mapping[Cell, Any]) -> str:
        contents = cells[self.cell]
        if self.members:
            contents = [[each.get(name) for name in self.members] for each in contents]
        return _to_json(str(contents))[1:-1] if self.in_string else _to_json(contents)


Pattern = Sequence[str | Placeholder]


class TimeField(NamedTuple):
    """The number of a field, whose unit is 10**`exponent` nanoseconds if it is known."""

    field: int
    exponent: int
    is_duration: bool


class RowKind(enum.IntEnum):
    """What a row records. C++ has the same numbers."""

    OPERATION = 0
    INVOCATION = 1
    COMPLETION = 2


class RowTemplate(NamedTuple):
    """How to find the process and the times in the rows of one shape.

    Attributes:
        start: The start of an operation, or the time of an event.
        compared: The variable fields whose `Relation` between two events matters.
    """

    kind: RowKind
    process: Pattern
    start: TimeField | None
    end: TimeField | None
    compared: Sequence[int]


class Template(NamedTuple):
    """How to turn the operations of one shape into events.

    Attributes:
        invocation: An unclosed JSON object with the constant fields of the invocation.
        completion: The same for the completion.
        invoked: The value of the invocation.
        completed: The value of the completion.
        is_dropped: Whether the operation is an ignored read of nil.
        is_general: False if the template applies only to the operation that it was derived from.
        unproven: See `Layout`.
        alternatives: See `Layout`.
    """

    f: str = ""
    outcome: OpType = "ok"
    invocation: str = ""
    completion: str = ""
    invoked: Pattern = ()
    completed: Pattern = ()
    is_final: bool = False
    is_dropped: bool = False
    is_general: bool = True
    warnings: Sequence[str] = ()
    unproven: str | None = None
    alternatives: Sequence[AlternativeMapping] = ()


class ShapedRow(NamedTuple):
    row: Row
    shape: Shape


class _Parsed(NamedTuple):
    """The contents of a cell that need no parsing."""

    value: Any


class _Reading(NamedTuple):
    """The variable cells of an operation, and what the reader made of the operation."""

    cells: Mapping[Cell, Any]
    history: History
    layout: Layout

    @property
    def invoke(self) -> Op:
        return self.history[0]

    @property
    def done(self) -> Op:
        """The completion; for a pending operation, one of unknown outcome."""
        return self.history[1] if len(self.history) > 1 else replace(self.invoke, type="info")

    @property
    def constants(self) -> tuple[str, ...]:
        """Everything but the values, which a template cannot vary."""
        return tuple(map(_constant_fields, self.history))


def row_template(file: ShapedFile, shaped: ShapedRow) -> RowTemplate:
    """Return the template for the shape of a row. Raises `HistoryError` or ValueError."""
    row, names = shaped.row, file.records.names
    fields = row.fields

    def time_field(role: str) -> TimeField:
        exponent = len(str(fields.units.get(role, 1))) - 1
        return TimeField(names.index(row.field_of(role)), exponent, role == "duration")

    process = Example(file, [shaped], {}).process()
    if not fields.has_events:
        end = None
        if start_and_end(row)[1] is not None:
            end = time_field("duration" if row.value("end") is None else "end")
        return RowTemplate(RowKind.OPERATION, process, time_field("start"), end, ())
    kind = RowKind.INVOCATION if row.event_type == "invoke" else RowKind.COMPLETION
    compared = [name for role in _COMPARED_ROLES for name in fields.roles.get(role, ())]
    return RowTemplate(
        kind,
        process,
        start=None if row.time("time") is None else time_field("time"),
        end=None,
        compared=[names.index(name) for name in compared if name in shaped.shape.variable],
    )


class Example:
    """An operation from which a template is derived.

    Args:
        rows: Its row, or its invocation and any completion.
        relations: By the number of a field; a missing field differs.
        rename: Renames the operations of a history in place.
    """

    def __init__(
        self,
        file: ShapedFile,
        rows: Sequence[ShapedRow],
        relations: Mapping[int, int],
        rename: Callable[[History], None] = lambda history: None,
    ) -> None:
        self._file, self._rows, self._rename = file, [each.row for each in rows], rename
        self._names = names = file.records.names
        fields = file.fields
        self._cells: dict[Cell, Any] = {
            Cell(names.index(name), in_completion=at > 0): fields.value(row.record, name)
            for at, (row, shape) in enumerate(rows)
            for role, of_role in fields.roles.items()
            for name in of_role
            if role not in TIMES and name in shape.variable
        }
        self._cells[Cell(_LINE)] = rows[0].row.line
        # C++ has paired the events by their process.
        same = [names.index(name) for name in fields.roles.get("process", ())]
        self._relations = {**relations, **dict.fromkeys(same, Relation.EQUALS)}

    def process(self) -> Pattern:
        """Return the process of the first row. Raises `HistoryError` or ValueError."""
        variants = self._variants()
        rows = [self._with_cells(cells)[0] for cells in variants]
        absent = [0 if row.fields.has_events else row.line for row in rows]
        found = [b if a.process is None else a.process for a, b in zip(rows, absent, strict=True)]
        return self._pattern(variants, found)

    def template(self, *, tries_general: bool) -> Template:
        """Return a template, which is general if possible. Raises `HistoryError` or ValueError."""
        if tries_general:
            with contextlib.suppress(HistoryError, ValueError):
                return self._general_template()
        reading = self._read({})
        layout = reading.layout
        return self._template([reading])._replace(
            is_general=False,
            warnings=layout.warnings,
            unproven=layout.unproven,
            alternatives=layout.alternatives,
        )

    def _general_template(self) -> Template:
        readings = [self._read(cells) for cells in self._variants()]
        layouts = [each.layout for each in readings]
        if any(each.warnings or each.unproven or each.alternatives for each in layouts):
            raise _core.Unusual("a message names the line of the operation")
        if len({each.constants for each in readings}) > 1:
            raise _core.Unusual("the outcome depends on a variable cell")
        template = self._template(readings)
        completed = {part.cell for part in template.completed if isinstance(part, Placeholder)}
        for part in template.invoked:
            if isinstance(part, Placeholder) and part.cell not in completed:
                self._require_matching_steps(part.cell, completed)
        return template

    def _require_matching_steps(self, invoked: Cell, completed: set[Cell]) -> None:
        """A shape does not include every step, so only a relation shows that the steps match."""
        is_related = invoked.field in self._relations and Cell(invoked.field, True) in completed
        has_no_result = len(self._rows) > 1 and not completed
        if is_transaction(self._cells[invoked]) and not is_related and not has_no_result:
            raise _core.Unusual("each completion must be compared with its invocation")

    def _template(self, readings: Sequence[_Reading]) -> Template:
        first = readings[0]
        if not first.history:
            return Template(is_dropped=True)
        variants = [each.cells for each in readings]
        return Template(
            f=first.invoke.f,
            outcome=first.done.type,
            invocation=_constant_fields(first.invoke),
            completion=_constant_fields(first.done),
            invoked=self._pattern(variants, [each.invoke.value for each in readings]),
            completed=self._pattern(variants, [each.done.value for each in readings]),
            is_final=bool(first.layout.final_reads),
        )

    def _variants(self) -> list[dict[Cell, Any]]:
        """Return the variable cells with unique markers, with equal markers, and unchanged."""
        unique, equal = itertools.count(_FIRST_MARKER), itertools.repeat(_FIRST_MARKER)
        return [self._markers(unique), self._markers(equal), self._cells]

    def _markers(self, numbers: Iterator[int]) -> dict[Cell, Any]:
        markers: dict[Cell, Any] = {}
        for cell, contents in self._cells.items():
            invoked = Cell(cell.field)
            relation = self._relations.get(cell.field) if invoked in markers else None
            if relation == Relation.EQUALS:
                markers[cell] = markers[invoked]
            elif relation == Relation.FILLS_NILS:
                markers[cell] = self._fill_nils(markers[invoked], contents, numbers)
            else:
                markers[cell] = self._marker_for(contents, numbers)
        return markers

    def _fill_nils(self, marker: Any, completed: Any, numbers: Iterator[int]) -> Any:
        """Return a marker for a completion, given the marker for its invocation."""
        if marker is None:
            return self._mark_if_variable(completed, numbers)
        if type(marker) is not list:
            return marker
        pairs = zip(marker, _lengthened(completed), strict=True)
        return [self._fill_nils(one, other, numbers) for one, other in pairs]

    def _mark_if_variable(self, part: Any, numbers: Iterator[int]) -> Any:
        is_digits = type(part) is str and part.isdecimal()
        varies = type(part) in (list, dict) or is_digits or self._file.is_variable(part)
        return self._marker_for(part, numbers) if varies else part

    def _marker_for(self, value: Any, numbers: Iterator[int]) -> Any:
        """Return another value of the same shape."""
        if type(value) is list:
            return [self._mark_if_variable(each, numbers) for each in _lengthened(value)]
        if type(value) is dict:
            return {
                self._mark_if_variable(name, numbers): self._mark_if_variable(each, numbers)
                for name, each in value.items()
            }
        if type(value) is float:
            return next(numbers) % 10**12 + 0.5
        return next(numbers) if type(value) is int else f"{next(numbers)}-1"

    def _with_cells(self, cells: Mapping[Cell, Any]) -> list[Row]:
        """Return the rows with other contents in some cells."""
        fields, parse = copy.copy(self._file.fields), self._file.fields.source.parse
        fields.source = replace(
            fields.source, parse=lambda cell: cell.value if type(cell) is _Parsed else parse(cell)
        )
        rows = []
        for at, row in enumerate(self._rows):
            changes = {
                self._names[cell.field]: _Parsed(contents)
                for cell, contents in cells.items()
                if cell.field != _LINE and cell.in_completion == (at > 0)
            }
            line = cells.get(Cell(_LINE, at > 0), row.line)
            rows.append(Row(fields, line, row.record | changes))
        return rows

    def _read(self, cells: Mapping[Cell, Any]) -> _Reading:
        """Apply the ordinary reader to the operation, with other contents in some cells."""
        rows = self._with_cells(cells) if cells else self._rows
        fields, original = rows[0].fields, self._file.fields
        if any(row.f == "drain" for row in rows):
            raise _core.Unusual("the operation needs the other rows")
        builder = new_builder([fields], self._file.how)
        if fields.has_events:
            add_events_without_times(builder, rows)
        else:
            add_operations(builder, [rows])
        history, layout = builder.build()
        self._rename(history)
        # Keep cached properties, which may have read every record.
        vars(original).update(vars(fields), source=original.source)
        return _Reading(cells, history, layout)

    def _pattern(self, variants: Sequence[Mapping[Cell, Any]], values: Sequence[Any]) -> Pattern:
        """Return the pattern that gives each of `values` from the cells of its variant."""
        markers = {
            cell: marker
            for cell, marker in variants[0].items()
            if not cell.in_completion or marker is not variants[0].get(Cell(cell.field))
        }
        parts = list(_split_at_markers(values[0], markers))
        for cells, value in zip(variants, values, strict=True):
            text = "".join(part if isinstance(part, str) else part.fill(cells) for part in parts)
            # Decoding also rejects the values that JSON cannot hold, such as the EDN map {1 2}.
            if with_strict_bools(msgspec.json.decode(text)) != value:
                raise _core.Unusual("the reader transforms a variable cell")
        return parts


def _lengthened(elements: list[Any]) -> list[Any]:
    """Return a long list with one more element, so that no template can rely on its length."""
    return [*elements, *elements[_LONG_LIST - 1 : _LONG_LIST]]


def _split_at_markers(value: Any, markers: Mapping[Cell, Any]) -> Iterator[str | Placeholder]:
    """Yield the JSON text of a value, with placeholders for the markers in it."""
    text = _to_json(value)
    found = [Placeholder(cell) for cell, marker in markers.items() if marker is value]
    found = found or [each for each in _placeholders(markers) if each.fill(markers) == text]
    if len(found) == 1:
        yield found[0]
    elif type(value) is list and value:
        for i, element in enumerate(value):
            yield "," if i else "["
            yield from _split_at_markers(element, markers)
        yield "]"
    elif type(value) is dict and value:
        for i, (name, element) in enumerate(value.items()):
            yield "," if i else "{"
            yield from _split_at_markers(str(name), markers)
            yield ":"
            yield from _split_at_markers(element, markers)
        yield "}"
    else:
        scalars = {str(each): cell for cell, each in markers.items() if type(each) in (int, str)}
        for part in re.split(r"(\d{18}(?:-1)?)", text):
            yield Placeholder(scalars[part], in_string=True) if part in scalars else part


def _placeholders(markers: Mapping[Cell, Any]) -> Iterator[Placeholder]:
    for cell, marker in markers.items():
        yield Placeholder(cell)
        if type(marker) is list and {*map(type, marker)} == {dict}:
            for members in itertools.permutations(named(marker[0], MEMBER_NAMES), 2):
                yield Placeholder(cell, members=members)


def _constant_fields(op: Op) -> str:
    error = {} if op.error is None else {"error": op.error}
    return _to_json({"type": op.type, "f": op.f, **error}).removesuffix("}")


def _to_json(value: Any) -> str:
    try:
        return _encoder.encode(value).decode()
    except TypeError as e:
        raise _core.Unusual(str(e)) from e
