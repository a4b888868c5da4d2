"""A cache of run summaries for a results folder, stored on disk across restarts."""

import contextlib
import threading
from pathlib import Path

import msgspec

from harness.errors import HistoryError
from harness.history import record as runs
from harness.results import write_whole
from harness.results.listing import Entry, entry, runs_below
from harness.serve.confinement import stays_within

CACHE_FILE_NAME = ".runs.json"
FORMAT = 10  # version 1 had no format field


class _CachedEntry(msgspec.Struct, frozen=True):
    """The cached summary of a run.

    Attributes:
        written: The later mtime of results.json and test.json in ns, or 0 without results.
    """

    written: int
    entry: Entry


class _CacheFile(msgspec.Struct, frozen=True):
    """The content of the cache file, which is rebuilt if either version differs.

    Attributes:
        format: The version of this file's format.
        reads: The newest format of run folders that the release that wrote the cache could read.
    """

    format: int
    reads: int
    runs: dict[str, _CachedEntry]


class Index:
    """Caches the summaries of a folder's runs, and rereads a run when its verdict changes."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file = folder / CACHE_FILE_NAME
        self._cached: dict[str, _CachedEntry] = {}
        self._lock = threading.Lock()
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            found = msgspec.json.decode(self._file.read_bytes(), type=_CacheFile)
            if (found.format, found.reads) == (FORMAT, runs.FORMAT):
                self._cached = found.runs

    def entries(self) -> list[Entry]:
        """Return all runs, the newest first."""
        with self._lock:
            cached, changed = {}, False
            for path in runs_below(self._folder):
                name = str(path.relative_to(self._folder))
                written = _results_mtime(path)
                known = self._cached.get(name)
                if known is None or known.written != written:
                    found = entry(path, self._folder) if stays_within(path, self._folder) else None
                    if found is None:
                        continue
                    known, changed = _CachedEntry(written, found), True
                cached[name] = known
            if changed or len(cached) != len(self._cached):
                with contextlib.suppress(HistoryError):  # the folder may be read-only
                    write_whole(
                        self._file, msgspec.json.encode(_CacheFile(FORMAT, runs.FORMAT, cached))
                    )
            self._cached = cached
        summaries = [each.entry for each in cached.values()]
        return sorted(summaries, key=lambda each: (each.started, each.path), reverse=True)


def _results_mtime(path: Path) -> int:
    try:
        # test.json holds the options that a command applied to the results, such as a baseline.
        return max((path / name).stat().st_mtime_ns for name in ("results.json", "test.json"))
    except OSError:
        return 0
