"""Lists the other plausible readings of a history file that could change its verdict.

Readers record most of them in the file's `Layout`. The doubts about ties and about reads of nil
are derived here, because they are the same for every reader.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.model_names import CONVERGENT_MODELS, UNORDERED_LEVELS
from harness.checkers.verdict import Verdict
from harness.formats import export_marks
from harness.formats.layout import NO_OPTIONS, AlternativeMapping, Assumption, assuming

MAX_COMBINED_IN_EVERY_WAY: Final = 3  # more doubts are checked one at a time, and all together

# Knossos ignores a read of nil, which some Jepsen clients record when they do not know the result.
LATE_NIL_READS: Final = AlternativeMapping(
    assuming(Assumption.NIL_AFTER_WRITES),
    "a read returned nil after a write to its key was acknowledged; pass --nil-is-a-value if nil "
    "means that the key had no value, or --assume nil-is-unknown if the result was not recorded",
    is_likely=True,
    affects_invalid=False,
    settings=(("nil_is_a_value", True),),
)


def of(subject: HistoryUnderCheck, verdict: Verdict) -> list[AlternativeMapping]:
    """Return the readings that could reverse a valid or an invalid verdict."""
    found = [*subject.known_layout.alternatives]
    if subject.known_layout.nil_reads and doubts_nil(subject):
        found.append(LATE_NIL_READS)
    if verdict.valid is True:
        found += _ties_in_line_order(subject)
    else:
        found += sets_without_order(subject)
    return [
        each
        for each in found
        if (each.affects_valid if verdict.valid is True else each.affects_invalid)
        and not (subject.how.observe_differed is not None and _is_about_differed(each))
    ]


def sets_without_order(subject: HistoryUnderCheck) -> list[AlternativeMapping]:
    """Return the reading in which sets give no order, if the model may have relied on one."""
    from harness.checkers.history_files import unordered_sets

    if subject.ours or subject.how.model in (*CONVERGENT_MODELS, "set", "unordered-queue"):
        return []
    files, keyed = subject.files, subject.is_known_keyed
    has_doubt = unordered_sets.has_doubt(
        files, lambda: subject.pairs, subject.known_names, keyed=keyed
    )
    return [unordered_sets.READING] if has_doubt else []


def doubts_nil(subject: HistoryUnderCheck) -> bool:
    """Return whether neither the format nor the user states what a read of nil means."""
    return not subject.keeps_nil_reads and not subject.how.options.assumes(
        Assumption.NIL_IS_UNKNOWN
    )


def uncheckable_doubt(subject: HistoryUnderCheck, verdict: Verdict) -> str | None:
    """Return why a verdict is unknown although no other reading can be checked, or None."""
    layout = subject.known_layout
    mark = export_marks.DOUBTS_VALID if verdict.valid is True else export_marks.DOUBTS_INVALID
    if mark in subject.marks:
        return (
            "this is the export of a file that has several readings; check the original file, or "
            "export it again with the options that the export's warnings name"
        )
    if verdict.valid is False:
        return layout.unproven
    if layout.unchecked:
        return (
            "no violation was found, but parts of the history were not checked: "
            f"{', '.join(layout.unchecked)}"
        )
    ties = subject.tied_times if subject.how.model not in UNORDERED_LEVELS else None
    if ties is not None and ties.unordered_share is not None:
        return (
            f"no violation was found, but equal timestamps leave {ties.unordered_share:.0%} of "
            "the pairs of operations on a key unordered; record times with a finer resolution, "
            "or pass --assume line-order if the lines are in the order of the operations"
        )
    return None


def _is_about_differed(reading: AlternativeMapping) -> bool:
    return "observe_differed" in dict(reading.settings)


def _ties_in_line_order(subject: HistoryUnderCheck) -> Iterator[AlternativeMapping]:
    how = subject.how
    if how.model in UNORDERED_LEVELS or how.options.assumes(Assumption.TIME_ORDER):
        return
    if (ties := subject.tied_times) is not None:
        reason = (
            f"{ties.description}; record times with a finer resolution, or pass --assume "
            "line-order if the lines are in the order of the operations, or --assume time-order "
            "to treat those operations as concurrent"
        )
        yield AlternativeMapping(assuming(Assumption.LINE_ORDER), reason, is_likely=True)


def combined(readings: Sequence[AlternativeMapping]) -> Iterator[AlternativeMapping]:
    """Yield the readings that combine several doubts, which may matter only jointly."""
    # The roles of a field exclude each other, whereas the other doubts are independent.
    readings = [each for each in readings if not each.options.fields]
    count = len(readings)
    for size in range(2 if count <= MAX_COMBINED_IN_EVERY_WAY else count, count + 1):
        for group in combinations(readings, size):
            yield AlternativeMapping(
                sum((each.options for each in group), NO_OPTIONS),
                "; also, ".join(each.reason for each in group),
                settings=tuple(setting for each in group for setting in each.settings),
            )
