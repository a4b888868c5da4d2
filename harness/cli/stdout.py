"""Standard output that nobody may read to the end.

Every call of `harness` uses it, so it imports nothing that `harness --help` can do without.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from harness.errors import HarnessError


class Lasting:
    """Standard output that goes on if nobody reads it any more, as after `| head -1`: files and the
    exit code are still wanted. Other failures raise `HarnessError`."""

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._stream, name)
        return Lasting(found) if name == "buffer" else found  # where the encoding is ASCII

    def write(self, text: str) -> int:
        if text != "":  # click writes this to learn about the stream, and ignores errors then
            with self._going_on():
                self._stream.write(text)
        return len(text)

    def flush(self) -> None:
        with self._going_on():
            self._stream.flush()

    @contextmanager
    def _going_on(self) -> Iterator[None]:
        try:
            yield
        except OSError as e:
            os.dup2(os.open(os.devnull, os.O_WRONLY), self._stream.fileno())
            if not isinstance(e, BrokenPipeError):
                raise HarnessError(f"cannot write to standard output: {e.strerror}") from e
