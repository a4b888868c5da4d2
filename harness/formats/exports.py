"""Writes histories as tables, or as the EDN and JSON that Jepsen, Knossos and Elle read.

The harness records more than these tools (and elle-cli) do: which independent set of keys a
transaction uses, the value that a compare-and-set saw, the result of a write. Operations are
converted to the shapes that the tools know, so that their checkers accept the file. The rest goes
into the field `returned`, which those tools ignore and the harness's readers use.
"""

import csv
import functools
import io
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from harness.formats import edn, export_marks, tables
from harness.formats.completions import is_transaction
from harness.formats.log_records import has_steps
from harness.history import NEMESIS, History, Op, Pair
from harness.history.event_types.replica_samples import ReplicasSampled
from harness.history.operations import OpType

# The value of `ExportedEvent.returned` for an operation without an additional result. None cannot
# be used, because it stands for a result of nil.
NOTHING: Final = object()


class ExportedEvent(NamedTuple):
    """An event converted to Jepsen's conventions.

    Attributes:
        returned: The operation's additional result, or `NOTHING`.
    """

    op: Op
    kind: OpType
    f: str
    value: Any
    returned: Any = NOTHING


def to_exported_events(history: History, *, keyed: bool) -> Iterator[ExportedEvent]:
    """Yield the events of a history, converted to Jepsen's conventions.

    Args:
        keyed: Whether values are [key, value] pairs.
    """
    found: dict[int, ExportedEvent] = {}
    for pair in history.pairs():
        for event in _export_pair(pair, keyed):
            found[event.op.index] = event
    for op in history:
        if op.process != NEMESIS:
            yield found[op.index]
        elif op.f != ReplicasSampled.NAME:  # an export has only the primary's operations
            yield ExportedEvent(op, "info", op.f, op.value)


def has_transactions(history: History, *, keyed: bool) -> bool:
    """Return whether the history contains any transaction."""
    values = (_split_key(op.value, keyed)[1] for op in history if op.process != NEMESIS)
    return any(is_transaction(value) for value in values)


def group_by_key(events: Iterator[ExportedEvent]) -> dict[str, list[ExportedEvent]]:
    """Group events by the string form of their key, and strip the key from their values."""
    found: dict[str, list[ExportedEvent]] = {}
    for event in events:
        if event.op.process != NEMESIS:
            key, value = event.value
            found.setdefault(str(key), []).append(event._replace(value=value))
    return found


def _export_pair(pair: Pair, keyed: bool) -> Iterator[ExportedEvent]:
    invoke, done = pair.invoke, pair.done
    key, argument = _split_key(invoke.value, keyed)
    value: Any = None if done is None else _split_key(done.value, keyed)[1]
    f = invoke.f.removesuffix("-script")
    returned: Any = NOTHING
    if is_transaction(argument) or f.startswith("txn"):
        f = "txn"
        argument, value = (_prefix_keys_with_group(steps, key) for steps in (argument, value))
        key = []
    elif f.startswith("cas"):
        f = "cas"
        # The value of a completed compare-and-set is [expected, new, observed].
        if done is not None and done.type == "ok" and type(value) is list and len(value) == 3:
            if value[0] == value[2]:
                value = value[:2]
            else:  # the comparison failed, so the operation was only a read
                f, argument, value = "read", None, value[2]
    elif _has_result(argument, value):
        value, returned = value
    yield ExportedEvent(invoke, "invoke", f, [*key, argument] if key else argument)
    if done is not None:
        yield ExportedEvent(done, done.type, f, [*key, value] if key else value, returned)


def _has_result(argument: Any, value: Any) -> bool:
    """Return whether a completion's value is [argument, result]."""
    if argument is None or type(argument) in (list, dict):
        return False
    return type(value) is list and len(value) == 2 and bool(value[0] == argument)


def _split_key(value: Any, keyed: bool) -> tuple[list[Any], Any]:
    """Split an operation's value into ([key], value), or ([], value) if it has no key."""
    if keyed and type(value) is list and len(value) == 2:
        return value[:1], value[1]
    return [], value


def _prefix_keys_with_group(steps: Any, group: list[Any]) -> Any:
    """Rename each key of a transaction to `group/key`.

    A group is an independent set of keys. Different groups may use the same key names.
    """
    if not group or not is_transaction(steps):
        return steps
    return [[what, f"{group[0]}/{key}", *value] for what, key, *value in steps]


_json = msgspec.json.Encoder(decimal_format="number")
_SCALARS: Final = frozenset({int, str, type(None)})
COLUMNS: Final = ("index", "time", "process", "type", "f", "value", "error")


def write_edn(events: Iterable[ExportedEvent], marks: Sequence[str] = ()) -> Iterator[str]:
    """Yield one line of Jepsen's EDN for each event."""
    keyword = functools.cache(lambda name: edn.write(name, keyword=True))
    for index, (op, kind, f, value, returned) in enumerate(events):
        process = f":{NEMESIS}" if op.process == NEMESIS else edn.write(op.process)
        line = (
            f"{{:index {index}, :time {op.time}, :type :{kind}, :process {process}, "
            f":f {keyword(f)}, :value {_edn_value(value)}"
        )
        if returned is not NOTHING:
            line += f", :returned {edn.write(returned)}"
        if op.error is not None:
            line += f", :error {edn.write(op.error)}"
        if marks and index == 0:
            line += f", :{export_marks.FIELD} {edn.write(' '.join(marks))}"
        yield line + "}"


def _edn_value(value: Any) -> str:
    """Format a value as EDN in Jepsen's style.

    Step names and map keys become keywords. Numeric map keys, which JSON turned into strings,
    become numbers again.
    """
    if type(value) is list and _SCALARS.issuperset(map(type, value)):  # the most common case
        return f"[{' '.join(map(edn.write, value))}]"
    if is_transaction(value) or (has_steps(value) and all(type(s) is list and s for s in value)):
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


def write_json(events: Iterable[ExportedEvent], marks: Sequence[str] = ()) -> Iterator[str]:
    """Yield one line of JSON for each event."""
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
        if marks and index == 0:
            fields[export_marks.FIELD] = " ".join(marks)
        yield _json.encode(fields).decode()


def write_table(
    events: Iterable[ExportedEvent], marks: Sequence[str] = (), *, keyed: bool
) -> Iterator[str]:
    """Yield the lines of a CSV table, without line endings.

    Args:
        keyed: Whether to put the keys in a separate column.
    """
    columns = [*COLUMNS[:5], *(["key"] if keyed else []), *COLUMNS[5:]]
    stated = " ".join(each for each in marks if each != export_marks.NIL_IS_A_VALUE)  # the default
    marks = [stated] if stated else []
    yield ",".join([*columns, *(export_marks.FIELD for _ in marks)])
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
        texts = map(tables.format_cell, (op.process, event.kind, event.f, *key, value, op.error))
        writer.writerow([index, op.time, *texts, *("" if index else each for each in marks)])
        yield text.getvalue()
        text.seek(0)
        text.truncate()
