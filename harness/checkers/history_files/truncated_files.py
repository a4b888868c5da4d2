"""Checks a history file whose recorder may have been killed in the middle of its last line.

A line that is certainly incomplete is ignored, with a warning, but may have been any write that
agrees with its legible part. A line that may be incomplete is checked as it is, but a violation
must not depend on it.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.errors import HistoryError, UsageError
from harness.formats.last_lines import LastLine, Truncation
from harness.history.reasons import Reason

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
    # A later end of an operation changes its order only with operations that start after it.
    is_in_end = [line.role if line.cell else None for line in possible] in (["end"], ["duration"])
    if is_in_end and shorter is not None and _only_adds_last_start(result, shorter):
        return result
    return _unknown(
        result,
        f"the violation depends on the last line, {possible[0].location}, which may be "
        "incomplete; end the line with a newline if it is complete, or else delete it",
    )


def _only_adds_last_start(result: FileCheckResult, shorter: FileCheckResult) -> bool:
    """Return whether the operation that `shorter` lacks begins after all the others."""
    # Times count from the first start, so they alone do not identify the operations.
    whole, others = (
        [(p.invoke.time, p.invoke.process, p.invoke.f, p.value) for p in each.recorded.pairs]
        for each in (result, shorter)
    )
    return bool(whole) and whole[:-1] == others and (not others or whole[-1][0] > others[-1][0])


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


def _may_matter(line: LastLine, result: FileCheckResult) -> bool:
    """Return whether a longer last cell could remove the violation of a line that looks whole."""
    from harness.checkers.history_files.cut_writes import is_register, uses_real_time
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
    if line.cell.endswith(("]", "}")):
        return False
    if not is_register(subject) and subject.form.source is not None:
        return True  # a sum or a concatenation need not occur elsewhere
    values = [subject.how.initial, *(pair.value for pair in result.recorded.pairs)]
    return (subject.form.timed and not is_register(subject)) or any(
        agrees(line.cell + ANY, each) and each is not None and str(each) != line.cell
        for each in _scalars(values)
    )


def _scalars(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for part in value:
            yield from _scalars(part)
    else:
        yield value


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
