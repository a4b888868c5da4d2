"""Finds the doubts about a history file that its export would lose.

An export holds one reading. Its marks keep `harness check` from trusting that reading alone.
"""

from pathlib import Path
from typing import NamedTuple

from harness.checkers.history_files import tied_times, unordered_sets
from harness.formats import detect_format, export_marks
from harness.formats.layout import Assumption, FieldOptions, Layout
from harness.history.operations import History


class ExportDoubts(NamedTuple):
    """The marks for an export, and a message for each doubt that it cannot express."""

    marks: set[str]
    reasons: list[str]


def find(
    path: Path, history: History, layout: Layout, options: FieldOptions, *, keyed: bool
) -> ExportDoubts:
    # The export has both values of a write, so its reader finds that doubt again.
    lost = [
        each for each in layout.alternatives if not each.options.assumes(Assumption.INVOKED_VALUE)
    ]
    files, names = [(path, detect_format(path, None))], {op.f for op in history}
    if unordered_sets.has_doubt(files, history.pairs, names, keyed=keyed):
        lost.append(unordered_sets.READING)  # the export has lists
    of_valid = [each.reason for each in lost if each.affects_valid]
    of_valid += [f"{part} cannot be checked" for part in layout.unchecked]
    of_invalid = [each.reason for each in lost if each.affects_invalid]
    of_invalid += filter(None, [layout.unproven])
    ties = layout.has_concurrent_ties and tied_times.measure(history.pairs(), layout, keyed=keyed)
    if ties and (ties.unordered_share or not options.assumes(Assumption.TIME_ORDER)):
        of_valid.append(f"{ties.description}; pass --assume line-order or --assume time-order")
    # The export is already in the chosen order.
    marks = {*map(str, options.assumed)} - {Assumption.LINE_ORDER, Assumption.TIME_ORDER}
    marks |= {export_marks.DOUBTS_VALID} if of_valid else set()
    marks |= {export_marks.DOUBTS_INVALID} if of_invalid else set()
    return ExportDoubts(marks, [*dict.fromkeys((*of_invalid, *of_valid))])


def has_nil_read(history: History) -> bool:
    """Return whether a read returned nil, or a pair that may be [key, nil]."""
    reads = (op.value for op in history if op.type == "ok" and op.f == "read")
    return any(value is None or (type(value) is list and value[1:] == [None]) for value in reads)
