"""Reads the history of a run as columns, and decodes operations only on demand."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from harness.errors import HistoryError
from harness.formats.lazy_history import decode_columns, map_or_read
from harness.formats.text import check_line_lengths
from harness.history.columns import Columns
from harness.history.files import encode, gc_disabled, read_history
from harness.history.migrations.history_lines import upgrade_events
from harness.history.operations import History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.table import Aspect, Number, OperationTable
from harness.native import _core

if TYPE_CHECKING:
    from harness.history.record import RunRecord

# A smaller file is copied into memory, because a mapping keeps its file open.
MIN_MAPPED_BYTES: Final = 1 << 23
_PLAIN_TYPES: Final = {int, str, type(None)}
_decode: Final = msgspec.json.Decoder(Op).decode


def read_run_history(
    path: Path, record: RunRecord | None = None, *, fenced: bool = False
) -> tuple[Recorded, list[str]]:
    """Read a run's history, and return it with any warnings. Raises `HistoryError`.

    A damaged or unusual file is left to `read_history`, which reports what is wrong with it.
    """
    try:
        is_large = path.stat().st_size >= MIN_MAPPED_BYTES
        data, mapped = map_or_read(path) if is_large else (path.read_bytes(), False)
    except OSError, HistoryError:
        pass
    else:
        check_line_lengths(path, data)
        with suppress(ValueError, HistoryError):
            return ScannedRun(ScannedRows(_core.RunText(data, mapped)), record, fenced=fenced), []
    history, warnings = read_history(path)
    return Recorded(history, record, fenced=fenced), warnings


class ScannedRows(Mapping[int, Pair]):
    """The `Source` of a scanned run's table, and its operations by the index of the invocation."""

    def __init__(self, text: _core.RunText) -> None:
        self.text = text
        self._calls = text.table["call"]
        self._columns = {**text.table, "row": _core.row_numbers(len(self._calls))}
        self._all: list[Pair] = []
        self._retained: dict[int, Pair] = {}  # by row, because callers compare pairs by identity
        # The scanner skips the fields that make up a kind, so one example of each is validated.
        for row in _core.first_rows(self.column("kind"), self.column("row")):
            if any(encode(_decode(line)) != line for line in text.lines(row)):
                raise _core.Unusual

    def column(self, name: Number | Aspect) -> memoryview:
        return self._columns[name]

    def pair(self, row: int) -> Pair:
        if self._all:
            return self._all[row]
        return self._retained.get(row) or Pair(*map(_decode, self.text.lines(row)))

    def decode_all(self) -> list[Pair]:
        with gc_disabled():
            self._all = self._all or list(map(self.pair, range(len(self))))
        return self._all

    def __getitem__(self, index: int) -> Pair:
        row = bisect_left(self._calls, index)
        if row == len(self) or self._calls[row] != index:
            raise KeyError(index)
        return self._retained.setdefault(row, self.pair(row))

    def __iter__(self) -> Iterator[int]:
        return iter(self._calls)

    def __len__(self) -> int:
        return len(self._calls)


class ScannedRun(Recorded):
    """A run whose operations all become objects only if a check reads `pairs` or `history`."""

    may_lack_lines = False

    def __init__(self, rows: ScannedRows, record: RunRecord | None, *, fenced: bool) -> None:
        nemesis = History(map(_decode, rows.text.nemesis))
        upgrade_events(nemesis)
        super().__init__(lambda: _merge(rows.decode_all(), nemesis), record, fenced=fenced)
        self.by_index = self._rows = rows
        self.table = table = OperationTable(rows, rows.column("row"))
        last = table.between("ret", table.completed().latest("ret", 0))
        self.outline = _merge([*table[:1], *table[-1:], *last], nemesis)

    @cached_property
    def pairs(self) -> list[Pair]:
        return self._rows.decode_all()

    def _build_columns(self, independent: bool, primary: bool, observe_differed: bool) -> Columns:
        if not observe_differed:
            rows = (self.primary_table if primary else self.table).rows
            found = decode_columns(lambda: self._rows.text.columns(rows, independent))
            # The C++ reader distinguishes true from 1, but a run's checks use Python's equality.
            if found and {*map(type, found.values), *map(type, found.keys)} <= _PLAIN_TYPES:
                return found
        return super()._build_columns(independent, primary, observe_differed)


def _merge(pairs: list[Pair], nemesis: History) -> History:
    """Return the lines of some operations and of the nemesis, in order."""
    ops = History([*nemesis, *(op for p in pairs for op in (p.invoke, p.done) if op is not None)])
    ops.sort(key=attrgetter("index"))
    return ops
