"""The page of a run, whatever is there of it: a report, one of another release, or none yet.

A browser runs only the viewer of this release. So a report with another viewer, or without one, is
made anew from the files of the run; the verdict in them stands, and so does the file.
"""

from __future__ import annotations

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

KEPT: Final = 4  # pages that were made anew; each may have tens of megabytes
HEAD_BYTES: Final = 4096  # of a page, in which its policy is


class Reports:
    """Makes the pages that are not there as files."""

    def __init__(self) -> None:
        self._made: dict[tuple[Path, int], str] = {}
        self._lock = threading.Lock()

    def page(self, path: Path) -> str | None:
        """Return the page of the run in a folder. None: its report.html is good, or as good as it
        gets, or there is no run."""
        run = Run(path)
        if _is_of_today(run.report) or not run.test.exists():
            return None
        try:
            written = run.results.stat().st_mtime_ns
        except OSError:
            return _live(path)
        with self._lock:  # two who ask wait for one page
            key = path, written
            made = self._made.pop(key, None)
            self._made[key] = _anew(run) if made is None else made
            while len(self._made) > KEPT:
                del self._made[next(iter(self._made))]
            return self._made[key] or None


def _is_of_today(report: Path) -> bool:
    """Return whether a page names the viewer of this release in its policy."""
    digest = policy().partition("'sha256-")[2].partition("'")[0]
    try:
        with report.open("rb") as file:
            return digest.encode() in file.read(HEAD_BYTES)
    except OSError:
        return False


def _live(path: Path) -> str | None:
    try:
        return live.page(path)
    except (HarnessError, *pipeline.UNFIT):
        return None


def _anew(run: Run) -> str:
    """Return the report of a judged run; "" if its files do not tell enough."""
    try:
        found = pipeline.judged_before(run)
        keys_of = found.workload.keys_of
        return render(document(found.record, found.results, found.recorded, keys_of), run.path)
    except (HarnessError, *pipeline.UNFIT):
        return ""
