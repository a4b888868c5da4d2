"""What the processes of a run logged, on the time axis of its history, so that a page can show it
beside an operation.

`clients_began` of test.json tells when that axis begins. Lines begin with a time as servers print
it: seconds, an ISO date, or a format that a plug-in knows; a date may lack its zone. A line without
a time, as in a traceback, belongs to the line before it.
"""

from __future__ import annotations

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
from harness.registry import plugins
from harness.report.explained import Alike
from harness.report.operations import packed

READ = 1 << 23  # bytes of a file; of longer ones the end is read
LINE = 400  # characters of a line; of longer ones the beginning is told
TOLD = 1_000_000  # characters of all lines, which deflate to a quarter or less
BESIDE_S = 60  # before the clients began and after they ended; other lines are of other runs

_SECONDS: Final = re.compile(r"\d+\.\d+(?= )")
_ISO: Final = re.compile(
    r"\W?(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[+-]\d\d:?\d\d)?)", re.ASCII
)


class LogFile(msgspec.Struct, kw_only=True):
    """A file below logs/. `lines`: how many it has, of which `told` are on the page; none if their
    times are not known on the axis of the history."""

    name: str
    lines: int
    told: int


class Logs(msgspec.Struct, kw_only=True):
    """What processes logged. `packed`: a line each, deflated and in base 64, in order of time: µs
    since the clients began, the number of the file, and what it says, with tabs between them."""

    files: list[LogFile]
    packed: str


class _Line(NamedTuple):
    """A line of a log. `time`: in µs. `number`: its place in the file."""

    time: int
    file: int
    number: int
    text: str


def logs(folder: Path | None, record: RunRecord, recorded: Recorded, told: Sequence[Alike]) -> Logs:
    """Return the logs of the run in a folder. `told`: its violations. If there are too many lines,
    the page has those that are near them or near the faults."""
    files: list[LogFile] = []
    lines: list[_Line] = []
    if folder is None:
        return Logs(files=files, packed=packed(b""))
    for path in sorted(folder.glob("logs/**/*.log")):
        texts = _end_of(path).splitlines()
        if texts:
            lines += _placed(texts, len(files), record, recorded.ended_at / 1e9)
            name = path.relative_to(folder / "logs").as_posix()
            files.append(LogFile(name=name, lines=len(texts), told=0))
    moments = [event.time for event in recorded.events]
    moments += [o.call for alike in told for each in alike.explained for o in each.operations]
    lines = sorted(_nearest(lines, sorted(time // 1000 for time in moments)))
    for line in lines:
        files[line.file].told += 1
    text = "\n".join(f"{line.time}\t{line.file}\t{line.text}" for line in lines)
    return Logs(files=files, packed=packed(text.encode(errors="replace")))


def _end_of(path: Path) -> str:
    """Return the text of a file, of a long one the end; none if it can't be read."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - READ))
            return file.read().decode(errors="replace")
    except OSError:
        return ""


def _placed(texts: Sequence[str], file: int, record: RunRecord, end_s: float) -> list[_Line]:
    """Return the lines of a file that were logged during the run."""
    if not record.clients_began:  # recorded by an earlier release
        return []
    began = datetime.fromisoformat(record.clients_began)
    stamped = [(_date(text), text) for text in texts]
    # Processes of this machine have its zone, those in containers mostly UTC.
    zones = dict.fromkeys((began.tzinfo, UTC))
    tried = (list(_within(stamped, file, began, zone, end_s)) for zone in zones)
    return max(tried, key=len)


def _within(
    stamped: Iterable[tuple[datetime | None, str]],
    file: int,
    began: datetime,
    zone: tzinfo | None,
    end_s: float,
) -> Iterator[_Line]:
    """Yield the lines of the run, if dates without a zone are of this one."""
    since: float | None = None
    for number, (date, text) in enumerate(stamped):
        if date is not None:
            aware = date if date.tzinfo else date.replace(tzinfo=zone)
            since = (aware - began).total_seconds()
        if since is not None and -BESIDE_S <= since <= end_s + BESIDE_S:
            yield _Line(round(since * 1e6), file, number, text[:LINE] + "…" * (len(text) > LINE))


def _date(text: str) -> datetime | None:
    """Return the time with which a line begins."""
    try:
        for plugin in plugins():
            date: datetime | None = plugin.log_time(text)
            if date is not None:
                return date
        if found := _SECONDS.match(text):
            return datetime.fromtimestamp(float(found[0]), UTC)
        if found := _ISO.match(text):
            return datetime.fromisoformat(found[1])
    except (ValueError, OverflowError, OSError):
        pass
    return None


def _nearest(lines: Sequence[_Line], moments: Sequence[int]) -> Iterable[_Line]:
    """Return as many lines as the page may have, those that are nearest to a moment."""
    if sum(len(line.text) for line in lines) <= TOLD:
        return lines

    def far(line: _Line) -> int:
        at = bisect_left(moments, line.time)
        return min(
            (abs(line.time - moment) for moment in moments[max(0, at - 1) : at + 1]), default=0
        )

    told, room = [], TOLD
    for line in sorted(lines, key=far):
        room -= len(line.text)
        if room < 0:
            break
        told.append(line)
    return told
