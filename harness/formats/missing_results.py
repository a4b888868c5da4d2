"""Takes the results that a Jepsen run's `history.edn` lacks from the run's `history.txt`.

Maelstrom writes its final polls to `history.edn` without their results. `history.txt` has the
results, but lacks times and fields such as `:seek-to-beginning?`, so neither file suffices alone.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

from harness.formats.history_builder import parse_process
from harness.formats.layout import RecordSource
from harness.history.compressed import (
    CORRUPTION_ERRORS,
    SUFFIXES,
    open_decompressed,
    strip_compression_suffix,
)
from harness.wording.sentences import format_count

_BLOCK_BYTES: Final = 1 << 20
_EDN_OK: Final = re.compile(rb":type[\s,]+:ok\b")
_EDN_OK_LINE: Final = re.compile(_EDN_OK.pattern + rb".*")
_PRINTED_OK: Final = re.compile(rb"\n\S+\s+:ok\s+:\S+[ \t]*([^\t\r\n]*)")


def printed_history(path: Path) -> Path | None:
    """Return the `history.txt` next to a `history.edn`, or None."""
    if strip_compression_suffix(path).name != "history.edn" or not path.is_file():
        return None
    siblings = (path.with_name(f"history.txt{suffix}") for suffix in ("", *SUFFIXES))
    return next(filter(Path.is_file, siblings), None)


def _matches(path: Path, pattern: re.Pattern[bytes]) -> Iterator[bytes]:
    # If a damaged file is needed, its reader reports the error.
    with suppress(OSError, *CORRUPTION_ERRORS), open_decompressed(path) as file:
        while block := file.read(_BLOCK_BYTES):
            yield from pattern.findall(b"\n" + block + file.readline())


def longer_history(path: Path) -> Path:
    """Return `path`, or its `history.txt` if that has more successful operations."""
    printed = printed_history(path)
    if printed is None:
        return path
    missing = sum(1 for _ in _matches(printed, _PRINTED_OK))
    missing -= sum(1 for _ in _matches(path, _EDN_OK))
    return printed if missing > 0 else path


def may_lack_results(path: Path) -> bool:
    """Return whether a file's `history.txt` may have results that the file lacks.

    This only compares text, so that a complete file can still be left to the C++ scanner.
    """
    printed = printed_history(path)
    if printed is None:
        return False
    events = zip_longest(
        _matches(path, _EDN_OK_LINE), _matches(printed, _PRINTED_OK), fillvalue=b"nil"
    )
    return any(value != b"nil" and b":value " + value not in line for line, value in events)


def fill_in(source: RecordSource) -> int:
    """Complete the records of a `history.edn`, and return the number of completed operations.

    A recorded result is never replaced. Raises `HistoryError`.
    """
    from harness.formats.jepsen_logs import printed_successes

    printed = printed_history(source.path)
    if printed is None or not may_lack_results(source.path):
        return 0
    successes = (record for record in source.records if record.get("type") == "ok")
    changes = []
    for record, other in zip(successes, printed_successes(printed), strict=False):
        if (parse_process(record.get("process")), record.get("f")) != (other.process, other.f):
            source.notes.append(
                f"{printed.name} is not used, because its line {other.line} has another operation"
            )
            return 0
        value = record.get("value")
        # The same events that lack results in Maelstrom's file also have the key 3 for "3".
        if other.f == "assign" and type(value) is list and int in map(type, value):
            if (keys := list(map(str, value))) == other.value():
                changes.append((record, keys))
        elif _has_blank(value) and (full := other.value()) != value and _completes(full, value):
            changes.append((record, full))
    for record, value in changes:
        record["value"] = value
    if changes:
        source.notes.append(
            f"using {printed.name} for {format_count(len(changes), 'incomplete result')}"
        )
    return len(changes)


def _is_blank(value: Any) -> bool:
    return value is None or value == ["poll"]


def _has_blank(value: Any) -> bool:
    return _is_blank(value) or (type(value) is list and any(map(_has_blank, value)))


def _completes(full: Any, value: Any) -> bool:
    """Return whether `full` differs from `value` only where `value` is blank."""
    if type(full) is type(value) is list and len(full) == len(value):
        return all(map(_completes, full, value, strict=False))
    return _is_blank(value) or full == value
