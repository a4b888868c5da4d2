"""Detects whether the stored results of a long run are still those that a check would return."""

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import anycrc

from harness.errors import HistoryError
from harness.native import _core
from harness.results.runs import Run, write_whole

MIN_HISTORY_BYTES: Final = 1 << 23  # a shorter run is cheap to check again
PACKAGES: Final = ("harness", "targets")  # the code of the built-in checks and their models
_CHUNK_BYTES: Final = 1 << 18


class Fingerprint:
    """The checksums of a run's history, its test.json, the harness's code and the results.

    Create it before the check, because the history of an unfinished run may grow meanwhile.
    """

    def __init__(self, run: Run) -> None:
        self._run = run
        self._inputs: str | None = None
        with contextlib.suppress(OSError):
            if run.history.stat().st_size >= MIN_HISTORY_BYTES:
                self._inputs = _checksum([run.history, run.test, *_code_files()])

    def save(self) -> None:
        """Record that results.json is current. A failure only costs another check."""
        if self._inputs is not None:
            with contextlib.suppress(OSError, HistoryError):
                write_whole(self._run.fingerprint, self._content())

    def matches(self) -> bool:
        """Return whether nothing has changed since the last `save`."""
        try:
            return bool(self._inputs) and self._run.fingerprint.read_bytes() == self._content()
        except OSError:
            return False

    def _content(self) -> bytes:
        return f"{self._inputs} {_checksum([self._run.results])}\n".encode()


def _code_files() -> list[Path]:
    root = Path(__file__).parents[2]
    sources = (path for package in PACKAGES for path in (root / package).rglob("*.py"))
    return [*sorted(sources), Path(_core.__file__)]


def _checksum(paths: Iterable[Path]) -> str:
    crc, value = anycrc.Model("CRC64-XZ"), 0
    for path in paths:
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                value = crc.calc(chunk, value)
    return f"{value:016x}"
