"""A run without a verdict: how far it is, its page, and what is new since that asked last.

The history is only read: nobody has to tell the server of a run, and one that was killed can be
looked at, too.
"""

from __future__ import annotations

import contextlib
import mmap
from bisect import bisect_left
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from harness.errors import HistoryError
from harness.history.files import uncollected
from harness.history.operations import NEMESIS, History, Op
from harness.history.record import Results, RunRecord, Verdict
from harness.history.recorded import Recorded
from harness.report.axis import Axis
from harness.report.data import Document, document
from harness.report.operations import Operations
from harness.report.page import TEMPLATE, render
from harness.report.template import part
from harness.results import Run
from harness.running.resolving import whole, workload_of
from harness.verdicts import UNKNOWN

TAIL_BYTES: Final = 1 << 16
QUIET_S: Final = 5.0  # after which a run may be over
SILENT_S: Final = 60.0  # after which a run without a verdict counts as abandoned
FAULTS: Final = TEMPLATE.with_name("faults.html.j2")
EVENT: Final = b'"process":"nemesis"'


class Progress(msgspec.Struct, frozen=True):
    """How far a run is that has no verdict yet, by the end of its history. `operations`: as many as
    half of its lines; `silent_s`: for how long nothing was written."""

    operations: int
    seconds: float
    silent_s: float

    @property
    def live(self) -> bool:
        return self.silent_s < SILENT_S

    @property
    def sentence(self) -> str:
        rate = self.operations / self.seconds if self.seconds else 0.0
        told = f"{self.seconds:.0f} s, {rate:,.0f} operations per second"
        if self.silent_s < QUIET_S:
            return told
        if self.live:
            return (
                f"{told}; no new operations for {self.silent_s:.0f} s, so the run may be checking "
                "its history"
            )
        return f"{told}; the run ended without a verdict"


class News(msgspec.Struct, kw_only=True):
    """What is new in a run. `judged`: it has a verdict, and so a report. `table`: the operations
    that were invoked at the asked position of the history or later; those before it stay as they
    were. `axis`: as the page has it, and `happened`, the faults, as HTML: both are told whole."""

    judged: bool
    live: bool
    sentence: str
    table: Operations
    axis: Axis
    happened: str


class _Line(msgspec.Struct):
    index: int
    time: int


_line = msgspec.json.Decoder(_Line)
_operation = msgspec.json.Decoder(Op)


def progress(path: Path) -> Progress | None:
    """Return how far a run is; None if it has recorded nothing."""
    history = path / "history.jsonl"
    try:
        with history.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - TAIL_BYTES))
            whole = file.read().rpartition(b"\n")[0].rpartition(b"\n")[2]
        last = _line.decode(whole)
        silent_s = datetime.now(UTC).timestamp() - history.stat().st_mtime
        return Progress((last.index + 1) // 2, last.time / 1e9, silent_s)
    except (OSError, msgspec.MsgspecError):
        return None


def page(path: Path) -> str:
    """Return the page of a run as it is so far; it asks for `news`. Raises `HarnessError`."""
    run = Run(path)
    record = run.read_record()
    recorded = Recorded(_history(run.history, 0), record)
    template = Path(__file__).with_name("live.html.j2")
    return render(_document(record, recorded, path), path, template, "'self'")


def news(path: Path, since: int) -> News:
    """Return what is new in a run, from a position of its history on: that of the first operation
    whose end the page does not know. Raises `HarnessError`."""
    run = Run(path)
    record = run.read_record()
    found = _document(record, Recorded(_history(run.history, since), record), path)
    done = progress(path)
    return News(
        judged=run.results.exists(),
        live=done is None or done.live,
        sentence=found.headline,
        table=found.table,
        axis=found.axis,
        happened=part(FAULTS, shown=found),
    )


def _document(record: RunRecord, recorded: Recorded, path: Path) -> Document:
    coverage = Verdict(valid=UNKNOWN, why="", judged=False)
    done = progress(path)
    results = Results(
        valid=UNKNOWN, why="", expect=record.spec.expect, claims={"coverage": coverage},
        headline="no operations have been recorded yet" if done is None else done.sentence,
    )  # fmt: skip
    made = document(record, results, recorded, workload_of(whole(record)).keys_of)
    # What is not known of a node yet needs no lane.
    lanes = [lane for lane in made.axis.lanes if lane.periods or lane.lag]
    return msgspec.structs.replace(
        made, verdict="running", claims=[], next=[],
        axis=msgspec.structs.replace(made.axis, lanes=lanes),
    )  # fmt: skip


def _history(path: Path, since: int) -> History:
    """Return all events of a history that may still grow, and the operations that were invoked at
    `since` or later. Raises `HistoryError`."""
    found = History()
    begun: set[int | str] = set()
    try:
        with uncollected():
            for line in _lines(path, since):
                op = _operation.decode(line)
                if op.process == NEMESIS or op.type == "invoke":
                    begun.add(op.process)
                elif op.process not in begun:  # it was told when it had ended
                    continue
                found.append(op)
    except (OSError, msgspec.MsgspecError) as e:
        raise HistoryError(f"cannot read {path}: {e}") from e
    return found


def _lines(path: Path, since: int) -> Iterator[bytes]:
    """Yield the whole lines of a history that are events, or that have `since` or a later index."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        size = file.seek(0, 2)
        if size == 0:
            return
        with mmap.mmap(file.fileno(), size, access=mmap.ACCESS_READ) as text:
            end = text.rfind(b"\n") + 1

            def line(at: int) -> tuple[int, int]:
                """Return where the first line from a place on begins and ends."""
                begin = at and text.find(b"\n", at - 1) + 1
                return begin, text.find(b"\n", begin) + 1

            def index(at: int) -> int:
                begin, stop = line(at)
                return _line.decode(text[begin:stop]).index if begin < end else since

            start = line(bisect_left(range(end), since, key=index))[0]
            at = text.find(EVENT, 0, start)
            while at >= 0:
                begin, stop = text.rfind(b"\n", 0, at) + 1, text.find(b"\n", at) + 1
                yield text[begin:stop]
                at = text.find(EVENT, stop, start)
            text.seek(start)
            while text.tell() < end:
                yield text.readline()
