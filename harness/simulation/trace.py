"""The trace of a simulated run: its events in order, as text lines and as a hash of them.

It records messages, disk operations, faults and log lines, never the event loop's steps: those
differ between versions of Python even where the observable behaviour is the same.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from harness.errors import HistoryError
from harness.native._core import TraceText


class Trace:
    """Hashes the trace of a run, and writes it to a file if a path is given.

    Attributes:
        text: The buffer to which events are added.
    """

    def __init__(self, path: Path | None = None) -> None:
        self.text = TraceText(self._write_chunk)
        self._hash = hashlib.blake2b(digest_size=16)
        self._path = path
        self._file: IO[bytes] | None = None

    def open(self) -> None:
        """Create the file, if there is a path; raises `HistoryError`."""
        if self._path is not None:
            with self._history_errors():
                self._file = self._path.open("wb")

    def _write_chunk(self, chunk: bytes) -> None:
        self._hash.update(chunk)
        if self._file is not None:
            with self._history_errors():
                self._file.write(chunk)

    def seal(self) -> None:
        """Ignore all later events: the run has ended."""
        self.text.sealed = True

    def digest(self) -> str:
        self.text.flush()
        return self._hash.hexdigest()

    def close(self) -> None:
        self.text.flush()
        file, self._file = self._file, None
        if file is not None:
            with self._history_errors():
                file.close()

    @contextlib.contextmanager
    def _history_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as e:
            raise HistoryError(f"cannot write {self._path}: {e.strerror}") from e
