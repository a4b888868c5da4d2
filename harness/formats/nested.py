"""Finds the records within a JSON or EDN document, and the fields within a record's objects."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import chain, islice
from typing import Any, Final

from harness.formats import names
from harness.formats.fields import SAMPLE_RECORDS
from harness.formats.layout import FieldOptions, Record, Source

_LISTS: Final = ("history", "operations", "ops", "events", "transactions", "sessions", "data")
# The key-value store in Porcupine's tests and in MIT 6.5840 numbers its operations.
_PORCUPINE_FIELDS: Final = {"ClientId", "Input.Op", "Input.Key", "Input.Value", "Output.Value"}
_PORCUPINE_OPERATIONS: Final = {"0": "get", "1": "put", "2": "append"}


def unwrap(source: Source, document: Any) -> list[tuple[int, Any]]:
    """Return the numbered records of a document that is a list, a list of sessions, or an object
    around one of those. Return nothing if the document is a single record."""
    if type(document) is dict:
        lists = [name for name in _LISTS if _holds_records(document.get(name))]
        roles = {known.role for name in document if (known := names.recognize(str(name)))}
        if not lists or "process" in roles:
            return []
        others = ", ".join(str(name) for name in document if name != lists[0])
        source.notes.append(
            f"the history is read from the field {lists[0]}; other top-level fields ignored: "
            f"{others or 'none'}"
        )
        document = document[lists[0]]
    if type(document) is not list:
        return []
    if document and all(type(each) is list for each in document) and _holds_records(document):
        source.notes.append(
            "each inner list is interpreted as the operations of one client session"
        )
        document = [
            {"session": number, **record} if type(record) is dict else record
            for number, session in enumerate(document)
            for record in session
        ]
    return list(enumerate(document, 1))


def _holds_records(value: Any) -> bool:
    while type(value) is list and value:
        value = next((each for each in value if each), None)
        if type(value) is dict:
            return True
    return False


def flatten(source: Source, options: FieldOptions) -> None:
    """Set the field names of a source. Replace the objects that hold a request or a response, and
    those that a --field option reaches into, by fields such as `Input.Key`."""
    found = dict.fromkeys(chain.from_iterable(source.records))
    paths = [name.split(".") for pair in options.fields for name in pair if name not in found]
    opened = {".".join(path[:i]).lower() for path in paths for i in range(1, len(path))}
    if "f" not in found:
        opened.update(name.lower() for name in found if _holds_fields(source, name))
    if opened or any(type(name) is not str for name in found):
        source.records = [dict(_fields(record, opened)) for record in source.records]
        found = dict.fromkeys(chain.from_iterable(source.records))
    source.names = list(found)
    if found.keys() >= _PORCUPINE_FIELDS and all(map(_has_porcupine_number, source.records)):
        source.operations = _PORCUPINE_OPERATIONS
        if not options.operations:
            source.notes.append(
                "operation codes 0, 1 and 2 are interpreted as get, put and append, as in Porcupine"
            )


def _holds_fields(source: Source, name: Any) -> bool:
    if type(name) is not str or name.lower() not in names.REQUESTS | names.RESPONSES:
        return False
    objects = (record.get(name) for record in islice(source.records, SAMPLE_RECORDS))
    inner = {key for each in objects if type(each) is dict for key in each}
    return any(names.recognize(f"{name}.{key}") for key in inner)


def _fields(record: Any, opened: Collection[str], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in record.items() if type(record) is dict else enumerate(record):
        name = f"{prefix}{key}"
        if name.lower() in opened and type(value) in (dict, list):
            yield from _fields(value, opened, f"{name}.")
        elif value is not None or name.lower() not in opened:
            yield name, value


def _has_porcupine_number(record: Record) -> bool:
    """Return whether a record has Porcupine's numbers: a get has no input, a write no output."""
    number = str(record.get("Input.Op"))
    unused = "Input.Value" if number == "0" else "Output.Value"
    return number in _PORCUPINE_OPERATIONS and not record.get(unused)
