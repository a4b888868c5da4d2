"""Parses tables with a header row, as databases, spreadsheets and data frames save them.

The module `records` then interprets the columns. A cell that contains JSON is that value: 1, [1,
2], null, or "1", which is a string. Any other text is a string. An empty cell is nil, as are the
NULL and backslash-N that databases print, Python's None, Go's <nil> and redis-cli's (nil). Booleans
ignore case, because spreadsheets write TRUE.
"""

import contextlib
import csv
import io
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.errors import HistoryError
from harness.formats import edn, field_names, scalars
from harness.formats.fields import is_nemesis
from harness.formats.layout import NO_OPTIONS, FieldOptions, Record, RecordSource
from harness.formats.text import HEAD_BYTES, read_text
from harness.history.compressed import MAX_LINE_BYTES
from harness.history.values.strict_bool import Truth, with_strict_bools
from harness.wording.sentences import format_count

NIL: Final = ("", "null", "nil", "none", "\\n", "(nil)", "<nil>")
_LITERALS: Final = {**dict.fromkeys(NIL), "true": Truth.YES, "false": Truth.NO}
_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?\Z")
_BEFORE_FORMULA = re.compile(r';(?=[\s"\\]*[=+@-])')
_json = msgspec.json.Decoder(float_hook=scalars.parse_decimal)
_encoder = msgspec.json.Encoder(decimal_format="number")


def parse_cell(cell: str) -> Any:
    """Return the value of a cell. Raises ValueError for a number that is too long."""
    text = cell.strip()
    word = text.lower()
    if word in _LITERALS:
        return _LITERALS[word]
    if _NUMBER.match(text):
        return (
            scalars.parse_decimal(text) if set(text) & set(".eE") else scalars.parse_integer(text)
        )
    if text[0] not in '["{#':
        return text
    try:
        return with_strict_bools(_json.decode(text))
    except msgspec.DecodeError, RecursionError:
        return _parse_collection_literal(text)


def _parse_collection_literal(text: str) -> Any:
    """Parse a collection in Python syntax, such as ['a'], or Clojure syntax, such as #{1 2}.

    Returns the text unchanged if it is neither.
    """
    quoted = text.replace("'", '"')
    for data in (quoted, f"[{quoted[1:-1]}]") if text[0] + text[-1] == "{}" else (quoted,):
        with contextlib.suppress(msgspec.DecodeError, RecursionError):
            return with_strict_bools(_json.decode(data))
    if "'" in text or not text.startswith(("[", "#{")):
        return text
    try:
        forms = [form for _, form in edn.read(text)]
    except edn.EdnError, RecursionError:
        return text
    return with_strict_bools(forms[0]) if len(forms) == 1 else text


def format_cell(value: Any) -> str:
    """Format a value as a cell from which `parse_cell` restores it.

    Text that a spreadsheet would evaluate as a formula is written as a quoted JSON string.
    """
    if value is None:
        return ""
    if type(value) is str and _is_plain(value):
        return value
    # A spreadsheet that splits cells at semicolons would start a new cell within the value, so
    # escape a semicolon that is followed by a formula.
    return _BEFORE_FORMULA.sub(r"\\u003b", _encoder.encode(value).decode())


def _is_plain(text: str) -> bool:
    """Return whether a string can be written to a cell without JSON quoting."""
    # Quoting is needed for terminal control characters, and for `##`, which starts CI log commands.
    if not text.isprintable() or "##" in text:
        return False
    if text.startswith(("=", "+", "-", "@")) or _BEFORE_FORMULA.search(text):
        return False
    try:
        return bool(parse_cell(text) == text)
    except ValueError:
        return False


_MAX_TITLE_LINES: Final = 10  # how many lines are searched for the header


class Header(NamedTuple):
    names: list[str]
    delimiter: str
    line: int

    @property
    def columns(self) -> list[str]:
        return _unique_column_names(self.names)


def has_operations(text: str) -> bool:
    """Return whether a text begins with a header that names a column of operations."""
    roles = [
        known.role
        for name in find_header(text).names
        if (known := field_names.recognize_role(name))
    ]
    return len(roles) > 1 and ("f" in roles or "type" in roles)


def table_source(path: Path, options: FieldOptions = NO_OPTIONS) -> RecordSource:
    """Return the records of a table. Raises `HistoryError`."""
    return source_of_text(path, read_text(path), options)


def source_of_text(path: Path, text: str, options: FieldOptions = NO_OPTIONS) -> RecordSource:
    """Return the records in the text of a table. Raises `HistoryError`."""
    header = find_header(text, options)
    return _build_source(path, header, _split_rows(path, text, header.delimiter))


def source_of_rows(path: Path, rows: Sequence[tuple[int, bytes]], header: Header) -> RecordSource:
    """Return the records in some rows of a table. Raises `HistoryError` or ValueError."""
    split = _split_rows(path, b"\n".join(text for _, text in rows).decode(), header.delimiter)
    numbered = ((line, texts) for (line, _), (_, texts) in zip(rows, split, strict=True))
    return _build_source(path, header, numbered)


def record_of_row(path: Path, text: bytes, header: Header) -> Record:
    """Return the record in one row of a table. Raises `HistoryError` or ValueError."""
    ((_, texts),) = _split_rows(path, text.decode(), header.delimiter)
    return dict(zip(header.columns, texts, strict=False))


def _split_rows(path: Path, text: str, delimiter: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the first line and the cells of each row."""
    csv.field_size_limit(MAX_LINE_BYTES)
    reader, line = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter), 1
    try:
        for texts in reader:
            yield line, texts
            line = reader.line_num + 1
    except csv.Error as e:
        raise HistoryError(f"{path}:{reader.line_num}: invalid CSV: {e}") from e


def _build_source(
    path: Path, header: Header, rows: Iterable[tuple[int, list[str]]]
) -> RecordSource:
    columns, records, lines = header.columns, [], []
    for line, texts in rows:
        if line <= header.line or _is_separator_row(header, texts) or texts == header.names:
            continue  # concatenated logs repeat their header
        if "".join(texts[len(columns) :]).strip():
            raise HistoryError(
                f"{path}:{line}: the row has {format_count(len(texts), 'cell')}, but the header "
                f"has {len(columns)}; put quotes around values that contain {header.delimiter!r}"
            )
        record = dict(zip(columns, texts, strict=False))
        if not is_nemesis(record):
            records.append(record)
            lines.append(line)
    used = [
        column
        for column, name in zip(columns, header.names, strict=True)
        if name.strip() or any(record.get(column, "").strip() for record in records)
    ]
    return RecordSource(
        path, records, lines, used, parse_cell, is_table=True, decimal_comma=header.delimiter != ","
    )


def find_header(text: str, options: FieldOptions = NO_OPTIONS) -> Header:
    """Return the header: the row with the most recognized field names.

    The first row may be a title instead.
    """
    user_names = {name.lower() for pair in options.fields for name in pair}
    lines = text[:HEAD_BYTES].split("\n")[:_MAX_TITLE_LINES]
    best, best_score = Header([], ",", 0), (0, 0)
    for delimiter in ",;\t|":
        try:
            rows = list(csv.reader(lines, delimiter=delimiter))
        except csv.Error:
            continue  # `source_of_text` reports the error
        for number, row in enumerate(rows, 1):
            roles = {name.strip().lower() for name in row} & user_names
            roles |= {known.role for name in row if (known := field_names.recognize_role(name))}
            score = (len(roles), 0) if len(roles) > 1 else (0, sum(map(bool, row)))
            if score > best_score:
                best, best_score = Header(row, delimiter, number), score
    return best


def _unique_column_names(header: Sequence[str]) -> list[str]:
    """Return a distinct name for each column, so that the user can map any of them."""
    found: list[str] = []
    for number, name in enumerate(header, 1):
        stripped = name.strip()
        found.append(f"{stripped or 'column'}#{number}" if stripped in ("", *found) else stripped)
    return found


def _is_separator_row(header: Header, texts: Sequence[str]) -> bool:
    """Return whether a row is empty, or is a border or footer that a database client prints."""
    if header.delimiter == "|" and len(texts) == 1:
        return True  # +-----+, or (2 rows)
    return not "".join(texts).strip(" -:" if header.delimiter == "|" else None)
