"""The syntax of tables with a header, as databases, spreadsheets and data frames save them.

`records` gives the columns their meaning, and `cells` reads the values.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from harness.errors import HistoryError
from harness.formats import cells, names
from harness.formats.fields import is_nemesis
from harness.formats.layout import NO_OPTIONS, FieldOptions, Source
from harness.formats.text import HEAD, LINE_MAX, read_text
from harness.history.sentences import counted

_MAX_TITLE_LINES: Final = 10  # above the header


class _Header(NamedTuple):
    names: list[str]
    delimiter: str
    line: int


def has_operations(text: str) -> bool:
    """Return whether a text begins with a header that names a column of operations."""
    roles = [known.role for name in _header(text).names if (known := names.recognize(name))]
    return len(roles) > 1 and ("f" in roles or "type" in roles)


def table_source(path: Path, options: FieldOptions = NO_OPTIONS) -> Source:
    """Return the records of a table. Raises `HistoryError`."""
    return source_of_text(path, read_text(path), options)


def source_of_text(path: Path, text: str, options: FieldOptions = NO_OPTIONS) -> Source:
    """Return the records in the text of a table. Raises `HistoryError`."""
    header = _header(text, options)
    columns = _unique(header.names)
    csv.field_size_limit(LINE_MAX)
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=header.delimiter)
    records, lines, end = [], [], 0
    try:
        for texts in reader:
            line, end = end + 1, reader.line_num
            if line <= header.line or _is_ruler(header, texts) or texts == header.names:
                continue  # concatenated logs repeat their header
            if "".join(texts[len(columns) :]).strip():
                raise HistoryError(
                    f"{path}:{line}: the row has {counted(len(texts), 'cell')}, but the header has "
                    f"{len(columns)}; put quotes around values that contain {header.delimiter!r}"
                )
            record = dict(zip(columns, texts, strict=False))
            if not is_nemesis(record):
                records.append(record)
                lines.append(line)
    except csv.Error as e:
        raise HistoryError(f"{path}:{reader.line_num}: invalid CSV: {e}") from e
    used = [
        column
        for column, name in zip(columns, header.names, strict=True)
        if name.strip() or any(record.get(column, "").strip() for record in records)
    ]
    return Source(path, records, lines, used, cells.read, is_table=True,
                  decimal_comma=header.delimiter != ",")  # fmt: skip


def _header(text: str, options: FieldOptions = NO_OPTIONS) -> _Header:
    """Return the row with the most known names, since a title may stand above the header."""
    given = {name.lower() for pair in options.fields for name in pair}
    lines = text[:HEAD].split("\n")[:_MAX_TITLE_LINES]
    best, best_score = _Header([], ",", 0), (0, 0)
    for delimiter in ",;\t|":
        try:
            rows = list(csv.reader(lines, delimiter=delimiter))
        except csv.Error:
            continue  # the reader of the rows reports it
        for number, row in enumerate(rows, 1):
            roles = {name.strip().lower() for name in row} & given
            roles |= {known.role for name in row if (known := names.recognize(name))}
            score = (len(roles), 0) if len(roles) > 1 else (0, sum(map(bool, row)))
            if score > best_score:
                best, best_score = _Header(row, delimiter, number), score
    return best


def _unique(header: Sequence[str]) -> list[str]:
    """Return a distinct name for each column, so that the user can map any of them."""
    found: list[str] = []
    for number, name in enumerate(header, 1):
        stripped = name.strip()
        found.append(f"{stripped or 'column'}#{number}" if stripped in ("", *found) else stripped)
    return found


def _is_ruler(header: _Header, texts: Sequence[str]) -> bool:
    """Return whether a row is empty, or one that a database prints around its rows."""
    if header.delimiter == "|" and len(texts) == 1:
        return True  # +-----+, or (2 rows)
    return not "".join(texts).strip(" -:" if header.delimiter == "|" else None)
