"""Finds the faults of a history file, to choose a counterexample and to explain it."""

import contextlib
from collections.abc import Sequence
from typing import Final

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.ranking import Ranking
from harness.checkers.verdict import Verdict
from harness.checkers.witness import witnesses
from harness.errors import HistoryError
from harness.history.fault_timeline import FaultSpan
from harness.history.values.timestamps import has_real_timestamps

MAX_LISTED_FAULTS: Final = 5
# Without timestamps, finding the faults needs the slow parser. The counterexamples of a longer
# history are ranked without its faults.
MAX_UNTIMED_OPERATIONS: Final = 20_000
_SYNTAX_BY_SUFFIX: Final = {".edn": "edn", ".json": "json", ".jsonl": "json"}


def ranking_of(subject: HistoryUnderCheck) -> Ranking:
    """Return the order of a file's counterexamples. It reads the faults only when it is used."""
    return Ranking(lambda: faults_of(subject))


def faults_of(subject: HistoryUnderCheck) -> Sequence[FaultSpan]:
    """Return the faults of a run or a file; none if a long file has no timestamps."""
    if subject.is_variant:
        return ()
    if subject.ours:
        from harness.formats.run_history import read_run_history

        recorded, _ = read_run_history(subject.file)
        return recorded.faults
    if _is_timed(subject) or len(subject.pairs) <= MAX_UNTIMED_OPERATIONS:
        load_faults(subject)
    return subject.recorded.imported_faults


def load_faults(subject: HistoryUnderCheck) -> None:
    """Add the file's nemesis events to `subject.recorded`."""
    from harness.formats.nemesis_events import read_faults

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
    faults = subject.recorded.imported_faults
    indices = next((each.operations for each in witnesses(verdict.evidence)), ())
    if not faults or not indices:
        return []
    pairs = subject.pairs_at(indices)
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
