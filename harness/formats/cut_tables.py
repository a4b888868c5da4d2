"""Handles a table whose cut last row spans several lines, because a quoted cell has a newline."""

import csv
import io
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from harness.formats import tables
from harness.formats.cut_values import ANY
from harness.formats.layout import FieldOptions
from harness.formats.lazy_history import map_or_read
from harness.formats.text import read_head
from harness.history.compressed import strip_compression_suffix

_MAX_ROW_BYTES: Final = 1 << 20


@contextmanager
def single_line_copies(files: Sequence[Path], options: FieldOptions) -> Iterator[dict[Path, Path]]:
    """Yield a temporary copy of each table, in which spaces replace the newlines within cells.

    There are no copies unless the last row of some table is unterminated and spans several lines.
    """
    # `Path` drops the mark of a file that is read without its last line.
    whole = [Path(file) for file in files]
    if not any(_ends_in_multiline_row(file, options) for file in whole):
        yield {}
        return
    with tempfile.TemporaryDirectory() as folder:
        copies = {}
        for at, file in enumerate(whole):
            copies[file] = copy = Path(folder, str(at), strip_compression_suffix(file).name)
            copy.parent.mkdir()
            rows = (" ".join(lines) for lines in _lines_by_row(file, options))
            copy.write_text("\n".join(rows), encoding="utf-8")
        yield copies


def _ends_in_multiline_row(file: Path, options: FieldOptions) -> bool:
    tail = map_or_read(file)[0][-_MAX_ROW_BYTES:]
    # A line of such a row has an unpaired quote. This spares other tables a second parse.
    if b'"' not in tail or not any(line.count(b'"') % 2 for line in tail.split(b"\n")[:-1]):
        return False
    with suppress(csv.Error):  # the reader has accepted the file, so the error is in its last line
        return len(_lines_by_row(file, options)[-1]) > 1
    return False


def _lines_by_row(file: Path, options: FieldOptions) -> list[list[str]]:
    """Return the lines of each row. The last row is empty if the table ends with a whole row."""
    text = bytes(map_or_read(file)[0]).decode(errors="ignore")  # omits half a character
    delimiter = tables.find_header(read_head(file), options).delimiter
    lines = [line.removesuffix("\r") for line in text.split("\n")]
    reader = csv.reader(io.StringIO(text + ANY), delimiter=delimiter)
    ends = [reader.line_num for _ in reader]
    return [lines[begin:end] for begin, end in zip([0, *ends], ends, strict=False)]
