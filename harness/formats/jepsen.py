"""The syntax of histories in EDN and JSON: one object per line, or one list of objects.

`records` gives the fields their meaning. Jepsen's nemesis is left out here, so that its fields do
not count as fields of the operations.
"""

from __future__ import annotations

import re
import reprlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from harness.errors import HistoryError
from harness.formats import edn, etcd, nested, numbers
from harness.formats.fields import is_nemesis
from harness.formats.layout import NO_OPTIONS, FieldOptions, Reading, Source
from harness.formats.records import read_records
from harness.formats.text import check_lines, decoded, with_line_ends
from harness.history import History
from harness.history.compressed import content
from harness.history.files import uncollected
from harness.history.truth import told_apart
from harness.native import _core

_json = msgspec.json.Decoder(float_hook=numbers.decimal)


def read_edn(path: Path, *, nil_is_a_value: bool = False, independent: bool = False) -> History:
    """Read a history in EDN. `independent`: values are [key, value]. Raises `HistoryError`."""
    return read_records([edn_source(path)], Reading(nil_is_a_value, independent)).history


def read_json(path: Path, *, nil_is_a_value: bool = False, independent: bool = False) -> History:
    """Read a history in JSON. `independent`: values are [key, value]. Raises `HistoryError`."""
    return read_records([json_source(path)], Reading(nil_is_a_value, independent)).history


def edn_source(path: Path, options: FieldOptions = NO_OPTIONS) -> Source:
    """Return the records of an EDN file. Raises `HistoryError`."""
    data = content(path)
    check_lines(path, data)
    with uncollected():
        return _source(path, _translated(data) or _edn_forms(path, data), data, options)


def json_source(path: Path, options: FieldOptions = NO_OPTIONS) -> Source:
    """Return the records of a JSON file. Raises `HistoryError`."""
    data = content(path)
    check_lines(path, data)
    with uncollected():
        return _source(path, _json_values(path, with_line_ends(decoded(path, data))), data, options)


def _translated(data: bytes) -> list[tuple[int, Any]] | None:
    """Return the maps of an EDN text with their lines, using the much faster native translator.
    Return None unless it can translate the text and each map is on a line of its own."""
    translated = _core.edn_lines(data)
    if translated is None:
        return None
    try:
        maps = _json.decode_lines(translated)
    except (ValueError, RecursionError):
        return None
    starts = (b"{", b"[{", b"({", b"#")
    lines = [n for n, line in enumerate(data.split(b"\n"), 1) if line.lstrip().startswith(starts)]
    return list(zip(lines, maps, strict=True)) if len(lines) == len(maps) else None


def _edn_forms(path: Path, data: bytes) -> list[tuple[int, Any]]:
    try:
        return list(edn.read(with_line_ends(decoded(path, data))))
    except edn.EdnError as e:
        raise HistoryError(f"{path}:{e.line}: invalid EDN: {e}") from e


def _json_values(path: Path, text: str) -> list[tuple[int, Any]]:
    """Return the top-level values of a text with their lines, or with their positions if a value
    spans several lines. Lines of JSON may have comment lines between them."""
    values = []
    for number, line in enumerate(text.split("\n"), 1):
        try:
            if line and not line.isspace() and not line.startswith(("#", "//")):
                values.append((number, _json.decode(line)))
        except ValueError as e:
            if values:
                raise HistoryError(f"{path}:{number}: invalid JSON: {e}") from e
            break
    else:
        return values
    try:
        return list(enumerate(_json.decode_lines(text), 1))
    except ValueError as e:
        offset = re.search(r"\(byte (\d+)\)", str(e))
        number = 1 + text.encode().count(b"\n", 0, int(offset[1])) if offset else 0
        place = f"{path}:{number}" if number else path
        raise HistoryError(f"{place}: invalid JSON: {e}") from e


def _source(
    path: Path, values: list[tuple[int, Any]], data: bytes, options: FieldOptions
) -> Source:
    source = Source(path, [], [], [])
    if len(values) == 1:
        values = nested.unwrap(source, values[0][1]) or values
    records, lines = [], []
    for line, record in _elements(values):
        if type(record) is not dict:
            raise HistoryError(
                f"{path}:{line}: expected an operation with fields such as process, type, f and "
                f"value, not {reprlib.repr(record)}"
            )
        if not is_nemesis(record):
            records.append(record)
            lines.append(line)
    source.records, source.lines = records, lines
    if b"true" in data or b"false" in data:
        source.parse = told_apart
    etcd.translate(source)
    nested.flatten(source, options)
    return source


def _elements(values: Iterable[tuple[int, Any]]) -> Iterator[tuple[int, Any]]:
    for line, value in values:
        if type(value) is list:
            yield from ((line, each) for each in value)
        else:
            yield line, value
