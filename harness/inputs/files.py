"""Decodes users' text files: UTF-8 or UTF-16, with or without a byte-order mark.

A decoding error names its line.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import webencodings

from harness.errors import UsageError

MAX_NESTING: Final = 100  # levels; far below the depth at which recursive code would fail


def decode_utf8(data: bytes) -> str:
    """Decode UTF-8. Raises ValueError with the number of the invalid line and advice."""
    try:
        return data.decode()
    except UnicodeDecodeError as e:
        line = 1 + data.count(b"\n", 0, e.start)
        preceding = data[max(e.start - 12, 0) : e.start].decode("ascii", "ignore").split("\n")[-1]
        after = f" after {preceding!r}" if preceding.strip() else ""
        raise ValueError(
            f"line {line} is not valid UTF-8{after}; save the file with UTF-8 encoding"
        ) from None


def to_utf8(data: bytes) -> bytes:
    """Convert text to UTF-8 without a byte-order mark. Raises UnicodeError for invalid UTF-16."""
    return b"".join(utf8_chunks([data]))


def utf8_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Like `to_utf8`, for a stream. Invalid UTF-8 is left for its reader, which names the line."""
    texts, _ = webencodings.iter_decode(chunks, "utf-8", errors="surrogateescape")
    return (text.encode(errors="surrogateescape") for text in texts)


def parse_nested(parse: Callable[[Any], Any], text: str | bytes) -> Any:
    """Parse JSON or TOML with `parse`. Raises ValueError if it is nested too deeply."""
    with contextlib.suppress(RecursionError):
        level = [data := parse(text)]
        for _ in range(MAX_NESTING):
            contents = (
                each.values() if isinstance(each, dict) else each
                for each in level
                if isinstance(each, dict | list)
            )
            if not (level := [item for each in contents for item in each]):
                return data
    raise ValueError(f"values are nested more than {MAX_NESTING} levels deep")


def read_toml(path: Path, option: str) -> dict[str, Any]:
    """Read a TOML file. Raises `UsageError`, which names the command-line `option`."""
    import tomllib

    try:
        return dict(parse_nested(tomllib.loads, decode_utf8(to_utf8(path.read_bytes()))))
    except OSError as e:
        raise UsageError(f"{option}: cannot read {path}: {e.strerror}") from e
    except ValueError as e:
        raise UsageError(f"{option} {path}: {e}") from e


def create_folder_of(option: str, path: Path) -> None:
    """Create the folder of an output file if it is missing. Raises `UsageError`."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as e:
        raise UsageError(f"{option}: cannot create the folder {path.parent}: {e.strerror}") from e
