"""Writes and reads history files.

The format is JSON Lines, with one operation per line. Lines are limited to `LINE_BYTES_MAX` bytes,
except for events and an application's traffic. Lines are flushed many times a second, so a killed
run leaves a prefix. A torn last line is dropped with a warning.
"""

import contextlib
import gc
import os
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path

import msgspec

from harness.errors import HistoryError
from harness.history.compressed import CORRUPTION_ERRORS, open_decompressed
from harness.history.operations import History, Op
from harness.inputs.known_secrets import conceal_json

LINE_BYTES_MAX = 4096

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(Op)


def encode(op: Op) -> bytes:
    """Return an operation as a line of JSON, without the newline."""
    return _encoder.encode(op)


class HistoryWriter:
    """Appends operations to a file; nothing recorded before an error is lost.

    A digest replaces each known secret.

    Raises `HistoryError` when the file can't be opened or written (full disk, no permission).
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._pending = bytearray()  # whole lines, which may still contain secrets
        self._unwritten = bytearray()
        try:
            self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o644)
        except OSError as e:
            raise HistoryError(f"cannot create {path}: {e.strerror}") from e

    def append(self, op: Op, longest: int = LINE_BYTES_MAX) -> None:
        """Buffer an operation until the next `flush`, or until the buffer exceeds 64 KiB.

        Args:
            longest: The maximum length of the line in bytes, including the newline.
        """
        line = encode(op)
        if len(line) >= longest:
            raise HistoryError(
                f"operation {op.index} ({op.f}) takes {len(line)} bytes, but a line of the "
                f"history is limited to {longest} bytes"
            )
        self._pending += line
        self._pending += b"\n"
        if len(self._pending) > 65536:
            self.flush()

    def flush(self) -> None:
        """Write pending lines; if that fails, keep the unwritten rest and raise `HistoryError`."""
        self._unwritten += conceal_json(bytes(self._pending))
        self._pending.clear()
        while self._unwritten:
            try:
                written = os.write(self._fd, self._unwritten)
            except OSError as e:
                raise HistoryError(f"cannot write {self.path}: {e.strerror}") from e
            del self._unwritten[:written]

    def close(self) -> None:
        """Flush and close; safe to call twice."""
        if self._fd < 0:
            return
        try:
            self.flush()
        finally:
            os.close(self._fd)
            self._fd = -1


@contextlib.contextmanager
def gc_disabled() -> Iterator[None]:
    """Suspend garbage collection, which would repeatedly scan all objects loaded so far."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def read_history(
    path: Path, decode: Callable[[bytes], Op] = _decoder.decode
) -> tuple[History, list[str]]:
    """Read a history and return it with any warnings. `decode` parses one line.

    Events are upgraded to the current format. Raises `HistoryError`, with the
    file and line number, for a malformed line.
    """
    from harness.history.migrations.history_lines import upgrade_events

    history, warnings = History(), []
    try:
        with open_decompressed(path) as file, gc_disabled():
            for number, line in enumerate(file, 1):
                if not line.strip():
                    continue
                try:
                    history.append(decode(line))
                except (msgspec.MsgspecError, UnicodeDecodeError) as e:
                    # A killed run may leave a torn last line. Any other malformed line is an error.
                    if not line.endswith(b"\n"):
                        warnings.append(
                            f"{path}:{number}: the last line is incomplete and was ignored"
                        )
                        break
                    raise HistoryError(f"{path}:{number}: not an operation: {e}") from e
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e
    except CORRUPTION_ERRORS as e:
        raise HistoryError(f"cannot read {path}: {e}") from e
    _check_order(path, history)
    upgrade_events(history)
    return history, warnings


def _check_order(path: Path, history: History) -> None:
    for before, op in pairwise(history):
        if op.index <= before.index or op.time < before.time:
            raise HistoryError(
                f"{path}: operation {op.index} (time {op.time}) is out of order "
                f"after operation {before.index} (time {before.time})"
            )
