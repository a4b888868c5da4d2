"""Files of records, a line of JSON each, to which one is appended whenever something has ended."""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

import msgspec

from harness.results import write_whole

T = TypeVar("T")


def append(path: Path, record: msgspec.Struct) -> None:
    """Write a record at the end of a file, before anything else happens."""
    with path.open("ab") as file:
        file.write(msgspec.json.encode(record) + b"\n")


def recall(path: Path, kind: type[T]) -> list[T]:
    """Return the records of a file. A line that was not written whole, or is of another kind, is
    taken out of it, so that the next record gets a line of its own."""
    if not path.exists():
        return []
    found, lines = [], path.read_bytes().splitlines(keepends=True)
    whole = []
    for line in lines:
        try:
            found.append(msgspec.json.decode(line, type=kind))
        except msgspec.MsgspecError:
            continue
        whole.append(line)
    text = b"".join(whole)
    if len(whole) < len(lines) or not text.endswith(b"\n"):
        write_whole(path, text if text.endswith(b"\n") or not text else text + b"\n")
    return found
