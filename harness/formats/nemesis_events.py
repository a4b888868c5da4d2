"""Reads the events of Jepsen's nemesis from a history file, as a timeline of faults.

The readers of operations skip these events, which never affect a verdict. They are read in a
separate pass, and only to explain a violation.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.errors import HistoryError
from harness.formats import edn, scalars
from harness.formats.fields import is_nemesis
from harness.formats.history_builder import parse_op_type, parse_process
from harness.formats.jepsen import all_records
from harness.formats.jepsen_logs import printed_records
from harness.formats.layout import Record
from harness.history import NEMESIS, History
from harness.history.compressed import CORRUPTION_ERRORS, open_decompressed, read_decompressed
from harness.history.fault_table import facts_of
from harness.history.fault_timeline import FaultSpan
from harness.wording.details import format_grudge
from harness.wording.sentences import format_value

MAX_DETAIL_CHARS: Final = 60
_BLOCK_BYTES: Final = 1 << 20
# Jepsen does not mark the events that heal a fault, so they are recognized by conventional names.
_HEALS_BY_VERB: Final = {
    "stop": ("start", ""),
    "heal": ("start", ""),
    "resume": ("pause",),
    "start": ("kill",),
    "restart": ("kill",),
    "reset": ("bump", "strobe"),
}
_VERBS: Final = frozenset(_HEALS_BY_VERB).union(*_HEALS_BY_VERB.values())


def read_faults(
    path: Path, syntax: str, history: Callable[[], History], *, timed: bool
) -> list[FaultSpan]:
    """Return the faults in a history file. Raises `HistoryError`.

    Args:
        syntax: `edn`, `json`, or `text` for Jepsen's printed histories.
        history: Returns the client operations. It is called only if the events have no timestamps.
        timed: Whether the client operations have kept their timestamps.
    """
    lines = list(_lines_with_nemesis(path))
    if not lines:
        return []
    events = _events_on_own_lines(lines, syntax) if timed and syntax != "text" else []
    if not _have_times(events):
        if syntax == "text":
            records = list(printed_records(path))
        else:
            records = all_records(path, read_decompressed(path), syntax)
        events = [_in_nanoseconds(each) for each in records if is_nemesis(each)]
        if not (timed and _have_times(events)):
            events = list(_timed_by_position(records, history()))
    return _spans(each for each in events if each["process"] is not None)


def _in_nanoseconds(event: Record) -> Record:
    """Return an event with a date or fractional seconds converted like the times of clients."""
    raw = event.get("time")
    time = scalars.parse_timestamp(raw)
    if time is None:
        return event
    is_seconds = isinstance(raw, float) or type(time) is not int
    return {**event, "time": scalars.round_time(time, scalars.SECOND_EXPONENT if is_seconds else 0)}


def _have_times(events: Sequence[Record]) -> bool:
    return bool(events) and all(type(each.get("time")) is int for each in events)


def _lines_with_nemesis(path: Path) -> Iterator[bytes]:
    """Yield the lines that mention the nemesis, without holding the whole file in memory."""
    try:
        with open_decompressed(path) as file:
            while block := file.read(_BLOCK_BYTES) + file.readline():
                end = 0
                while (at := block.find(NEMESIS.encode(), end)) >= 0:
                    end = block.find(b"\n", at) + 1 or len(block)
                    yield block[block.rfind(b"\n", 0, at) + 1 : end]
    except (OSError, *CORRUPTION_ERRORS) as e:
        raise HistoryError(f"cannot read {path}: {e}") from e


def _events_on_own_lines(lines: Iterable[bytes], syntax: str) -> list[Record]:
    """Parse the lines that mention the nemesis. Return no events unless each is one record."""
    events = []
    for padded in lines:
        line = padded.strip(b"[](), \t\r\n")
        try:
            parsed = (
                edn.read(line.decode()) if syntax == "edn" else [(0, msgspec.json.decode(line))]
            )
            ((_, record),) = parsed
        except ValueError, edn.EdnError:
            return []
        if type(record) is dict and is_nemesis(record):
            events.append(_in_nanoseconds(record))
    return events


def _timed_by_position(records: Sequence[Record], history: History) -> Iterator[Record]:
    """Yield the nemesis's events, each with the time of the client event that precedes it.

    Yields nothing if the records do not match the history, as after sorting by time.
    """
    clients = [at for at, each in enumerate(records) if not is_nemesis(each)]
    if len(clients) != len(history):
        clients = sorted({*clients} - {*_nil_reads(records)})
    processes = [parse_process(records[at].get("process")) for at in clients]
    if processes != [op.process for op in history]:
        return
    times, time = {at: op.time for at, op in zip(clients, history, strict=True)}, -1
    for at, record in enumerate(records):
        time = times.get(at, time)
        if is_nemesis(record):
            yield {**record, "time": time}


def _nil_reads(records: Sequence[Record]) -> Iterator[int]:
    """Yield the positions of the invocations and completions that readers drop by default."""
    previous: dict[str, int] = {}
    for at, record in enumerate(records):
        process = str(record.get("process"))
        match parse_op_type(record.get("type")), record.get("f"), record.get("value"):
            case "ok", "read", None | [_, None]:
                yield from (previous.get(process, at), at)
        previous[process] = at


def _spans(events: Iterable[Record]) -> list[FaultSpan]:
    spans: list[FaultSpan] = []
    active: dict[tuple[str, str], list[int]] = {}
    for action in _actions(events):
        words = re.split(r"[-_]", action.fault)
        verb = next((word for word in words if word in _VERBS), "")
        noun = "-".join(word for word in words if word != verb)
        healed = [
            (old_verb, old_noun)
            for old_verb, old_noun in active
            if old_verb in _HEALS_BY_VERB.get(verb, ()) and old_noun.startswith(noun)
        ]
        for at in (at for name in healed for at in active.pop(name)):
            spans[at] = replace(spans[at], healing=action.began, healed=action.injected)
        if healed:
            continue
        if verb in _HEALS_BY_VERB and verb != "start":
            spans.append(replace(action, healing=action.injected, healed=action.injected))
        else:
            active.setdefault((verb, noun), []).append(len(spans))
            spans.append(action)
    return spans


def _actions(events: Iterable[Record]) -> list[FaultSpan]:
    """Join each invocation of the nemesis with its completion. Both have the type `info`."""
    actions: list[FaultSpan] = []
    pending = None
    for event in events:
        name, time = str(event.get("f")).removeprefix(":"), event["time"]
        began, pending = (actions.pop().began, None) if name == pending else (time, name)
        label = f"nemesis {name}{_detail(event.get('value'))}"
        actions.append(
            FaultSpan(fault=name, facts=facts_of(name), wording=label, began=began, injected=time)
        )
    return actions


def _detail(contents: Any) -> str:
    try:
        value = scalars.to_value(contents)
    except ValueError:
        return ""
    match value:
        case None:
            return ""
        case ["isolated", dict(grudge)] if all(type(each) is list for each in grudge.values()):
            text = format_grudge(
                {str(n): sorted(map(str, grudge[n])) for n in sorted(grudge, key=str)}
            )
        case _:
            text = value if isinstance(value, str) else format_value(value)
    return f" ({text[:MAX_DETAIL_CHARS]}{'…' if text[MAX_DETAIL_CHARS:] else ''})"
