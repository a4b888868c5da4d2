"""The trace of a simulated run: its events in order, as text lines and as a hash of them.

It records messages, disk operations, faults and log lines, never the event loop's steps: those
differ between versions of Python even where the observable behaviour is the same.
"""

import contextlib
import hashlib
import re
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from harness.errors import HistoryError
from harness.native._core import TraceText
from harness.simulation.segment_text import readable_start

_DATA = re.compile(rb"(?<= ns)\x1f([0-9a-f]+)(?=\n)")


def _show_data(found: re.Match[bytes]) -> bytes:
    words = readable_start(bytes.fromhex(found[1].decode()))
    return f"  {words}".encode() if words else b""


class Trace:
    """Hashes the trace of a run, and writes it to a file if a path is given.

    Attributes:
        text: The buffer to which events are added.
    """

    def __init__(self, path: Path | None = None) -> None:
        self.text = TraceText(self._write_chunk)
        self.text.shows_data = path is not None
        self._hash = hashlib.blake2b(digest_size=16)
        self._path = path
        self._file: IO[bytes] | None = None

    def open(self) -> None:
        """Create the file, if there is a path; raises `HistoryError`."""
        if self._path is not None:
            with self._history_errors():
                self._file = self._path.open("wb")

    def _write_chunk(self, chunk: bytes) -> None:
        # The hash omits the data, so that it is the same with and without a file.
        self._hash.update(chunk if self._path is None else _DATA.sub(b"", chunk))
        if self._file is not None:
            with self._history_errors():
                self._file.write(_DATA.sub(_show_data, chunk))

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
