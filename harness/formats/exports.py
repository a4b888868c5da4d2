"""Writes histories: EDN and JSON as Jepsen, Knossos, Elle and elle-cli read them, and tables."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from harness.formats import cells, edn
from harness.formats.answers import is_transaction
from harness.formats.shapes import NOTHING, Shaped
from harness.history import NEMESIS

_json = msgspec.json.Encoder(decimal_format="number")
COLUMNS: Final = ("index", "time", "process", "type", "f", "value", "error")


def write_edn(events: Iterable[Shaped]) -> Iterator[str]:
    """Yield a line per event."""
    for index, event in enumerate(events):
        op = event.op
        fields = {
            "index": str(index),
            "time": str(op.time),
            "type": f":{event.kind}",
            "process": f":{NEMESIS}" if op.process == NEMESIS else edn.write(op.process),
            "f": edn.write(event.f, keyword=True),
            "value": _edn_value(event.value),
        }
        if event.returned is not NOTHING:
            fields["returned"] = edn.write(event.returned)
        if op.error is not None:
            fields["error"] = edn.write(op.error)
        yield "{" + ", ".join(f":{name} {value}" for name, value in fields.items()) + "}"


def _edn_value(value: Any) -> str:
    """Return a value with keywords where Jepsen has them: in steps, and in maps, whose keys are
    numbers again where JSON made texts of them."""
    if is_transaction(value):
        steps = (
            " ".join([edn.write(what, keyword=True), *map(edn.write, rest)])
            for what, *rest in value
        )
        return "[" + " ".join(f"[{step}]" for step in steps) + "]"
    if type(value) is list and len(value) == 2 and type(value[1]) is dict:
        return f"[{edn.write(value[0])} {_edn_value(value[1])}]"
    if type(value) is dict:
        return "{" + ", ".join(f"{_edn_key(k)} {_edn_value(v)}" for k, v in value.items()) + "}"
    return edn.write(value)


def _edn_key(key: Any) -> str:
    if type(key) is str and key.isdecimal() and str(int(key[:18])) == key:
        return key
    return edn.write(key, keyword=True)


def write_json(events: Iterable[Shaped]) -> Iterator[str]:
    """Yield a line per event."""
    for index, event in enumerate(events):
        op = event.op
        fields = {
            "index": index,
            "time": op.time,
            "type": event.kind,
            "process": op.process,
            "f": event.f,
            "value": event.value,
        }
        if event.returned is not NOTHING:
            fields["returned"] = event.returned
        if op.error is not None:
            fields["error"] = op.error
        yield _json.encode(fields).decode()


def write_table(events: Iterable[Shaped], *, keyed: bool) -> Iterator[str]:
    """Yield the lines of a table, without line ends. `keyed`: it has a column for keys."""
    columns = [*COLUMNS[:5], *(["key"] if keyed else []), *COLUMNS[5:]]
    yield ",".join(columns)
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="")
    for index, event in enumerate(events):
        op, value = event.op, event.value
        key = []
        if keyed:
            paired = type(value) is list and len(value) == 2 and op.process != NEMESIS
            key, value = (value[:1], value[1]) if paired else ([None], value)
        if event.returned is not NOTHING:
            value = [value, event.returned]
        texts = map(cells.write, (op.process, event.kind, event.f, *key, value, op.error))
        writer.writerow([index, op.time, *texts])
        yield text.getvalue()
        text.seek(0)
        text.truncate()
