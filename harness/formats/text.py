"""Reads and decodes history files, and rejects oversized lines before parsing."""

import mmap
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from harness.errors import HistoryError
from harness.formats.field_names import HISTORY_FIELDS
from harness.history.compressed import (
    line_limit,
    long_line_error,
    open_decompressed,
    read_decompressed,
)
from harness.inputs import files

HEAD_BYTES: Final = 1 << 16  # The length of the prefix that is used to detect a file's format.
# Matches up to the bracket of a list of records that is a field of a JSON object or an EDN map.
LIST_IN_OBJECT: Final = re.compile(
    rf"""[":](?:{"|".join(HISTORY_FIELDS)})(?:"\s*:)?\s*(?=\[\s*\{{)""".encode()
)


def read_text(path: Path) -> str:
    """Return the text of a file in UTF-8. Raises `HistoryError`."""
    data = read_decompressed(path)
    check_line_lengths(path, data)
    return normalize_newlines(decode_file_content(path, data))


def decode_file_content(path: Path, data: bytes) -> str:
    """Decode a file's content as UTF-8. Raises `HistoryError`."""
    try:
        return files.decode_utf8(data)
    except ValueError as e:
        raise HistoryError(f"cannot read {path}: {e}") from e


def check_line_lengths(path: Path, data: bytes | mmap.mmap) -> None:
    """Raise `HistoryError` if a line is longer than `line_limit`.

    Parsing such a line would take minutes and exhaust the memory. A file that is a single list of
    operations is exempt, even within an object.
    """
    head = data[:HEAD_BYTES]
    if re.match(rb"\s*[\[(]", head) or (b"\n" not in head and LIST_IN_OBJECT.search(head)):
        return
    limit, start = line_limit(path), 0
    while len(data) - start > limit:
        last_newline = data.rfind(b"\n", start, start + limit + 1)
        if last_newline < 0:
            chunks = (data[at : min(at + (1 << 20), start)] for at in range(0, start, 1 << 20))
            raise long_line_error(path, 1 + sum(each.count(b"\n") for each in chunks), limit)
        start = last_newline + 1


def read_head(path: Path) -> str:
    """Return the start of a file, for format detection; "" for pipes and unreadable files."""
    if not path.is_file():
        return ""
    try:
        with open_decompressed(path) as file:
            return normalize_newlines(file.read(HEAD_BYTES).decode(errors="replace"))
    except Exception:  # The format's reader reports the error later.
        return ""


def normalize_newlines(text: str) -> str:
    """Convert classic Mac line endings (CR) to LF."""
    return text if "\n" in text else text.replace("\r", "\n")


def nonempty_lines(path: Path) -> Iterator[tuple[int, str]]:
    """Yield (line number, stripped text) for each non-empty line. Raises `HistoryError`."""
    for number, line in enumerate(read_text(path).split("\n"), 1):
        if line.strip():
            yield number, line.strip()
