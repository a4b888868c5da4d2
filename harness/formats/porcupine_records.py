"""Interprets the JSON that Go programs write for Porcupine's types `Operation` and `Event`."""

from collections.abc import Sequence
from itertools import chain, pairwise
from typing import Any, Final

from harness.errors import HistoryError
from harness.formats.field_names import normalize_word, recognize_role, split_name
from harness.formats.layout import FieldOptions, Record, RecordSource

NEVER_RETURNED: Final = -1  # the return time of a pending operation
JOINED_NOTE: Final = (
    "Porcupine's call and return events are joined by their id; the Value of a call is read "
    "as Input, and that of a return as Output"
)
# The key-value store in Porcupine's tests and in MIT 6.5840 numbers its operations.
_KEY_VALUE_FIELDS: Final = {"Input.Op", "Input.Key", "Input.Value", "Output.Value"}
_KEY_VALUE_OPERATIONS: Final = {"0": "get", "1": "put", "2": "append"}
_EVENT_FIELDS: Final = {"kind", "value", "id"}
_OPTIONAL_EVENT_FIELDS: Final = {"clientid", "metadata"}
# `EventKind` is a bool in Go, but some programs write a number or a word.
_IS_RETURN: Final = {
    **dict.fromkeys(("", "false", "0", "call"), False),  # Go's `omitempty` omits false
    **dict.fromkeys(("true", "1", "return"), True),
}


def join_events(source: RecordSource) -> None:
    """Replace Porcupine's events with one record for each operation, in place.

    The list is in real-time order, so positions serve as times. `Id` links a return to its call.
    Records in any other format are left unchanged. Raises `HistoryError`.
    """
    names = _event_fields(source.records)
    if names is None:
        return
    operations: list[Record] = []
    lines: list[int] = []
    pending: dict[str, Record] = {}
    for position, (line, event) in enumerate(zip(source.lines, source.records, strict=True)):
        others = dict(event)  # such as an error, which the reader of records uses or reports
        kind, value = others.pop(names["kind"], None), others.pop(names["value"], None)
        event_id = repr(others.pop(names["id"], 0))
        client = others.pop(names.get("clientid", ""), 0)
        is_return = _IS_RETURN.get(normalize_word(kind))
        if problem := _pairing_problem(kind, is_return, event_id, event_id in pending):
            raise HistoryError(f"{source.path}:{line}: {problem}")
        if is_return:
            stated = {name: each for name, each in others.items() if each is not None}
            pending.pop(event_id).update(stated, Output=value, Return=position)
            continue
        pending[event_id] = {
            "ClientId": client,
            "Input": value,
            "Call": position,
            "Return": NEVER_RETURNED,
            **others,
        }
        operations.append(pending[event_id])
        lines.append(line)
    source.records, source.lines = operations, lines
    source.notes.append(JOINED_NOTE)
    if "clientid" not in names or _has_unset_clients(operations):
        for operation in operations:
            del operation["ClientId"]
        source.notes.append(
            "the events do not distinguish clients, so each operation has a client of its own, "
            "which is numbered by the position of its call"
        )


def _has_unset_clients(operations: Sequence[Record]) -> bool:
    """Return whether all operations have one client id, although some overlap.

    Porcupine needs no client ids, so many programs leave them all at 0.
    """
    if len({str(each["ClientId"]) for each in operations}) > 1:
        return False
    return any(one["Return"] > other["Call"] for one, other in pairwise(operations))


def _event_fields(records: Sequence[Record]) -> dict[str, str] | None:
    """Return the field names by their lower-case spelling, if records are Porcupine's events."""
    found = dict.fromkeys(chain.from_iterable(records))
    names = {"".join(split_name(str(name))): name for name in found}
    if not names.keys() >= _EVENT_FIELDS:
        return None
    kinds = [record.get(names["kind"]) for record in records]
    types = {type(kind) for kind in kinds} - {type(None)}
    roles = {known.role for name in found if (known := recognize_role(str(name)))}
    if not roles.isdisjoint(("start", "end")):
        return None  # the records are whole operations, and a numeric kind is their code
    if types == {bool} or (types == {int} and "f" not in roles):
        return names
    # Ordinary events have such words too, but their values are not objects that name an operation.
    has_only_its_fields = names.keys() <= _EVENT_FIELDS | _OPTIONAL_EVENT_FIELDS
    has_only_its_words = all(normalize_word(kind) in _IS_RETURN for kind in kinds)
    has_input = type(records[0].get(names["value"])) is dict
    return names if has_only_its_fields and has_only_its_words and has_input else None


def _pairing_problem(kind: Any, is_return: bool | None, event_id: str, is_pending: bool) -> str:
    if is_return is None:
        return f"the event has the kind {kind!r}; expected false for a call or true for a return"
    if is_return and not is_pending:
        return f"the return with the id {event_id} has no preceding call"
    if is_pending and not is_return:
        return f"a second call has the id {event_id}, but the first has not returned"
    return ""


def name_operations(source: RecordSource, options: FieldOptions) -> None:
    """Name the operation codes of Porcupine's key-value store, if the flat records have them."""
    if not _KEY_VALUE_FIELDS.issubset(source.names) or not all(map(_has_opcode, source.records)):
        return
    source.operations = _KEY_VALUE_OPERATIONS
    if not options.operations:
        source.notes.append(
            "operation codes 0, 1 and 2 are interpreted as get, put and append, as in Porcupine"
        )


def _has_opcode(record: Record) -> bool:
    """Return whether a record is consistent with Porcupine's operation codes.

    A get (0) has no input value, and a put (1) or append (2) has no output value.
    """
    number = str(record.get("Input.Op"))
    unused = "Input.Value" if number == "0" else "Output.Value"
    return number in _KEY_VALUE_OPERATIONS and not record.get(unused)
