"""Aligns the process logs of a run with its history, so that a report can show both together.

`clients_began` in test.json is the origin of the time axis. A log line starts with a timestamp:
Unix seconds, an ISO date, or a format that a plug-in parses. A date may lack a time zone. A line
without a timestamp, as in a traceback, inherits that of the previous line.
"""

import os
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal
from harness.registry import plugins
from harness.report.explanations import ViolationGroup
from harness.report.operation_columns import packed

MAX_FILE_BYTES = 1 << 23  # only the tail of a longer file is read
MAX_LINE_CHARS = 400  # longer lines are truncated
MAX_TOTAL_CHARS = 1_000_000  # limits all included lines together; they deflate to a quarter or less
# Lines logged longer than this before the clients start or after they stop belong to other runs.
MARGIN_S = 60

_UNIX_TIMESTAMP: Final = re.compile(r"\d+\.\d+(?= )")
_ISO_TIMESTAMP: Final = re.compile(
    r"\W?(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[+-]\d\d:?\d\d)?)", re.ASCII
)


class LogFile(msgspec.Struct, kw_only=True):
    """A file under logs/.

    Attributes:
        lines: The number of lines in the file.
        told: The number of lines included in the page; 0 if they cannot be aligned with the
            history.
    """

    name: str
    lines: int
    told: int


class Logs(msgspec.Struct, kw_only=True):
    """The process logs of a run.

    Attributes:
        packed: The lines in time order, deflated and base64-encoded. Each has three tab-separated
            fields: µs since the clients started, the index in `files`, and the text.
    """

    files: list[LogFile]
    packed: str


class _Line(NamedTuple):
    """A log line on the run's time axis.

    Attributes:
        time: Microseconds since the clients started.
        file: The index of the log file in `Logs.files`.
        number: The line number within the file.
    """

    time: int
    file: int
    number: int
    text: str


def logs(
    folder: Path | None, record: RunRecord, recorded: Recorded, told: Sequence[ViolationGroup]
) -> Logs:
    """Return the logs of the run in `folder`.

    If they are too large, keep the lines closest in time to the violations and faults.
    """
    files: list[LogFile] = []
    lines: list[_Line] = []
    if folder is None:
        return Logs(files=files, packed=packed(b""))
    for path in sorted(folder.glob("logs/**/*.log")):
        texts = _read_tail(path).splitlines()
        if texts:
            lines += _align_lines(texts, len(files), record, recorded.ended_at / 1e9)
            name = path.relative_to(folder / "logs").as_posix()
            files.append(LogFile(name=name, lines=len(texts), told=0))
    moments = [event.time for event in recorded.events]
    moments += [o.call for group in told for each in group.explained for o in each.operations]
    lines = sorted(_select_nearest_lines(lines, sorted(time // 1000 for time in moments)))
    for line in lines:
        files[line.file].told += 1
    text = "\n".join(f"{line.time}\t{line.file}\t{line.text}" for line in lines)
    return Logs(files=files, packed=packed(conceal(text).encode(errors="replace")))


def process_logs(
    folder: Path, record: RunRecord, end: int, start: int = 0
) -> dict[str, list[tuple[int, str]]]:
    """Return the lines that each process logged from `start` until `end`, with times in ns."""
    return {
        path.stem: [
            (line.time * 1000, line.text)
            for line in _align_lines(_read_tail(path).splitlines(), 0, record, end / 1e9)
            if start <= line.time * 1000 <= end and line.text.strip()
        ]
        for path in sorted(folder.glob("logs/*/*.log"))
    }


def _read_tail(path: Path) -> str:
    """Return the text of a file, or its tail if it is large; "" if it is unreadable."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_FILE_BYTES))
            return file.read().decode(errors="replace")
    except OSError:
        return ""


def _align_lines(texts: Sequence[str], file: int, record: RunRecord, end_s: float) -> list[_Line]:
    """Return the lines of a file that were logged during the run."""
    if not record.clients_began:  # the lines cannot be aligned without the start time
        return []
    began = datetime.fromisoformat(record.clients_began)
    stamped = [(_parse_timestamp(text), text) for text in texts]
    # Local processes use the local zone, containers mostly UTC. Use the zone that fits more lines.
    zones = dict.fromkeys((began.tzinfo, UTC))
    tried = (list(_lines_during_run(stamped, file, began, zone, end_s)) for zone in zones)
    return max(tried, key=len)


def _lines_during_run(
    stamped: Iterable[tuple[datetime | None, str]],
    file: int,
    began: datetime,
    zone: tzinfo | None,
    end_s: float,
) -> Iterator[_Line]:
    """Yield the lines logged during the run, assuming `zone` for dates that have none."""
    since: float | None = None
    for number, (date, text) in enumerate(stamped):
        if date is not None:
            aware = date if date.tzinfo else date.replace(tzinfo=zone)
            since = (aware - began).total_seconds()
        if since is not None and -MARGIN_S <= since <= end_s + MARGIN_S:
            yield _Line(
                round(since * 1e6),
                file,
                number,
                text[:MAX_LINE_CHARS] + ("…" if len(text) > MAX_LINE_CHARS else ""),
            )


def _parse_timestamp(text: str) -> datetime | None:
    """Parse the timestamp at the start of a line."""
    try:
        for plugin in plugins():
            date: datetime | None = plugin.log_time(text)
            if date is not None:
                return date
        if match := _UNIX_TIMESTAMP.match(text):
            return datetime.fromtimestamp(float(match[0]), UTC)
        if match := _ISO_TIMESTAMP.match(text):
            return datetime.fromisoformat(match[1])
    except ValueError, OverflowError, OSError:
        pass
    return None


def _select_nearest_lines(lines: Sequence[_Line], moments: Sequence[int]) -> Iterable[_Line]:
    """Return the log lines closest in time to `moments`, up to the page's size limit."""
    if sum(len(line.text) for line in lines) <= MAX_TOTAL_CHARS:
        return lines

    def distance(line: _Line) -> int:
        at = bisect_left(moments, line.time)
        return min(
            (abs(line.time - moment) for moment in moments[max(0, at - 1) : at + 1]), default=0
        )

    selected, budget = [], MAX_TOTAL_CHARS
    for line in sorted(lines, key=distance):
        budget -= len(line.text)
        if budget < 0:
            break
        selected.append(line)
    return selected
