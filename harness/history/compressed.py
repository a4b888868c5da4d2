"""Reads text files that may be compressed with gzip (.gz) or Zstandard (.zst)."""

from __future__ import annotations

import gzip
import io
import zlib
from pathlib import Path, PosixPath
from typing import IO, Final, cast

import zstandard

from harness.errors import HistoryError
from harness.inputs.files import BYTE_ORDER_MARKS, to_utf8

SUFFIXES: Final = (".gz", ".zst")
_MAGIC_NUMBERS: Final = {b"\x1f\x8b\x08": ".gz", b"\x28\xb5\x2f": ".zst"}
CORRUPTION_ERRORS: Final = (EOFError, zlib.error, zstandard.ZstdError, UnicodeError)


class WholeLines(PosixPath):
    """The path of a file that `read_decompressed` returns without its unterminated last line.

    The choice travels with the path, so that every reader of every format sees the same lines.
    """


def open_decompressed(path: Path) -> IO[bytes]:
    """Open a file as UTF-8 bytes, detecting compression by its suffix or magic number.

    Opening and reading may raise OSError or one of `CORRUPTION_ERRORS`.
    """
    file = _open_stream(path)
    if not file.peek(3).startswith(BYTE_ORDER_MARKS):
        return file
    with file:
        return io.BytesIO(to_utf8(file.read()))


def _open_stream(path: Path) -> io.BufferedReader:
    match path.suffix.lower() if path.suffix.lower() in SUFFIXES else _detect_compression(path):
        case ".gz":
            return cast(io.BufferedReader, gzip.open(path))
        case ".zst":
            return io.BufferedReader(io.BytesIO(_decompress_zstd(path)))
        case _:
            return path.open("rb")


def _detect_compression(path: Path) -> str | None:
    if not path.is_file():
        return None  # a pipe can be read only once
    with path.open("rb") as file:
        return _MAGIC_NUMBERS.get(file.read(3))


def _decompress_zstd(path: Path) -> bytes:
    """Decompress frame by frame, because zstandard's stream reader does not detect truncation."""
    parts, remaining = [], path.read_bytes()
    while remaining:
        frame = zstandard.ZstdDecompressor().decompressobj()
        parts.append(frame.decompress(remaining))
        if not frame.eof:
            raise EOFError("the file is truncated")
        remaining = frame.unused_data
    return b"".join(parts)


def read_decompressed(path: Path) -> bytes:
    """Return a file's content, decompressed if necessary. Raises `HistoryError`."""
    try:
        with open_decompressed(path) as file:
            data = file.read()
        return data[: data.rfind(b"\n") + 1] if isinstance(path, WholeLines) else data
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e
    except CORRUPTION_ERRORS as e:
        raise HistoryError(f"cannot read {path}: {e}") from e


def strip_compression_suffix(path: Path) -> Path:
    """Return a path without its .gz or .zst suffix."""
    return path.with_suffix("") if path.suffix.lower() in SUFFIXES else path
