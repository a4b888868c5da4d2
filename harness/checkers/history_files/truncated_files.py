"""Checks a history file whose recorder may have been killed in the middle of its last line.

A line that is certainly incomplete is ignored, with a warning. A line that may be incomplete is
checked as it is, but a violation must not depend on it.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.errors import UsageError
from harness.formats.last_lines import LastLine, Truncation
from harness.history.operations import Pair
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
        try:
            return _check_without(subject, lines, run)
        except UsageError:
            raise error from None
    result = _with_warnings(result, possible, "has no newline and may be incomplete")
    if result.verdict.valid is not False:
        return result
    try:
        shorter = _check_without(subject, lines, run)
    except UsageError:
        shorter = None
    if shorter is not None and shorter.verdict.valid is False:
        return shorter
    # A later end of an operation changes its order only with operations that start after it.
    is_in_end = [line.truncation for line in possible] == [Truncation.POSSIBLE_IN_END]
    if is_in_end and shorter is not None and _last_start(result) > _last_start(shorter):
        return result
    return _unknown(
        result,
        f"the violation depends on the last line, {possible[0].location}, which may be "
        "incomplete; end the line with a newline if it is complete, or else delete it",
    )


def _last_start(result: FileCheckResult) -> int:
    pairs = result.recorded.pairs
    return pairs[-1].invoke.time if pairs else -1


def _check_without(
    subject: HistoryUnderCheck, lines: Sequence[LastLine], run: Check
) -> FileCheckResult:
    shorter = subject.without_last_lines([line.path for line in lines])
    result = _with_warnings(run(shorter), lines, "is incomplete and was ignored")
    is_invalid = bool(lines) and result.verdict.valid is False
    if is_invalid and _could_be_explained(result.subject, lines, run):
        return _unknown(
            result,
            f"the violation lies in a value that the incomplete line {lines[0].location} may have "
            "written",
        )
    return result


def _could_be_explained(
    subject: HistoryUnderCheck | None, lines: Sequence[LastLine], run: Check
) -> bool:
    """Return whether the violation lies only in values that the ignored line may have written.

    That line is a whole operation, which is taken to last no longer than the longest other one,
    unless its legible part shows the value.

    A lost event needs no such care: an invocation on the last line precedes no other operation, and
    an operation without its completion is indeterminate.
    """
    if subject is None or (subject.layout.timed and not subject.layout.has_concurrent_ties):
        return False
    pairs = subject.recorded.pairs
    completed = [(pair, pair.done.time) for pair in pairs if pair.done and pair.type == "ok"]
    since = 0
    if subject.layout.timed:
        longest = max(end - pair.invoke.time for pair, end in completed)
        since = max(end for _, end in completed) - longest
    known = {each for pair in pairs for each in _scalars(pair.invoke.value)}
    legible = {value for line in lines for value in _legible_writes(line.text)}
    unexplained = {
        id(pair)
        for pair, end in completed
        if (end >= since and not known.issuperset(_scalars(pair.value)))
        or (pair.invoke.f == "read" and _value_read(pair) in legible)
    }
    if not unexplained:
        return False
    others = [_as_indeterminate(pair) if id(pair) in unexplained else pair for pair in pairs]
    return run(subject.variant(others)).verdict.valid is not False


def _legible_writes(text: str) -> Iterator[str]:
    """Yield the values, as in `_value_read`, that the beginning of a line shows it to write."""
    if re.search(r"(?i)\b(del|delete|remove)\b", text):
        yield str(None)
    elif not re.search(r"(?i)\b(read|get)\b", text):
        yield from re.findall(r'\bvalue"?:?\s*"?([\w.-]+)', text)


def _value_read(pair: Pair) -> str:
    is_keyed = isinstance(pair.invoke.value, list) and isinstance(pair.value, list) and pair.value
    return str(pair.value[-1] if is_keyed else pair.value)


def _scalars(value: Any) -> Iterator[str]:
    if isinstance(value, (list, dict)):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _scalars(part)
    elif value is not None:
        yield repr(value)


def _as_indeterminate(pair: Pair) -> Pair:
    assert pair.done is not None
    return Pair(pair.invoke, replace(pair.done, type="info", value=pair.invoke.value))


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
