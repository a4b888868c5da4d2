"""Groups the rows of a large table, JSON or EDN file by shape, so that Python reads only a few.

A cell is *variable* if its exact contents cannot change what a row means: an ordinary number, a
string such as `v17`, a time, or a list of a given structure. Every other cell is a *literal*: an
operation, a status, nil, 0, an error message, and anything that the C++ code does not understand.
Rows have the same shape if they differ only in variable cells of the same type.

An odd row therefore has a shape of its own, wherever it is. The ordinary reader sees the first rows
of the file and one row of each shape, and decides everything from them. A new rule that depends on
a particular word or number in a value must add it to `_LITERAL_WORDS`.
"""

import contextlib
import enum
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.formats import field_names, jepsen, kafka, log_records, tables
from harness.formats.fields import FieldMap
from harness.formats.layout import ReaderOptions, Record, RecordSource
from harness.formats.lazy_history import map_or_read
from harness.formats.scalars import DURATION_PLACES, parse_timestamp
from harness.formats.text import HEAD_BYTES, LIST_IN_OBJECT, check_line_lengths
from harness.history import NEMESIS
from harness.native import _core

HEAD_RECORDS: Final = 4000  # the first records, from which the roles are guessed before grouping
# A shape costs Python as much as ten rows, so files with many shapes are read row by row.
MIN_SHAPE_LIMIT: Final = 200
BYTES_PER_SHAPE: Final = 1000
_LITERAL_WORDS: Final = frozenset(
    {
        *field_names.OUTCOMES,
        *field_names.BOOLEANS,
        *field_names.INVOCATIONS,
        *field_names.STEPS,
        *tables.NIL,
        NEMESIS,
        "select",
        "send",
        "poll",
        log_records.ONLY_KEY,
        "0",
        "-1",
    }
)
# The members of objects that the reader looks for, as in a polled {"offset": 3, "value": 7}.
MEMBER_NAMES: Final = [name for names in log_records.ROLES.values() for name in names]
# C++ takes a text for data if it has only letters and digits, at least six, and none of these.
_LITERAL_STEMS: Final = [
    *field_names.ERROR_STEMS,
    *(name for name in MEMBER_NAMES if len(name) > 5),
]
_PLACEHOLDER_LIST: Final = b'[{"placeholder":1}]'
Rows = Sequence[tuple[int, bytes]]  # the line and the text of each row


class Use(enum.IntEnum):
    """Determines which cells of a field are variable. C++ has the same numbers."""

    WORD = 0  # none
    DATA = 1  # numbers, strings and collections
    KEY = 2  # integers and strings
    PROCESS = 3  # integers, and strings that are not numbers
    TIME = 4  # numbers and dates
    DURATION = 5  # like TIME, but rounded to `DURATION_PLACES`
    METADATA = 6  # like DATA, but all strings have one shape, as have all collections
    UNRECOGNIZED = 7  # like METADATA, except for messages; rows are selected for `ignored_fields`


_USE_BY_ROLE: Final = {
    **dict.fromkeys(("value", "expected", "version", "result", "steps"), Use.DATA),
    **dict.fromkeys(field_names.TIMES, Use.TIME),
    "duration": Use.DURATION,
    "key": Use.KEY,
    "process": Use.PROCESS,
}


class Syntax(NamedTuple):
    """How C++ splits a file into cells.

    Attributes:
        delimiter: The delimiter of a table; empty for JSON.
        names: The columns of a table.
        nested: The JSON objects whose members are fields.
        list_begin: The offset of the list of records, if it is a field of a JSON object.
    """

    delimiter: str = ""
    header_line: int = 0
    names: Sequence[str] = ()
    nested: Sequence[str] = ()
    list_begin: int = 0


class Shape(NamedTuple):
    """A group of rows that mean the same.

    Attributes:
        line: The line of the first row.
        rows: The number of rows.
        variable: The fields whose cells are variable.
    """

    line: int
    rows: int
    variable: Sequence[str]


class ShapedFile:
    """A file of timed operations, or of invocations and completions, grouped by shape.

    The constructor raises `HistoryError` or ValueError for any other file.

    Args:
        suffix: The usual suffix of the file's format: .csv, .edn, .json or .jsonl.

    Attributes:
        records: The C++ reader.
        fields: The roles of the fields. Its source has only the rows that Python has read.
        max_shapes: The number of shapes beyond which reading row by row is faster.
    """

    def __init__(self, path: Path, how: ReaderOptions, suffix: str) -> None:
        self._path, self.how = path, how
        data, mapped = map_or_read(path)
        check_line_lengths(path, data)
        self.max_shapes = max(MIN_SHAPE_LIMIT, len(data) // BYTES_PER_SHAPE)
        self.records = _core.Records(data, mapped, _parse_minute, DURATION_PLACES)
        if suffix == ".edn":
            used = {word.lower() for pair in how.options.fields for word in pair}
            self.records.translate_edn(partial(jepsen.translate_edn_operation, used=used))
        self._header = None
        if suffix == ".csv":
            self._header = header = tables.find_header(_whole_lines(data), how.options)
            syntax = Syntax(header.delimiter, header.line, header.columns)
        else:
            syntax = Syntax(list_begin=self._find_list_in_object())
        self.records.set_syntax(syntax)
        head, self.fields = self._read_head()
        nested = self._flattened_objects()
        self._flattened = {name.lower() for name in nested}
        self.records.set_syntax(syntax._replace(nested=[*nested]))
        self.records.head(len(head))  # finds the names of the nested fields
        users_words = (*syntax.names, *self.fields.outcomes, *self.fields.operations)
        self._words = _LITERAL_WORDS | {word.lower() for word in users_words}
        self.shapes = self._classify(head)
        if syntax.list_begin:
            before = self.records.text(0, syntax.list_begin)
            after = self.records.text(self.records.list_end, sys.maxsize)
            self.fields.source.notes[:0] = self._notes_on_object(before, after)

    def record(self, text: bytes) -> Record:
        """Parse one row, whose shape has been seen."""
        if self._header is None:
            return jepsen.record_of_row(text, self._flattened)
        return tables.record_of_row(self._path, text, self._header)

    def is_variable(self, value: Any) -> bool:
        """Return whether a parsed scalar is nothing but data."""
        if type(value) not in (int, float, str) or str(value).lower() in self._words:
            return False
        if type(value) is float:
            return bool(value)
        return type(value) is int or (
            value.isprintable()
            and field_names.normalize_word(value) == value.lower()
            and bool(value.strip(" -:"))  # the border of a table
            and not value.isdecimal()
            and field_names.ERROR_TEXT.search(value) is None
            and not log_records.named([value], MEMBER_NAMES)
        )

    def _is_plain(self, cell: bytes, is_json: bool) -> bool:
        """Return whether a cell is a variable string, which C++ can copy without decoding it."""
        if not is_json:
            text = cell.decode()
            return text[0] != "#" and tables.parse_cell(text) == text and self.is_variable(text)
        return self.is_variable(msgspec.json.decode(cell))

    def _find_list_in_object(self) -> int:
        """Return the offset of the records in a file such as {"history": […]}; otherwise 0."""
        head = self.records.text(0, HEAD_BYTES)
        first, _, rest = head.lstrip().partition(b"\n")
        with contextlib.suppress(ValueError):
            if rest.strip() and jepsen.decode_json(first.decode()):
                return 0  # each line is a record, whose steps may be such a list
        for match in LIST_IN_OBJECT.finditer(head):
            with contextlib.suppress(ValueError):
                self._notes_on_object(head[: match.end()], b"}")
                return match.end()
        return 0

    def _notes_on_object(self, before: bytes, after: bytes) -> list[str]:
        """Return the ordinary reader's notes about the text around the list of records.

        Raises ValueError unless that reader takes its records from this list.
        """
        source = RecordSource(self._path, [], [], [])
        document = jepsen.decode_json((before + _PLACEHOLDER_LIST + after).decode())
        records = [record for _, record in jepsen.extract_records(source, document)]
        if records != msgspec.json.decode(_PLACEHOLDER_LIST):
            raise _core.Unusual("the records are in another field")
        return source.notes

    def _read_head(self) -> tuple[Rows, FieldMap]:
        """Read the rows whose contents decide the roles. Some rows are not records."""
        count = HEAD_RECORDS
        while True:
            rows = self.records.head(count)
            source = self._parse(rows)
            if len(rows) < count or len(source.records) >= HEAD_RECORDS:
                return rows, self._map_fields(source)
            count *= 2

    def _parse(self, rows: Rows) -> RecordSource:
        if self._header is None:
            return jepsen.source_of_rows(self._path, rows, self.how.options)
        return tables.source_of_rows(self._path, rows, self._header)

    def _map_fields(self, source: RecordSource) -> FieldMap:
        fields = FieldMap(source, self.how.options, self.how.models, self.how.independent)
        if not fields.timed or "transaction" in fields.roles:
            raise _core.Unusual("the records have no real-time order, or are steps")
        if fields.has_events and not kafka.EXTRA_FIELDS.isdisjoint(source.names):
            raise _core.Unusual("Python copies some fields into the values")
        return fields

    def _flattened_objects(self) -> set[str]:
        known = self.records.names
        paths = [name.split(".") for name in self.fields.source.names if name not in known]
        return {".".join(path[:i]) for path in paths for i in range(1, len(path))}

    def _uses(self) -> list[Use]:
        fields = self.fields
        uses = dict.fromkeys(fields.ignored, Use.METADATA)
        uses |= dict.fromkeys(fields.unrecognized, Use.UNRECOGNIZED)
        for role, names in fields.roles.items():
            uses |= dict.fromkeys(names, _USE_BY_ROLE.get(role, Use.WORD))
        return [uses.get(name, Use.WORD) for name in self.records.names]

    def _classify(self, head: Rows) -> list[Shape]:
        rows = {*head}
        for _ in range(2):  # a late row may change the roles
            uses = self._uses()
            shapes, counts, examples = self.records.classify(
                uses, [*self._words], _LITERAL_STEMS, self._is_plain, self.max_shapes
            )
            is_partial = sum(counts) > len(head)
            if not rows.issuperset(examples):
                rows.update(examples)
                source = self._parse(sorted(rows))
                source.is_partial = is_partial
                self.fields = self._map_fields(source)
            source, names = self.fields.source, self.records.names
            source.is_partial = is_partial
            if is_partial and self.fields.depends_on_all_records:
                break
            if not {*source.names} <= {*names}:
                break  # Python has rewritten the records, as it does for etcd
            if self._uses() == uses + [Use.WORD] * (len(names) - len(uses)):
                return [
                    Shape(line, rows, [names[i] for i in variable])
                    for (line, variable), rows in zip(shapes, counts, strict=True)
                ]
        raise _core.Unusual("the fields of the records vary")


def _whole_lines(data: bytes) -> str:
    """Return the first lines of a file. Raises ValueError if they are not UTF-8."""
    return data[:HEAD_BYTES].rpartition(b"\n")[0].decode()


def _parse_minute(before: bytes, after: bytes) -> int:
    """Return the nanoseconds of a date, given the text around its seconds; -1 if unsupported."""
    first, last = (parse_timestamp((before + s + after).decode()) for s in (b"00", b"59.5"))
    if first is None or last != first + 59_500_000_000 or not 0 <= first < 1 << 62:
        return -1
    return int(first)
