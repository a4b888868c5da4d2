"""Reads history files, which may be compressed with gzip (.gz) or Zstandard (.zst).

The size limits apply during decompression, because a small file can expand beyond any memory.
"""

import contextlib
import gzip
import io
import re
import sys
import zlib
from collections.abc import Generator, Iterable, Iterator
from contextvars import ContextVar
from pathlib import Path, PosixPath
from typing import IO, Any, Final

from harness.errors import HistoryError
from harness.inputs.files import CHUNK_BYTES, join_chunks, limit_size, read_chunks, utf8_chunks

SUFFIXES: Final = (".gz", ".zst")
_MAGIC_NUMBERS: Final = {b"\x1f\x8b\x08": ".gz", b"\x28\xb5\x2f": ".zst"}
CORRUPTION_ERRORS: Final = (EOFError, zlib.error, UnicodeError)
MAX_LINE_BYTES: Final = 1 << 25  # a file that is one list of operations is exempt
# The line limit for an application's operations, whose values can have 512 MB, and for events,
# whose size grows with the number of nodes and must never cost a run its verdict.
MAX_LONG_LINE_BYTES: Final = 1 << 30
MAX_EXPANDED_BYTES: Final = 2 << 30  # for a compressed file or a pipe, unless --memory is set
# Any field with a list of records. `formats.text` narrows this to the names of histories.
_LIST_FIELD: Final = rb"""[":][\w-]++(?:"\s*:)?\s*\[\s*\{"""
_expansion_limit = ContextVar("expansion limit", default=MAX_EXPANDED_BYTES)


class WholeLines(PosixPath):
    """The path of a file that `read_decompressed` returns without its unterminated last line.

    The choice travels with the path, so that every reader of every format sees the same lines.
    """


@contextlib.contextmanager
def limit_expansion(bytes_: int | None) -> Iterator[None]:
    """Replace `MAX_EXPANDED_BYTES` with the user's memory budget, if there is one."""
    token = _expansion_limit.set(bytes_ or MAX_EXPANDED_BYTES)
    try:
        yield
    finally:
        _expansion_limit.reset(token)


def open_decompressed(path: Path) -> IO[bytes]:
    """Open a file as UTF-8 bytes, detecting compression by its suffix or magic number.

    Reading may raise OSError, `HistoryError` or one of `CORRUPTION_ERRORS`.
    """
    return io.BufferedReader(_ChunkStream(_text_chunks(path, MAX_LONG_LINE_BYTES)), CHUNK_BYTES)


def read_decompressed(path: Path, max_bytes: int | None = None) -> bytes:
    """Return a file's content in UTF-8, decompressed if necessary. Raises `HistoryError`.

    Args:
        max_bytes: The limit for a file that is not a history. It replaces a history's limits.
    """
    try:
        chunks = _text_chunks(path, max_bytes or line_limit(path), max_bytes)
        with contextlib.closing(chunks):
            data = join_chunks(chunks)
        return data[: data.rfind(b"\n") + 1] if isinstance(path, WholeLines) else data
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e
    except CORRUPTION_ERRORS as e:
        raise HistoryError(f"cannot read {path}: {e}") from e


def _may_be_single_list(head: bytes) -> bool:
    """Return whether a file that begins with `head` may be one list, possibly within an object."""
    return bool(
        re.match(rb"\s*[\[(]", head) or (b"\n" not in head and re.search(_LIST_FIELD, head))
    )


def line_limit(path: Path) -> int:
    """Return the limit for a line of a history. A run's history may have all that a run records."""
    return MAX_LONG_LINE_BYTES if (path.parent / "test.json").exists() else MAX_LINE_BYTES


def long_line_error(path: Path, number: int, limit: int) -> HistoryError:
    return HistoryError(
        f"{path}:{number}: the line is longer than the limit of {limit >> 20} MB; put each "
        "operation on its own line"
    )


class _ChunkStream(io.RawIOBase):
    """Presents non-empty chunks as a file."""

    def __init__(self, chunks: Generator[bytes]) -> None:
        self._chunks = chunks
        self._chunk = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._chunk.readinto(buffer):
            return count
        self._chunk = io.BytesIO(next(self._chunks, b""))
        return self._chunk.readinto(buffer)

    def close(self) -> None:
        self._chunks.close()
        super().close()


def _text_chunks(path: Path, max_line_bytes: int, max_bytes: int | None = None) -> Generator[bytes]:
    compression = _compression(path)
    with _open_binary(path, compression) as file:
        chunks = read_chunks(file)
        if max_bytes is not None:
            chunks = limit_size(chunks, path, max_bytes)
        elif compression or not path.is_file():
            advice = "; use an uncompressed file, or a larger --memory of `harness check`"
            chunks = limit_size(chunks, path, _expansion_limit.get(), advice)
        yield from _limit_lines(path, utf8_chunks(chunks), max_line_bytes)


@contextlib.contextmanager
def _open_binary(path: Path, compression: str | None) -> Iterator[io.BufferedIOBase]:
    if compression != ".zst":
        with gzip.open(path) if compression else path.open("rb") as file:
            yield file
        return
    try:
        from compression import zstd
    except ImportError as e:
        raise OSError("this Python was built without Zstandard; run `unzstd` on the file") from e
    try:
        with zstd.open(path) as zstd_file:
            yield zstd_file
    except zstd.ZstdError as e:
        raise OSError(str(e)) from e


def _limit_lines(path: Path, chunks: Iterable[bytes], limit: int) -> Iterator[bytes]:
    """Pass on the chunks of a file, until a line exceeds `limit` bytes."""
    head, number, length = b"", 1, 0
    for chunk in chunks:
        head += chunk[: CHUNK_BYTES - len(head)]
        end = chunk.find(b"\n")
        length += len(chunk) if end < 0 else end
        if length > limit:
            if not _may_be_single_list(head):
                raise long_line_error(path, number, limit)
            limit = sys.maxsize
        if end >= 0:
            number, length = number + chunk.count(b"\n"), len(chunk) - chunk.rfind(b"\n") - 1
        yield chunk


def _compression(path: Path) -> str | None:
    if path.suffix.lower() in SUFFIXES:
        return path.suffix.lower()
    if not path.is_file():
        return None  # a pipe can be read only once
    with path.open("rb") as file:
        return _MAGIC_NUMBERS.get(file.read(3))


def strip_compression_suffix(path: Path) -> Path:
    """Return a path without its .gz or .zst suffix."""
    return path.with_suffix("") if path.suffix.lower() in SUFFIXES else path
