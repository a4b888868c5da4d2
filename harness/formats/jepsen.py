"""Parses EDN and JSON history files into records: one object per line, or one list.

The module `records` then interprets the fields. The events of Jepsen's nemesis are dropped here, so
that their fields do not count as fields of client operations.
"""

import contextlib
import json
import math
import re
import reprlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import chain
from pathlib import Path
from typing import Any

import msgspec

from harness.errors import HistoryError
from harness.formats import (
    edn,
    etcd,
    field_names,
    kafka,
    log_records,
    missing_results,
    porcupine_records,
    scalars,
)
from harness.formats.fields import JEPSEN_EXCEPTION, is_nemesis
from harness.formats.layout import NO_OPTIONS, FieldOptions, Record, RecordSource
from harness.formats.text import check_line_lengths, decode_file_content, normalize_newlines
from harness.history.compressed import read_decompressed
from harness.history.files import gc_disabled
from harness.native import _core


def extract_records(source: RecordSource, document: Any) -> list[tuple[int, Any]]:
    """Return the records of a JSON or EDN document, numbered from 1.

    The document may be a list of records, a list of sessions, or an object that contains such a
    list. The result is empty if the document is a single record.
    """
    if type(document) is dict:
        lists = [name for name in field_names.HISTORY_FIELDS if _holds_records(document.get(name))]
        roles = {
            known.role for name in document if (known := field_names.recognize_role(str(name)))
        }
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


def flatten_nested_fields(source: RecordSource, options: FieldOptions) -> None:
    """Replace nested objects in records with dotted fields such as `Input.Key`.

    This applies to objects that hold a request or a response, and to objects that a --field option
    refers into. It also sets `source.names`.
    """
    found = dict.fromkeys(chain.from_iterable(source.records))
    paths = [name.split(".") for pair in options.fields for name in pair if name not in found]
    to_flatten = {".".join(path[:i]).lower() for path in paths for i in range(1, len(path))}
    if "f" not in found:
        to_flatten.update(name.lower() for name in found if _has_nested_fields(source, name))
    if to_flatten or any(type(name) is not str for name in found):
        source.records = [dict(flatten_record(record, to_flatten)) for record in source.records]
        found = dict.fromkeys(chain.from_iterable(source.records))
    source.names = list(found)


def _has_nested_fields(source: RecordSource, name: Any) -> bool:
    if type(name) is not str or name.lower() not in field_names.REQUESTS | field_names.RESPONSES:
        return False
    objects = (record.get(name) for record in source.records)
    inner = {key for each in objects if type(each) is dict for key in each}
    return any(field_names.recognize_role(f"{name}.{key}") for key in inner)


def flatten_record(
    record: Any, to_flatten: Collection[str], prefix: str = ""
) -> Iterator[tuple[str, Any]]:
    for key, value in record.items() if type(record) is dict else enumerate(record):
        name = f"{prefix}{key}"
        if name.lower() in to_flatten and type(value) in (dict, list):
            yield from flatten_record(value, to_flatten, f"{name}.")
        elif value is not None or name.lower() not in to_flatten:
            yield name, value


_json = msgspec.json.Decoder(float_hook=scalars.parse_decimal_or_time)
_python_json = json.JSONDecoder(
    parse_float=scalars.parse_decimal_or_time, parse_constant=scalars.NonStandardNumber
)


def decode_json(text: str) -> Any:
    """Decode a value, which may have the NaN or Infinity that Python writes. Raises ValueError."""
    try:
        return _json.decode(text)
    except ValueError:
        if "NaN" in text or "Infinity" in text:
            with contextlib.suppress(ValueError):
                return _python_json.decode(text)
        raise


def edn_source(path: Path, options: FieldOptions = NO_OPTIONS) -> RecordSource:
    """Return the records of an EDN file. Raises `HistoryError`."""
    data = read_decompressed(path)
    check_line_lengths(path, data)
    with gc_disabled():
        return _build_source(
            path, _parse_edn_natively(data) or _parse_edn(path, data), data, options
        )


def json_source(path: Path, options: FieldOptions = NO_OPTIONS) -> RecordSource:
    """Return the records of a JSON file. Raises `HistoryError`."""
    data = read_decompressed(path)
    check_line_lengths(path, data)
    with gc_disabled():
        return _build_source(
            path,
            _parse_json(path, normalize_newlines(decode_file_content(path, data))),
            data,
            options,
        )


def source_of_rows(
    path: Path, rows: Sequence[tuple[int, bytes]], options: FieldOptions
) -> RecordSource:
    """Return the records in some rows of a JSON file. Raises `HistoryError` or ValueError."""
    if len(rows) < 2:
        raise ValueError("a single object may be a document that contains the records")
    values = [(line, decode_json(text.decode())) for line, text in rows]
    return _build_source(path, values, b"".join(text for _, text in rows), options)


def record_of_row(text: bytes, flattened: Collection[str]) -> Record:
    """Return the record in one row of a JSON file. Raises ValueError.

    Args:
        flattened: The lower-case names of the objects whose members are fields.
    """
    return dict(flatten_record(decode_json(text.decode()), flattened))


def translate_edn_operation(text: bytes, used: Collection[str] = ()) -> tuple[str, int] | None:
    """Return the operation with which an EDN text begins as JSON, and its length in the text.

    C++ calls this for the syntax that it does not support, such as a Java exception. What JSON
    cannot hold becomes a string if no check reads it. Otherwise the result is None.

    Args:
        used: The lower-case words of the user's --field options.
    """
    decoded = text.decode(errors="surrogateescape")  # the text may end within a character
    try:
        record, end = edn.read_first(decoded, scalars.parse_decimal_or_time)
        if type(record) is not dict or any(type(name) is not str for name in record):
            return None
        members = {}
        for name, contents in record.items():
            members[name] = _exact_json(contents)
            if members[name] is None:
                if not is_nemesis(record) and not _is_only_displayed(name, used):
                    return None
                members[name] = _exact_json(str(scalars.to_value(contents)))
        return msgspec.json.encode(members).decode(), len(decoded[:end].encode())
    except ValueError, RecursionError:
        return None


def _exact_json(contents: Any) -> msgspec.Raw | None:
    """Return the JSON that decodes to the contents of a field; None if there is none."""
    if type(contents) is scalars.RoundedFloat:
        return msgspec.Raw(str(Decimal(contents.text)))
    if type(contents) is float and not math.isfinite(contents):
        return msgspec.Raw(json.dumps(contents))  # only an ignored field may have it
    value = scalars.to_value(contents)
    try:
        text = msgspec.json.encode(value)
    except TypeError:
        return None
    return msgspec.Raw(text) if scalars.to_value(_json.decode(text)) == value else None


def _is_only_displayed(name: str, used: Collection[str]) -> bool:
    if name in kafka.EXTRA_FIELDS or any(word.startswith(name.lower()) for word in used):
        return False
    if name in ("error", JEPSEN_EXCEPTION):
        return True
    holds_fields = name.lower() in field_names.REQUESTS | field_names.RESPONSES
    has_log_role = any(log_records.named([name], names) for names in log_records.ROLES.values())
    has_role = field_names.recognize_role(name) or field_names.suggested_role(name)
    return not (holds_fields or has_log_role or has_role or name in field_names.HISTORY_FIELDS)


def _parse_edn_natively(data: bytes) -> list[tuple[int, Any]] | None:
    """Return (line number, map) pairs of an EDN text, using the much faster C++ parser.

    Returns None unless the C++ parser supports the text.
    """
    translated = _core.edn_lines(data)
    if translated is None:
        return None
    try:
        maps = _json.decode_lines(translated)
    except ValueError, RecursionError:
        return None
    lines = [number for number, line in enumerate(translated.split(b"\n"), 1) if line]
    return list(zip(lines, maps, strict=True))


def _parse_edn(path: Path, data: bytes) -> list[tuple[int, Any]]:
    try:
        text = normalize_newlines(decode_file_content(path, data))
        return list(edn.read(text, scalars.parse_decimal_or_time))
    except edn.EdnError as e:
        raise HistoryError(f"{path}:{e.line}: invalid EDN: {e}") from e


def _parse_json(path: Path, text: str) -> list[tuple[int, Any]]:
    """Return the top-level values of a JSON text, each with its line number.

    If a value spans several lines, the values are numbered by position instead. A text with one
    value per line may also have comment lines.
    """
    values = []
    for number, line in enumerate(text.split("\n"), 1):
        try:
            if line and not line.isspace() and not line.startswith(("#", "//")):
                values.append((number, decode_json(line)))
        except ValueError as e:
            if values:
                raise HistoryError(f"{path}:{number}: invalid JSON: {e}") from e
            break
    else:
        return values
    try:
        return list(enumerate(_json.decode_lines(text), 1))
    except ValueError as e:
        with contextlib.suppress(ValueError):
            return [(1, decode_json(text))]
        offset = re.search(r"\(byte (\d+)\)", str(e))
        number = 1 + text.encode().count(b"\n", 0, int(offset[1])) if offset else 0
        place = f"{path}:{number}" if number else path
        raise HistoryError(f"{place}: invalid JSON: {e}") from e


def _build_source(
    path: Path, values: list[tuple[int, Any]], data: bytes, options: FieldOptions
) -> RecordSource:
    source = RecordSource(path, [], [], [], scalars.to_value)
    if len(values) == 1:
        values = extract_records(source, values[0][1]) or values
    records, lines = [], []
    for line, record in _flatten_lists(values):
        if type(record) is not dict:
            raise HistoryError(
                f"{path}:{line}: expected an operation with fields such as process, type, f and "
                f"value, not {reprlib.repr(record)}"
            )
        if not is_nemesis(record):
            records.append(record)
            lines.append(line)
    source.records, source.lines = records, lines
    missing_results.fill_in(source)
    porcupine_records.join_events(source)
    etcd.translate(source)
    if any(name.encode() in data for name in kafka.EXTRA_FIELDS):
        kafka.translate(source)
    flatten_nested_fields(source, options)
    porcupine_records.name_operations(source, options)
    return source


def _flatten_lists(values: Iterable[tuple[int, Any]]) -> Iterator[tuple[int, Any]]:
    for line, value in values:
        if type(value) is list:
            yield from ((line, each) for each in value)
        else:
            yield line, value


def all_records(path: Path, data: bytes, syntax: str) -> list[Record]:
    """Return the records of an `edn` or `json` file, including those of the nemesis."""
    if syntax == "edn":
        values = _parse_edn_natively(data) or _parse_edn(path, data)
    else:
        values = _parse_json(path, normalize_newlines(decode_file_content(path, data)))
    if len(values) == 1:
        values = extract_records(RecordSource(path, [], [], []), values[0][1]) or values
    return [record for _, record in _flatten_lists(values) if type(record) is dict]
