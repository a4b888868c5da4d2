"""Keeps secrets out of log files, even while their programs are running."""

import contextlib
import os
import select
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from harness.inputs.known_secrets import redactors, reveal
from harness.inputs.redaction import Redactor
from harness.inputs.secret_formats import unfinished_key

CHUNK_BYTES: Final = 1 << 16
MAX_CHUNKS_PER_DRAIN: Final = 64  # a program may write faster than its output is copied
_CONTEXT_BYTES: Final = 512  # a URL's password is recognized by the text around it


class RedactedLog:
    """Appends the output of a program to a file, and redacts it on the way.

    The `with` block yields the descriptor for the program, and should end once it has started. A
    thread copies the output until the program and its descendants have exited. Raises OSError.

    Args:
        redactor: Returns the current redactor, because a run can learn further passwords.
    """

    def __init__(self, path: Path, redactor: Callable[[], Redactor]) -> None:
        self._redactor, self._lock = redactor, threading.Lock()
        self._path, self._file = path, path.open("ab", buffering=0)
        self._source: int | None = None
        self._held = b""

    def __enter__(self) -> int:
        self._source, self._sink = os.pipe()
        os.set_blocking(self._source, False)
        threading.Thread(target=self._copy, args=(self._source,), daemon=True).start()
        return self._sink

    def __exit__(self, *exception: object) -> None:
        os.close(self._sink)

    def drain(self) -> None:
        """Copy what the program has written so far, apart from the end of an unfinished line."""
        with self._lock, contextlib.suppress(BlockingIOError):
            for _ in range(MAX_CHUNKS_PER_DRAIN):
                if self._source is None or self._file.closed:
                    return
                self._append(os.read(self._source, CHUNK_BYTES))

    def finish(self) -> None:
        """Copy an unfinished line too. After a program's exit, a descendant may hold the pipe."""
        self.drain()
        with self._lock:
            self._write(len(self._held))

    def read(self) -> str:
        """Return all output so far, with the secrets behind its digests. Raises OSError."""
        self.drain()
        with self._lock:
            text = (self._path.read_bytes() + self._held).decode(errors="replace")
        return reveal(text).encode(errors="replace").decode() if "(redacted " in text else text

    def _append(self, chunk: bytes) -> None:
        """Write a chunk, but hold back what may be the start of a secret. b"" ends the output."""
        self._held += chunk
        self._write(_complete_bytes(self._held, self._redactor()) if chunk else len(self._held))
        if not chunk:
            self._file.close()

    def _write(self, end: int) -> None:
        text, self._held = self._held[:end], self._held[end:]
        if text:
            with contextlib.suppress(OSError):  # on a full disk, the program must not block
                self._file.write(self._redactor()(text))

    def _copy(self, source: int) -> None:
        readable = select.poll()
        readable.register(source, select.POLLIN)
        while not self._file.closed:
            readable.poll()
            self.drain()
        os.close(source)


def _complete_bytes(text: bytes, redactor: Redactor) -> int:
    """Return the length of the start of a text in which further output can complete no secret."""
    end = text.rfind(b"\n") + 1
    if len(text) - end > 2 * redactor.longest:  # a long line is cut between its secrets
        end = len(text) - redactor.longest
        for start, stop in reversed(redactor.spans(text)):
            if start - _CONTEXT_BYTES < end < stop + _CONTEXT_BYTES:
                end = max(0, start - _CONTEXT_BYTES)
    # The last line of a key may be complete before its line break has arrived.
    return min(end, unfinished_key(text[:end]))


def redact_logs(folder: Path) -> None:
    """Redact the files in a folder, which programs have written directly."""
    redactor = redactors().evidence
    for path in folder.rglob("*"):
        with contextlib.suppress(OSError):  # a folder, or a file that a server has removed
            text = path.read_bytes()
            if (redacted := redactor(text)) != text:
                path.write_bytes(redacted)
