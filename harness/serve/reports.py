"""Generates the page of a run whose report.html is missing or comes from another release.

Browsers may run only this release's JavaScript, so a report with another script is regenerated from
the run's files, which are not changed. The run of another release is checked again in memory.
"""

import threading
from pathlib import Path
from typing import Final

from harness import pipeline
from harness.errors import HarnessError
from harness.report.data import document
from harness.report.page import render
from harness.report.template import policy
from harness.results import Run
from harness.serve import live

MAX_CACHED_PAGES: Final = 4  # a page can take tens of megabytes
HEAD_BYTES: Final = 4096  # the Content Security Policy is within this prefix of a page


class Reports:
    """Generates report pages on demand, with a small LRU cache."""

    def __init__(self) -> None:
        self._cache: dict[tuple[Path, int], str] = {}
        self._lock = threading.Lock()

    def page(self, path: Path) -> str | None:
        """Return a generated page for the run at `path`.

        Return None if its report.html is current, no page can be generated, or there is no run.
        """
        run = Run(path)
        if _has_current_viewer(run.report) or not run.test.exists():
            return None
        try:
            written = run.results.stat().st_mtime_ns
        except OSError:
            return _live_page(path)
        with self._lock:  # concurrent requests share one rendering
            key = path, written
            cached = self._cache.pop(key, None)
            self._cache[key] = _regenerate(run) if cached is None else cached
            while len(self._cache) > MAX_CACHED_PAGES:
                del self._cache[next(iter(self._cache))]
            return self._cache[key] or None


def _has_current_viewer(report: Path) -> bool:
    """Return whether a report's Content Security Policy has this release's script hash."""
    digest = policy().partition("'sha256-")[2].partition("'")[0]
    try:
        with report.open("rb") as file:
            return digest.encode() in file.read(HEAD_BYTES)
    except OSError:
        return False


def _live_page(path: Path) -> str | None:
    try:
        return live.page(path)
    except (HarnessError, *pipeline.WORKLOAD_MISMATCH_ERRORS):
        return None


def _regenerate(run: Run) -> str:
    """Render the report of a checked run; "" if its files are insufficient."""
    try:
        checked = pipeline.load_checked_run(run)
        keys_of = checked.workload.keys_of
        results = pipeline.explained_for(checked, checked.record.applied.gate)
        shown = document(checked.record, results, checked.recorded, keys_of, run.path)
        return render(shown, run.path)
    except (HarnessError, *pipeline.WORKLOAD_MISMATCH_ERRORS):
        return ""
