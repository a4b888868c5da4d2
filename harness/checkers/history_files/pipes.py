"""Copies a pipe to a temporary file, because each reading of a history reads its file again."""

import os
import tempfile
import weakref
from pathlib import Path, PosixPath

from harness.errors import HistoryError, UsageError
from harness.history.compressed import WholeLines, read_decompressed, strip_compression_suffix


class _TemporaryFile:
    """A file that is removed when the last path to it is discarded."""

    def __init__(self, content: bytes) -> None:
        descriptor, self.name = tempfile.mkstemp(prefix="harness-pipe-")
        weakref.finalize(self, os.unlink, self.name)
        with open(descriptor, "wb") as file:
            file.write(content)


class _CopiedPipe(PosixPath):
    """A path that has the pipe's name in messages, but opens the copy."""

    copied: _TemporaryFile

    def __fspath__(self) -> str:
        return self.copied.name

    def with_segments(self, *segments: str | os.PathLike[str]) -> Path:  # type: ignore[override]
        return Path(*segments)


class _WholeCopiedLines(_CopiedPipe, WholeLines):
    pass


def rereadable(path: Path) -> Path:
    """Return a path with the same content that can be read repeatedly. Raises `UsageError`."""
    if path.is_file() or path.is_dir() or not path.exists():
        return path
    copy = _CopiedPipe(strip_compression_suffix(path))
    try:
        copy.copied = _TemporaryFile(read_decompressed(path))
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except OSError as e:
        raise UsageError(f"cannot copy {path} to a temporary file: {e.strerror or e}") from e
    return copy


def whole_lines(path: Path) -> WholeLines:
    """Return the path of the same content without an unterminated last line."""
    if not isinstance(path, _CopiedPipe):
        return WholeLines(path)
    shorter = _WholeCopiedLines(str(path))
    shorter.copied = path.copied
    return shorter
