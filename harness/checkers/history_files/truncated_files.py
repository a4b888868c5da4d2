"""Checks a history file whose recorder may have been killed in the middle of its last line.

A line that is certainly incomplete is ignored, with a warning, but may have been any write that
agrees with its legible part. A line that may be incomplete is checked as it is, but a violation
must not depend on it.
"""

import csv
import dataclasses
from collections.abc import Callable, Sequence

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.named_models import MODEL_ERRORS
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.errors import HistoryError, UsageError
from harness.formats.last_lines import LastLine, Truncation
from harness.history.schema.reasons import Reason

Check = Callable[[HistoryUnderCheck], FileCheckResult]


def check(subject: HistoryUnderCheck, lines: Sequence[LastLine], run: Check) -> FileCheckResult:
    """Check files whose last `lines` are, or may be, incomplete. Raises `UsageError`."""
    certain = [line for line in lines if line.truncation is Truncation.CERTAIN]
    possible = [line for line in lines if line.truncation is not Truncation.CERTAIN]
    if not possible:
        return _check_without(subject, certain, run)
    try:
        result = _check_without(subject, certain, run)
    except UsageError as error:
        # A line that looks whole is not excused for an error, unless a cut time can cause it.
        suspect = [
            line
            for line in lines
            if line.truncation is not Truncation.UNLIKELY or line.role in ("end", "time", "key")
        ]
        if suspect == certain:
            raise
        try:
            return _check_without(subject, suspect, run)
        except UsageError:
            raise error from None
    likely = [line for line in possible if line.truncation is Truncation.POSSIBLE]
    result = _with_warnings(result, likely, "has no newline and may be incomplete")
    if result.verdict.valid is not False:
        return result
    possible = [line for line in possible if _may_matter(line, result)]
    if not possible:
        return result
    try:
        shorter = _check_without(subject, [*certain, *possible], run)
    except UsageError:
        shorter = None
    if shorter is not None and shorter.verdict.valid is False:
        return shorter if likely else result
    if shorter is not None and len(possible) == 1:
        from harness.checkers.history_files.longer_cells import longer_variants

        variants = longer_variants(possible[0], result, shorter)
        if variants is not None and all(_stays_invalid(each, certain, run) for each in variants):
            return result
    return _unknown(
        result,
        f"the violation depends on the last line, {possible[0].location}, which may be "
        "incomplete; end the line with a newline if it is complete, or else delete it",
    )


def _stays_invalid(variant: HistoryUnderCheck, ignored: Sequence[LastLine], run: Check) -> bool:
    try:
        found = run(variant)
    except UsageError:
        return False
    return found.verdict.valid is False and not (
        ignored and _could_be_explained(found, ignored, run)
    )


def recheck_multiline_rows(result: FileCheckResult, run: Check) -> FileCheckResult:
    """Withhold a violation that depends on a cut last row which spans several lines."""
    subject = result.subject
    if result.verdict.valid is not False or subject is None or not subject.rereadable_tables:
        return result
    from harness.formats.cut_tables import single_line_copies

    try:
        with single_line_copies(subject.rereadable_tables, subject.how.options) as copies:
            if not copies:
                return result
            first, *others = (copies.get(file, file) for file in (subject.file, *subject.how.merge))
            copy = HistoryUnderCheck(first, dataclasses.replace(subject.how, merge=others))
            if check(copy, copy.incomplete_last_lines(), run).verdict.valid is False:
                return result
    except UsageError, HistoryError, OSError:
        pass  # the violation is unproven
    return _unknown(
        result,
        "the violation depends on a last row that spans several lines and may be incomplete; end "
        "the row with a newline if it is complete, or else delete it",
    )


def _check_without(
    subject: HistoryUnderCheck, lines: Sequence[LastLine], run: Check
) -> FileCheckResult:
    shorter = subject.without_last_lines([line.path for line in lines])
    result = _with_warnings(run(shorter), lines, "is incomplete and was ignored")
    is_invalid = bool(lines) and result.verdict.valid is False
    if is_invalid and _could_be_explained(result, lines, run):
        return _unknown(
            result,
            f"the incomplete line {lines[0].location} may have been a write that explains the "
            "violation",
        )
    return result


def _could_be_explained(result: FileCheckResult, lines: Sequence[LastLine], run: Check) -> bool:
    from harness.checkers.history_files.cut_writes import could_explain

    assert result.subject is not None
    try:
        return could_explain(result, result.subject.cut_rows(lines), run)
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except (*MODEL_ERRORS, ArithmeticError, RecursionError, csv.Error):
        return True  # a fragment of an unexpected shape rules out no write


def _may_matter(line: LastLine, result: FileCheckResult) -> bool:
    """Return whether a longer last cell could remove the violation of a line that looks whole."""
    from harness.checkers.history_files.cut_writes import is_register, uses_real_time
    from harness.checkers.history_files.longer_cells import scalars
    from harness.formats.cut_values import ANY, agrees

    subject = result.subject
    if line.truncation is not Truncation.UNLIKELY or subject is None:
        return True
    if line.role in ("process", "start"):
        return not uses_real_time(subject.how.model)  # they only decide the order in a session
    if line.role in ("f", "type", "status", "final", None):
        return not line.cell and line.role is not None
    if line.role not in ("value", "result", "expected", "steps") or not line.cell:
        return True
    if line.ends_inside_json:
        return True
    if line.cell.endswith(("]", "}")):
        return False
    if not is_register(subject) and subject.form.source is not None:
        return True  # a sum or a concatenation need not occur elsewhere
    values = [subject.how.initial, *(pair.value for pair in result.recorded.pairs)]
    return (subject.form.timed and not is_register(subject)) or any(
        agrees(line.cell + ANY, each) and each is not None and str(each) != line.cell
        for each in scalars(values)
    )


def _with_warnings(
    result: FileCheckResult, lines: Sequence[LastLine], statement: str
) -> FileCheckResult:
    warnings = [f"{line.location}: the last line {statement}" for line in lines]
    # The reader of the native format reports the same line in the same words.
    return dataclasses.replace(result, warnings=[*dict.fromkeys((*warnings, *result.warnings))])


def _unknown(result: FileCheckResult, why: str) -> FileCheckResult:
    reasons = (Reason.INSUFFICIENT_EVIDENCE,)
    verdict = Verdict(valid=UNKNOWN, why=f"not decided: {why}", reasons=reasons)
    return dataclasses.replace(result, verdict=verdict)
