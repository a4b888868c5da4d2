"""Writes one valid register history in the shapes in which recorders write their files.

`files.py` compares the cost of checking each shape with that of plain events.
"""

import csv
import json
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple, TextIO

from histories import NEVER_COMPLETED, READ, RegisterHistory, generate_register_history

from harness.formats import edn

CLIENTS, KEYS = 20, 1000
FUNCTION_NAMES = ("read", "write", "cas")
EPOCH_S = 1_700_000_000
Record = dict[str, Any]


def events(history: RegisterHistory) -> Iterator[Record]:
    """Yield the invocations and completions, each with a field `key`. Times are positions."""
    found: list[tuple[str, int] | None] = [None] * (2 * len(history))
    for row, (call, ret) in enumerate(
        zip(history.call.tolist(), history.ret.tolist(), strict=True)
    ):
        found[call] = "invoke", row
        if ret != NEVER_COMPLETED:
            found[ret] = "ok", row
    process, key = history.process.tolist(), history.key.tolist()
    f, argument = history.f.tolist(), history.a.tolist()
    for position, event in enumerate(found):
        if event is not None:
            kind, row = event
            has_value = argument[row] >= 0 and (kind == "ok" or f[row] != READ)
            yield {
                "type": kind,
                "process": process[row],
                "f": FUNCTION_NAMES[f[row]],
                "key": key[row],
                "value": argument[row] if has_value else None,
                "time": position,
            }


def operations(history: RegisterHistory) -> Iterator[Record]:
    """Yield a record for each operation, in the order of completion."""
    invocations = {}
    for event in events(history):
        if event["type"] == "invoke":
            invocations[event["process"]] = event
        else:
            yield _operation(event, invocations.pop(event["process"])["time"], event["time"])
    yield from (_operation(event, event["time"], None) for event in invocations.values())


def _operation(event: Record, start: int, end: int | None) -> Record:
    return {
        "client": event["process"],
        "op": event["f"],
        "key": event["key"],
        "value": event["value"],
        "start": start,
        "end": end,
    }


# Each style changes a record.


def pairs(record: Record) -> None:
    record["value"] = [record.pop("key"), record["value"]]


def prices(record: Record) -> None:
    if record["value"] is not None:
        record["value"] /= 100


def extra_fields(record: Record) -> None:
    number = record.get("time") or record.get("start") or 0
    record["latency"] = number % 997 / 1000
    record["tags"] = {"zone": f"é{number % 3}", "retry": [number % 2 == 0]}


def times(convert: Callable[[int], object]) -> Callable[[Record], None]:
    def restyle(record: Record) -> None:
        for name in ("time", "start", "end"):
            if record.get(name) is not None:
                record[name] = convert(record[name])

    return restyle


def odd_row(record: Record) -> None:
    """Leave out the time of one event, which causes a warning."""
    if record["time"] == 5001:
        del record["time"]


epoch_seconds = times(lambda position: EPOCH_S + position / 7919)
dates = times(lambda position: datetime.fromtimestamp(EPOCH_S + position / 1000, UTC).isoformat())


class Shape(NamedTuple):
    """A way to write the history.

    Attributes:
        suffix: The format. A `json` file has its records in the field `history` of an object.
        styles: The changes to each record.
    """

    name: str
    suffix: str
    records: Callable[[RegisterHistory], Iterable[Record]]
    styles: tuple[Callable[[Record], None], ...] = ()

    @property
    def check_arguments(self) -> list[str]:
        return ["--model", "register", *(["--independent"] if pairs in self.styles else [])]


PLAIN = Shape("plain events", "jsonl", events, (pairs,))
SHAPES = (
    Shape("plain events", "edn", events, (pairs,)),
    *(Shape("events with a key field", suffix, events) for suffix in ("jsonl", "edn", "csv")),
    Shape("events with extra fields", "jsonl", events, (pairs, extra_fields)),
    Shape("events with decimal values", "jsonl", events, (prices, pairs)),
    Shape("events with decimal values", "edn", events, (prices, pairs)),
    Shape("events with fractional times", "jsonl", events, (pairs, epoch_seconds)),
    Shape("events with fractional times", "edn", events, (pairs, epoch_seconds)),
    Shape("events with dates", "jsonl", events, (pairs, dates)),
    Shape("events with an odd row", "jsonl", events, (odd_row,)),
    Shape("events inside an object", "json", events, (pairs,)),
    *(Shape("operations", suffix, operations) for suffix in ("jsonl", "edn", "csv")),
    Shape("operations with extra fields", "csv", operations, (extra_fields,)),
    Shape("operations with decimal values", "csv", operations, (prices,)),
    Shape("operations with fractional times", "csv", operations, (epoch_seconds,)),
    Shape("operations with dates", "csv", operations, (dates,)),
    Shape("operations inside an object", "json", operations),
)


def write_shape(path: Path, number: int, count: int) -> None:
    """Write `count` operations in the shape `(PLAIN, *SHAPES)[number]`."""
    shape = (PLAIN, *SHAPES)[number]

    def restyled() -> Iterator[Record]:
        for record in shape.records(generate_register_history(count, CLIENTS, keys=KEYS)):
            for style in shape.styles:
                style(record)
            yield record

    with path.open("w", newline="", encoding="utf-8") as file:
        _WRITERS[shape.suffix](file, restyled())


def _write_json_lines(file: TextIO, records: Iterable[Record]) -> None:
    file.writelines(f"{json.dumps(record)}\n" for record in records)


def _write_object(file: TextIO, records: Iterable[Record]) -> None:
    file.write(json.dumps({"seed": 1, "history": list(records)}))


def _write_edn(file: TextIO, records: Iterable[Record]) -> None:
    for record in records:
        members = (f":{name} {edn.write(cell, keyword=True)}" for name, cell in record.items())
        file.write(f"{{{', '.join(members)}}}\n")


def _write_table(file: TextIO, records: Iterable[Record]) -> None:
    writer = csv.writer(file)
    for number, record in enumerate(records):
        if number == 0:
            writer.writerow(record)
        writer.writerow(json.dumps(c) if type(c) is dict else c for c in record.values())


_WRITERS = {
    "jsonl": _write_json_lines,
    "json": _write_object,
    "edn": _write_edn,
    "csv": _write_table,
}
