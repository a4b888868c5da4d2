"""Finds the first error that a process logged after some line, and never before it.

It needs no knowledge of the server's messages. Two lines count as the same error if they differ
only in times, directories and numbers.
"""

import re
from collections.abc import Container, Iterable, Iterator
from functools import lru_cache
from itertools import islice
from typing import Final, NamedTuple

from harness.history.server_logs.crash_reports import (
    MAX_LINE_CHARS,
    log_message,
    normalize_log_line,
    quote_log_line,
    without_timestamp,
)

MAX_LINES_AFTER: Final = 100_000  # limits the search after the position

_ERROR: Final = re.compile(
    r"(?i:\b(?:error|fatal|panic(?:ked)?|critical|exception|fail(?:ed|ure)|corrupt\w*|mismatch"
    r"|cannot|can't|could not|couldn't|unable to|invalid|bad (?:file|checksum|magic)|short read)\b)"
    r"|\w(?:Error|Exception)\b|\bERR\b|^[EF]\d{4} "
)
_WARNING: Final = re.compile(r"(?i)\bwarn(?:ing)?\b")
# Fields that report the absence of an error, such as `error=nil` or `0 failed`.
_NO_ERROR: Final = re.compile(
    r"""(?i)\b(?:error|failed)"?[=:] ?"?(?:<?nil>?|null|none|false|0)(?![\w.])"""
    r"|\b(?:no|without|0) (?:error|failed|failure|corruption)\b"
)
# Every node logs these while another node is down, so they rarely show what is wrong with a node.
_CONNECTION_ERROR: Final = re.compile(
    r"(?i)connection ?(?:refused|reset|aborted|closed|lost|timed out)|broken ?pipe|i/o timeout"
    r"|no route to host|\bECONN|\bEPIPE\b|(?:to|not|can't) (?:re)?connect\b|condition on socket"
    r"|during processing of request from"
)
_TRACEBACK: Final = "Traceback (most recent call last):"
_CHAINED: Final = ("During handling of the above exception", "The above exception was the direct")
_JAVA_EXCEPTION: Final = re.compile(r"(?:\w+\.)+\w*(?:Exception|Error)\b")
_SOURCE_MARKER: Final = re.compile(r"\s*\^+")
_STACK_FRAME: Final = re.compile(r"\s+(?:at |File \"|\.\.\. \d+ more|/\S+:\d+)")


class NewError(NamedTuple):
    """An error in a log.

    Attributes:
        line: The number of its line, from 1.
        exception: The exception whose stack trace directly follows that line, if any.
        occurrences: How often it occurs among the searched lines.
        follows_connection_errors: New connection errors, which were passed over, precede it.
    """

    line: int
    message: str
    exception: str = ""
    occurrences: int = 1
    is_warning: bool = False
    follows_connection_errors: bool = False


def first_new_error(
    lines: Iterable[str], position: int, last_lines: Container[int] = ()
) -> NewError | None:
    """Return the first error after `position` lines that does not occur among those lines.

    If there is none, a warning is returned, and otherwise a connection error.

    Args:
        last_lines: The numbers of the last lines before unexpected exits. They count as errors
            whatever their words.
    """
    normalize = lru_cache(maxsize=1024)(normalize_log_line)
    known: set[tuple[str, str]] = set()
    # By (is about a connection, is a warning), so that the least key is the most telling.
    first: dict[tuple[bool, bool], tuple[tuple[str, str], NewError]] = {}
    for error in _errors(islice(lines, position + MAX_LINES_AFTER), last_lines):
        form = normalize(error.message), normalize(error.exception)
        if error.line <= position:
            known.add(form)
        elif form not in known:
            is_connection = bool(_CONNECTION_ERROR.search(error.exception or error.message))
            rank, is_late = (is_connection, error.is_warning), (True, False) in first
            new = error._replace(occurrences=0, follows_connection_errors=is_late)
            first_form, found = first.setdefault(rank, (form, new))
            if form == first_form:
                first[rank] = form, found._replace(occurrences=found.occurrences + 1)
    if not first:
        return None
    _, error = first[min(first)]
    return error._replace(
        message=quote_log_line(without_timestamp(error.message)),
        exception=quote_log_line(error.exception),
    )


def _errors(lines: Iterable[str], last_lines: Container[int]) -> Iterator[NewError]:
    """Yield the errors of a log. A stack trace and the line that announces it are one error."""
    pending: NewError | None = None  # a stack trace may still follow it
    in_traceback = False
    for number, raw in enumerate(lines, 1):
        line = log_message(raw[:MAX_LINE_CHARS]).rstrip()
        if line.endswith(_TRACEBACK):
            in_traceback = True
            continue
        if _SOURCE_MARKER.fullmatch(line) and not in_traceback:
            pending = None  # Node.js shows the line of source code before its exception
            continue
        if not line or _STACK_FRAME.match(line) or line.startswith(_CHAINED):
            continue
        if in_traceback and line[0].isspace():  # the source line of a frame
            continue
        is_exception, in_traceback = in_traceback or bool(_JAVA_EXCEPTION.match(line)), False
        if pending is not None:
            yield pending._replace(exception=line, is_warning=False) if is_exception else pending
        elif is_exception:
            yield NewError(number, line)
        is_error = number in last_lines or (
            _ERROR.search(line) and _ERROR.search(_NO_ERROR.sub("", line))
        )
        is_notable = (is_error or _WARNING.search(line)) and not is_exception
        pending = NewError(number, line, is_warning=not is_error) if is_notable else None
    if pending is not None:
        yield pending
