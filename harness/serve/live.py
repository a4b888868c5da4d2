"""The live view of a run that has no verdict yet: its progress, page and incremental updates.

The server only reads the history file, so a run does not have to register with it, and a killed run
can be viewed too.
"""

import contextlib
import mmap
from bisect import bisect_left
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from harness.errors import HistoryError
from harness.history.files import gc_disabled
from harness.history.operations import NEMESIS, History, Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.report.data import Document, document
from harness.report.operation_columns import Operations
from harness.report.page import TEMPLATE, render
from harness.report.run_labels import IN_PROGRESS, UNFINISHED
from harness.report.template import render_fragment
from harness.report.timeline_lanes import Axis
from harness.results import Run
from harness.results.listing import Entry
from harness.running.resolution.resolving import complete_record, workload_of
from harness.verdicts import UNKNOWN

# the part of a history that is read to find its last line
TAIL_BYTES: Final = 1 << 16
IDLE_AFTER_S: Final = 5.0  # without new operations for this long, a run may have finished
ABANDONED_AFTER_S: Final = 60.0  # without new operations for this long, a run counts as abandoned
FAULTS_TEMPLATE: Final = TEMPLATE.with_name("faults.html.j2")
EVENT_MARKER: Final = b'"process":"nemesis"'


class Progress(msgspec.Struct, frozen=True):
    """The progress of a run without a verdict, estimated from the last line of its history.

    Attributes:
        operations: Half the number of history lines.
        silent_s: The time since the history was last written.
    """

    operations: int
    seconds: float
    silent_s: float

    @property
    def live(self) -> bool:
        return self.silent_s < ABANDONED_AFTER_S

    @property
    def sentence(self) -> str:
        rate = self.operations / self.seconds if self.seconds else 0.0
        text = f"{self.seconds:.0f} s, {rate:,.0f} operations per second"
        if self.silent_s < IDLE_AFTER_S:
            return text
        if self.live:
            return (
                f"{text}; no new operations for {self.silent_s:.0f} s, so the run may be checking "
                "its history"
            )
        return f"{text}; the run ended without a verdict"


class LiveUpdate(msgspec.Struct, kw_only=True):
    """An incremental update for the live page.

    Attributes:
        judged: Whether the run has a verdict, and therefore a report.
        table: The operations invoked at or after the requested history index. Earlier operations
            are unchanged.
        axis: The complete rows of faults and node roles along the time axis.
        happened: The complete table of faults, as HTML.
    """

    judged: bool
    live: bool
    sentence: str
    table: Operations
    axis: Axis
    happened: str


class _LineHeader(msgspec.Struct):
    """The index and time of a history line, which can be decoded without the other fields."""

    index: int
    time: int


_header_decoder = msgspec.json.Decoder(_LineHeader)
_op_decoder = msgspec.json.Decoder(Op)


def progress(path: Path) -> Progress | None:
    """Return the progress of a run; None if it has recorded nothing."""
    history = path / "history.jsonl"
    try:
        with history.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - TAIL_BYTES))
            last_line = file.read().rpartition(b"\n")[0].rpartition(b"\n")[2]
        last = _header_decoder.decode(last_line)
        silent_s = datetime.now(UTC).timestamp() - history.stat().st_mtime
        return Progress((last.index + 1) // 2, last.time / 1e9, silent_s)
    except OSError, msgspec.MsgspecError:
        return None


def is_in_progress(path: Path) -> bool:
    """Return whether a run without a verdict has written one of its files recently."""
    run = Run(path)
    for file in (run.history, run.test):  # a run that is still starting has no history
        with contextlib.suppress(OSError):
            if datetime.now(UTC).timestamp() - file.stat().st_mtime < ABANDONED_AFTER_S:
                return True
    return False


def with_state(run: Entry, root: Path) -> Entry:
    """Label a run as in progress if it is. That changes over time, so the index cannot store it."""
    if run.verdict == "running" and is_in_progress(root / run.path):
        return msgspec.structs.replace(run, label=IN_PROGRESS)
    return run


def page(path: Path) -> str:
    """Return the page of a run in progress, which polls for updates. Raises `HarnessError`."""
    run = Run(path)
    record = run.read_record()
    recorded = Recorded(_read_history_since(run.history, 0), record)
    template = Path(__file__).with_name("live.html.j2")
    state = IN_PROGRESS if is_in_progress(path) else UNFINISHED
    return render(_live_document(record, recorded, path), path, template, "'self'", state=state)


def update_since(path: Path, since: int) -> LiveUpdate:
    """Return a run's updates from history index `since` on. Raises `HarnessError`.

    Args:
        since: The index of the first operation whose completion the page has not received.
    """
    run = Run(path)
    record = run.read_record()
    report = _live_document(record, Recorded(_read_history_since(run.history, since), record), path)
    return LiveUpdate(
        judged=run.results.exists(),
        live=is_in_progress(path),
        sentence=report.headline,
        table=report.table,
        axis=report.axis,
        happened=render_fragment(FAULTS_TEMPLATE, shown=report),
    )


def _live_document(record: RunRecord, recorded: Recorded, path: Path) -> Document:
    """Build the report document of a run that has no verdict yet."""
    coverage = Verdict(valid=UNKNOWN, why="", judged=False)
    current = progress(path)
    results = Results(
        valid=UNKNOWN,
        why="",
        expect=record.spec.expect,
        claims={"coverage": coverage},
        headline="no operations have been recorded yet" if current is None else current.sentence,
    )
    report = document(record, results, recorded, workload_of(complete_record(record)).keys_of)
    # Omit the time-axis rows of nodes that have no data yet.
    lanes = [lane for lane in report.axis.lanes if lane.periods or lane.lag]
    return msgspec.structs.replace(
        report,
        verdict="running",
        claims=[],
        next=[],
        axis=msgspec.structs.replace(report.axis, lanes=lanes),
    )


def _read_history_since(path: Path, since: int) -> History:
    """Read all events of a growing history, and the operations invoked at or after `since`.

    Raises `HistoryError`.
    """
    history = History()
    begun: set[int | str] = set()
    try:
        with gc_disabled():
            for line in _lines_since(path, since):
                op = _op_decoder.decode(line)
                if op.process == NEMESIS or op.type == "invoke":
                    begun.add(op.process)
                elif op.process not in begun:  # its invocation precedes `since`
                    continue
                history.append(op)
    except (OSError, msgspec.MsgspecError) as e:
        raise HistoryError(f"cannot read {path}: {e}") from e
    return history


def _lines_since(path: Path, since: int) -> Iterator[bytes]:
    """Yield the complete history lines from index `since` on, and all events such as faults."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        size = file.seek(0, 2)
        if size == 0:
            return
        with mmap.mmap(file.fileno(), size, access=mmap.ACCESS_READ) as text:
            end = text.rfind(b"\n") + 1

            def line(at: int) -> tuple[int, int]:
                """Return the byte range of the first line that starts at or after `at`."""
                begin = at and text.find(b"\n", at - 1) + 1
                return begin, text.find(b"\n", begin) + 1

            def index(at: int) -> int:
                begin, stop = line(at)
                return _header_decoder.decode(text[begin:stop]).index if begin < end else since

            # History indices increase along the file, so binary search over byte offsets finds the
            # first line. Earlier lines are not decoded, only scanned for events.
            start = line(bisect_left(range(end), since, key=index))[0]
            at = text.find(EVENT_MARKER, 0, start)
            while at >= 0:
                begin, stop = text.rfind(b"\n", 0, at) + 1, text.find(b"\n", at) + 1
                yield text[begin:stop]
                at = text.find(EVENT_MARKER, stop, start)
            text.seek(start)
            while text.tell() < end:
                yield text.readline()
