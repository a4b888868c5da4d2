"""Reads Jepsen's printed histories (`history.txt`, logs) and Porcupine's test data.

Each operation is a line of process, type, :f, value and error, separated by tabs. In a log
(`jepsen.log`, or that of an early Jepsen version) the line has a prefix, and other lines lie in
between. People attach these files to bug reports, often with the tabs turned into spaces. The value
is EDN; the error is any text, and may span lines.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from harness.errors import HistoryError
from harness.formats import edn
from harness.formats.events import RecordedEvent, add_with_widened_times, doubt_line_order
from harness.formats.history_builder import (
    HistoryBuilder,
    distinguish_booleans,
    parse_op_type,
    parse_process,
    with_lock_owner,
)
from harness.formats.layout import Assumption, ParsedHistory, ReaderOptions, Record
from harness.formats.text import nonempty_lines
from harness.history import NEMESIS

# Some tests print a time before the process, with or without brackets.
_TIME = r"(?:(?:\[\s*)?(\d[\d.:]{0,30})(?:\s*\]\s*|\s+))?"
_OPERATION = _TIME + r"(\S+)\s+:(invoke|ok|fail|info)\s+(:\S+|nil)(?:\s+(.*))?\Z"
_HISTORY_TXT_LINE = re.compile(_OPERATION)
# Matches an operation after the log prefix of any Jepsen version:
# - `INFO  jepsen.util - 3 …`
# - `DATE INFO [jepsen worker 3] jepsen.util: 3 …`
# - `INFO [DATE] jepsen worker 3 - jepsen.util 3 …`
_LOG_LINE = re.compile(r".*?\bjepsen\.[\w.-]+(?::| -)?\s+" + _OPERATION)
# Matches Porcupine's etcd logs, in which reads return nil as a register's initial value.
_ETCD_LOG_PREFIX = re.compile(r"INFO\s+jepsen\.util - ")


def read_history_txt(path: Path, how: ReaderOptions) -> ParsedHistory:
    """Read a history.txt. Raises `HistoryError`."""
    events: list[RecordedEvent] = []
    error_may_continue = False
    for number, line in nonempty_lines(path):
        match = _HISTORY_TXT_LINE.match(line)
        if match is not None:
            error_may_continue = _add_operation(path, events, number, match, how)
        elif not error_may_continue:
            raise HistoryError(
                f"{path}:{number}: expected an operation in the format of Jepsen's history.txt: "
                "PROCESS :TYPE :F VALUE, separated by tabs"
            )
    return _build_history(path, events, how)


def read_jepsen_log(path: Path, how: ReaderOptions) -> ParsedHistory:
    """Read the operations in a jepsen.log. Raises `HistoryError`."""
    events: list[RecordedEvent] = []
    found = any_line = is_etcd = False
    for number, line in nonempty_lines(path):
        any_line = True
        match = _LOG_LINE.match(line)
        if match is None:
            continue
        is_etcd |= not found and _ETCD_LOG_PREFIX.match(line) is not None
        found = True
        _add_operation(path, events, number, match, how)
    if not found and any_line:
        raise HistoryError(
            f"{path}: no operations found; expected Jepsen log lines such as 'INFO jepsen.util - 3 "
            ":invoke :read nil'"
        )
    return _build_history(path, events, how, implies_nil=is_etcd)


def _build_history(
    path: Path, events: list[RecordedEvent], how: ReaderOptions, *, implies_nil: bool = False
) -> ParsedHistory:
    keeps_nil = how.nil_is_a_value or (
        implies_nil and not how.options.assumes(Assumption.NIL_IS_UNKNOWN)
    )
    builder = HistoryBuilder(
        path, nil_is_a_value=keeps_nil, keyed=how.independent, options=how.options
    )
    conflict = next((b for a, b in pairwise(events) if (b.time or 0) < (a.time or 0)), None)
    if conflict is not None and how.options.assumes(Assumption.TIME_ORDER):
        add_with_widened_times(builder, events)
    else:
        if conflict is not None:
            doubt_line_order(builder, conflict.line, "the timestamps contradict the line order")
        for line, kind, process, f, value, time, error, _ in events:
            builder.add(line, kind, process, f, value, time or 0, error)
    parsed = builder.build()
    parsed.layout.implies_nil_reads = implies_nil
    distinguish_booleans(parsed.history)
    return parsed


def _add_operation(
    path: Path, events: list[RecordedEvent], number: int, match: re.Match[str], how: ReaderOptions
) -> bool:
    """Add the operation of a matched line. Return whether its text may continue on the next."""
    time, name, word, f, text = match.groups()
    kind, process = parse_op_type(word), parse_process(name)
    assert kind is not None
    if process == NEMESIS or process is None or name.startswith(":"):
        return True  # Output of the nemesis may span several lines, too.
    value, error = _value_and_error(path, number, text or "nil")
    if value == "timed-out":
        value, error = None, value
    f = f.removeprefix(":")
    f = next((to for name, to in how.options.operations if name.lower() == f.lower()), f)
    declared = how.models[0] if len(how.models) == 1 else {}
    value = with_lock_owner(f, value, process, keyed=how.independent, declared=declared)
    events.append(RecordedEvent(number, kind, process, f, value, _nanoseconds(time), error))
    return kind != "ok" and kind != "invoke"


def _nanoseconds(time: str | None) -> int | None:
    """Parse a time in Jepsen's unit. With any other time, only the order of the lines is used."""
    return int(time) if time and time.isdecimal() and int(time) < 1 << 63 else None


def printed_records(path: Path) -> Iterator[Record]:
    """Yield the events of a log or a history.txt, including those of the nemesis."""
    for number, line in nonempty_lines(path):
        if match := _HISTORY_TXT_LINE.match(line) or _LOG_LINE.match(line):
            time, process, kind, f, text = match.groups()
            try:
                value, _ = _value_and_error(path, number, text or "nil")
            except HistoryError:
                value = text
            yield {
                "time": _nanoseconds(time),
                "process": parse_process(process),
                "type": kind,
                "f": f.removeprefix(":"),
                "value": value,
            }


class PrintedSuccess(NamedTuple):
    """A client's `ok` event. `value` parses its value, which is slow, or raises `HistoryError`."""

    line: int
    process: int | str | None
    f: str
    value: Callable[[], Any]


def printed_successes(path: Path) -> Iterator[PrintedSuccess]:
    """Yield the successful completions in a history.txt. Raises `HistoryError`."""

    def value(number: int, text: str | None) -> Any:
        return _value_and_error(path, number, text or "nil")[0]

    for number, line in nonempty_lines(path):
        if ":ok" in line and (match := _HISTORY_TXT_LINE.match(line)):
            _, name, kind, f, text = match.groups()
            if kind == "ok" and (process := parse_process(name)) != NEMESIS:
                yield PrintedSuccess(
                    number, process, f.removeprefix(":"), partial(value, number, text)
                )


def _value_and_error(path: Path, number: int, text: str) -> tuple[Any, str | None]:
    parts = text.split("\t", 1)
    try:
        forms = edn.read(text if len(parts) == 1 else parts[0])
        value = next((form for _, form in forms), None)
    except edn.EdnError as e:
        raise HistoryError(f"{path}:{number}: {text!r} is not a valid EDN value: {e}") from e
    if len(parts) == 2:
        return value, parts[1]
    try:
        return value, next((str(form) for _, form in forms), None)
    except edn.EdnError:
        return value, text  # an error may be any text


# The test data of Porcupine: Jepsen's logs of etcd, and the EDN of a key-value store.
#
# In the logs nil is a value, the initial one of the register. In the EDN, operations are `get`,
# `put` and `append` with a :key; values become [key, value].
