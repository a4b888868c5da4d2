"""Reads text files that may be compressed with gzip (.gz) or Zstandard (.zst)."""

from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Iterator
from pathlib import Path, PosixPath
from typing import IO, Any, Final, cast

import zstandard

from harness.errors import HistoryError
from harness.inputs.files import to_utf8, utf8_chunks

SUFFIXES: Final = (".gz", ".zst")
_MAGIC_NUMBERS: Final = {b"\x1f\x8b\x08": ".gz", b"\x28\xb5\x2f": ".zst"}
_CHUNK_BYTES: Final = 1 << 16
CORRUPTION_ERRORS: Final = (EOFError, zlib.error, zstandard.ZstdError, UnicodeError)


class WholeLines(PosixPath):
    """The path of a file that `read_decompressed` returns without its unterminated last line.

    The choice travels with the path, so that every reader of every format sees the same lines.
    """


def open_decompressed(path: Path) -> IO[bytes]:
    """Open a file as UTF-8 bytes, detecting compression by its suffix or magic number.

    Opening and reading may raise OSError or one of `CORRUPTION_ERRORS`.
    """
    return io.BufferedReader(_Utf8Stream(_open_stream(path)), _CHUNK_BYTES)


class _Utf8Stream(io.RawIOBase):
    """A file's text in UTF-8, converted as it is read."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._chunks: Iterator[bytes] | None = None
        self._chunk = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._chunks = self._chunks or utf8_chunks(iter(lambda: self._file.read(_CHUNK_BYTES), b""))
        return self._chunk.readinto(buffer) or self._next_chunk(self._chunks).readinto(buffer)

    def _next_chunk(self, chunks: Iterator[bytes]) -> io.BytesIO:
        self._chunk = io.BytesIO(next(chunks, b""))
        return self._chunk

    def close(self) -> None:
        self._file.close()
        super().close()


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
        with _open_stream(path) as file:
            data = to_utf8(file.read())
        return data[: data.rfind(b"\n") + 1] if isinstance(path, WholeLines) else data
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e
    except CORRUPTION_ERRORS as e:
        raise HistoryError(f"cannot read {path}: {e}") from e


def strip_compression_suffix(path: Path) -> Path:
    """Return a path without its .gz or .zst suffix."""
    return path.with_suffix("") if path.suffix.lower() in SUFFIXES else path
