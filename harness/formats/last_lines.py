"""Recognizes the half line that a killed recorder leaves at the end of a file.

A missing newline alone proves nothing, because many editors and programs omit the last one. JSON
and EDN show a truncation by their brackets. A row of a table or log may still parse, with a value
of 12 in place of 123, so its last cell is compared with the other rows.
"""

import csv
import enum
import mmap
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from harness.formats import FORMATS, Format, field_names
from harness.formats.lazy_history import map_or_read
from harness.formats.text import HEAD_BYTES, check_line_lengths

_STRING: Final = re.compile(r'"(?:[^"\\]|\\.)*"')
_SEPARATORS: Final = r'\s,;|"()\[\]{}'
_DATA_ROLES: Final = ("value", "result", "expected", "steps")
_NIL_WORDS: Final = ("nil", "null", "None", "NULL")
_CHUNK_BYTES: Final = 1 << 24


class Truncation(enum.Enum):
    """How certain it is that a last line lacks its end."""

    CERTAIN = enum.auto()
    POSSIBLE = enum.auto()  # the line makes sense as it is, and also with a longer last cell
    UNLIKELY = enum.auto()  # the same, but nothing in the other rows suggests a longer cell


class LastLine(NamedTuple):
    """An unterminated last line that is, or may be, incomplete.

    Attributes:
        role: The role of the last cell, if the line has all its cells.
        cell: The text of that cell.
    """

    path: Path
    number: int
    truncation: Truncation
    text: str = ""
    role: str | None = None
    cell: str = ""

    @property
    def location(self) -> str:
        return f"{self.path}:{self.number}"

    @property
    def ends_inside_json(self) -> bool:
        """Whether the final quote may be half of a doubled quote in a cell of unfinished JSON."""
        if not (self.text.endswith('"') and self.cell.startswith(("[", "{", '"'))):
            return False
        try:
            msgspec.json.decode(self.cell)
        except msgspec.DecodeError:
            return True
        return False


def find_incomplete(path: Path, form: Format) -> LastLine | None:
    """Return the file's last line unless it is complete. Raises `HistoryError`."""
    data, _ = map_or_read(path)
    begin = data.rfind(b"\n") + 1
    if data[-1:] in (b"\n", b"\r") or not data[: min(begin, HEAD_BYTES)].strip():
        return None
    check_line_lengths(path, data)
    if not data[begin:].strip():
        return None
    role, cell = None, ""
    try:
        file = _UnterminatedFile(data, begin)
        truncation = file.row_truncation() if form is FORMATS["csv"] else file.truncation(form)
        role, cell = file.role, file.cell
    except UnicodeDecodeError as e:
        truncation = Truncation.CERTAIN if e.reason == "unexpected end of data" else None
    except csv.Error:
        return None  # the reader reports the error
    if truncation is None:
        return None
    text = data[begin:].decode(errors="ignore")  # omits half a character
    return LastLine(path, 1 + _count(data, b"\n"), truncation, text, role, cell)


def _count(data: bytes | mmap.mmap, byte: bytes) -> int:
    starts = range(0, len(data), _CHUNK_BYTES)
    return sum(data[start : start + _CHUNK_BYTES].count(byte) for start in starts)


def _has_open_bracket(text: str) -> bool:
    return sum(map(text.count, "{[(")) > sum(map(text.count, "}])"))


class _UnterminatedFile:
    """Compares the last line, which starts at the offset `begin`, with the lines before it."""

    def __init__(self, data: bytes | mmap.mmap, begin: int) -> None:
        self._data, self._begin = data, begin
        self._line = data[begin:].decode()
        self.role: str | None = None  # see `LastLine`
        self.cell = ""
        before = data[max(0, begin - HEAD_BYTES) : begin].decode(errors="replace")
        # The first of these lines is a header or a fragment.
        self._preceding = [line for line in before.split("\n")[1:] if line.strip()]

    def truncation(self, form: Format) -> Truncation | None:
        """Examine a line of JSON, EDN or a log."""
        line = self._line.strip()
        if line.startswith(("# ", "//", ";")):
            return None  # a comment
        outside = _STRING.sub("", line)
        if '"' in outside or _has_open_bracket(outside):
            return Truncation.CERTAIN
        if form.source is not None or form is FORMATS["dbcop"] or line[-1] in "}])":
            return None
        if form is FORMATS["plume"]:
            return Truncation.CERTAIN
        words = line.split()
        self.role, self.cell = "value", words[-1]
        is_short = any(len(each.split()) > len(words) for each in self._preceding)
        has_longer = any(self._lines_with(words[-1], is_longer=True))
        return Truncation.POSSIBLE if is_short or has_longer else Truncation.UNLIKELY

    def row_truncation(self) -> Truncation | None:
        """Examine a row of a table."""
        from harness.formats import tables  # other formats do not pay for this import

        head = self._data[: min(self._begin, HEAD_BYTES)].decode(errors="replace")
        header = tables.find_header(head)
        cells = next(csv.reader([self._line], delimiter=header.delimiter))
        if header.delimiter == "|" and len(cells) == 1:
            return None  # a border or a footer
        if self._line.count('"') % 2:
            # The quote may also close a cell that contains a newline.
            return Truncation.CERTAIN if _count(self._data, b'"') % 2 else None
        rows = list(csv.reader(self._preceding, delimiter=header.delimiter))
        if len(cells) < len(header.names):
            others_are_full = bool(rows) and all(len(row) >= len(header.names) for row in rows)
            return Truncation.CERTAIN if others_are_full else Truncation.POSSIBLE
        if len(cells) > len(header.names):
            return None
        cell, above = cells[-1].strip(), [row[-1].strip() for row in rows if len(row) == len(cells)]
        roles = [getattr(field_names.recognize_role(name), "role", None) for name in header.names]
        self.role, self.cell = roles[-1], cell
        if self._line.endswith('"') and not (roles[-1] in _DATA_ROLES and _has_open_bracket(cell)):
            return Truncation.UNLIKELY  # the quote may be the first of a doubled quote
        if not cell or roles[-1] in field_names.TIMES:
            # Most rows have no error and no remark, so there an empty cell suggests nothing.
            if roles[-1] in (None, "error") or all(len(each) <= len(cell) for each in above):
                return Truncation.UNLIKELY
            return Truncation.POSSIBLE
        columns = {len(cells) - 1}
        if roles[-1] in _DATA_ROLES:
            if _has_open_bracket(cell):
                return Truncation.CERTAIN
            columns |= {at for at, role in enumerate(roles) if role in _DATA_ROLES}
        occurs = self._has_cell(cell, columns, header.delimiter, is_longer=False)
        if not self._has_cell(cell, columns, header.delimiter, is_longer=True):
            # A value that occurs nowhere else may be the beginning of a sum, or of `nil`.
            is_new = roles[-1] in _DATA_ROLES and not occurs and cell[-1] not in "}])"
            return Truncation.POSSIBLE if is_new and cell not in _NIL_WORDS else Truncation.UNLIKELY
        # A text that occurs only as the beginning of other cells is the beginning of such a cell.
        return Truncation.POSSIBLE if occurs else Truncation.CERTAIN

    def _has_cell(self, text: str, columns: set[int], delimiter: str, *, is_longer: bool) -> bool:
        """Return whether one of `columns` has `text`, or else a longer word that begins with it."""
        pattern = re.compile(_word_pattern(text, is_longer=is_longer))
        rows = csv.reader(self._lines_with(text, is_longer=is_longer), delimiter=delimiter)
        return any(pattern.search(row[at]) for row in rows for at in columns if at < len(row))

    def _lines_with(self, text: str, *, is_longer: bool) -> Iterator[str]:
        data, at = self._data, 0
        pattern = re.compile(_word_pattern(text, is_longer=is_longer).encode())
        while match := pattern.search(data, at, self._begin):
            start, at = data.rfind(b"\n", 0, match.start()) + 1, data.find(b"\n", match.start())
            yield data[start:at].decode(errors="replace")


def _word_pattern(text: str, *, is_longer: bool) -> str:
    # The text comes first, because a search for a pattern with a literal prefix is much faster.
    word = re.escape(text)
    after = rf"(?=[^{_SEPARATORS}])" if is_longer else rf"(?![^{_SEPARATORS}])"
    return rf"{word}(?<![^{_SEPARATORS}]{word}){after}"
