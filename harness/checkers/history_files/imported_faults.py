"""Finds the faults of an imported history that were active during its counterexample."""

from __future__ import annotations

import contextlib
from typing import Final

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.verdict import Verdict
from harness.checkers.witness import witnesses
from harness.errors import HistoryError
from harness.formats.lazy_history import LazyEventHistory
from harness.formats.nemesis_events import read_faults
from harness.history.timestamps import has_real_timestamps

MAX_LISTED_FAULTS: Final = 5
_SYNTAX_BY_SUFFIX: Final = {".edn": "edn", ".json": "json", ".jsonl": "json"}


def load_faults(subject: HistoryUnderCheck) -> None:
    """Add the file's nemesis events to `subject.recorded`, if it can be read a second time."""
    form, recorded = subject.form, subject.recorded
    syntax = _SYNTAX_BY_SUFFIX.get(form.suffix) if form.source else "text"
    if syntax is None or subject.ours or not form.timed or not subject.can_be_read_again:
        return
    # An unreadable event must not hide the verdict.
    with contextlib.suppress(HistoryError, RecursionError):
        recorded.imported_faults = read_faults(
            subject.file, syntax, lambda: recorded.history, timed=_is_timed(subject)
        )


def _is_timed(subject: HistoryUnderCheck) -> bool:
    return has_real_timestamps(pair.done or pair.invoke for pair in subject.pairs[-1:])


def fault_lines(subject: HistoryUnderCheck, verdict: Verdict) -> list[str]:
    """Describe the loaded faults that overlap the first counterexample."""
    faults, scanned = subject.recorded.imported_faults, subject.scanned
    indices = next((each.operations for each in witnesses(verdict.evidence)), ())
    if not faults or not indices:
        return []
    by_index = (scanned if isinstance(scanned, LazyEventHistory) else subject.recorded).by_index
    pairs = [by_index[index] for index in indices]
    begin = min(pair.invoke.time for pair in pairs)
    end = max((pair.done or pair.invoke).time for pair in pairs)
    timed = _is_timed(subject)
    lines = [
        f"during these operations: {each.label}"
        + (f", from {each.began / 1e9:.3f} s" if timed else "")
        + (f" to {each.healed / 1e9:.3f} s" if timed and each.healed else "")
        for each in faults
        # An event with the time of the last reply followed that reply.
        if each.overlaps(begin, end - 1)
    ]
    return lines[-MAX_LISTED_FAULTS:]
