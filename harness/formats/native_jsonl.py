"""Reads the harness's native history format, and distinguishes it from other JSON Lines files."""

import re
from pathlib import Path

import msgspec

from harness.errors import HistoryError
from harness.formats.completions import (
    WRITE_OPERATIONS,
    fill_from_completion,
    has_other_written_value,
)
from harness.formats.error_replies import possible_meaning
from harness.formats.fields import FieldMap
from harness.formats.history_builder import distinguish_booleans
from harness.formats.layout import Layout, ParsedHistory, ReaderOptions, RecordSource
from harness.formats.records import add_fields_to_layout, read_records
from harness.formats.text import read_head
from harness.history import History, Op, read_history

_op_decoder = msgspec.json.Decoder(Op)
_fields_decoder = msgspec.json.Decoder(dict[str, msgspec.Raw])


def is_in_run(path: Path) -> bool:
    """Return whether a file is in the folder of a run of the harness."""
    return (path.parent / "test.json").exists()


def is_foreign_json(text: str) -> bool:
    """Return whether a text begins with JSON that is not in the harness's native format."""
    first = text.lstrip().split("\n", 1)[0]
    try:
        _op_decoder.decode(first)
    except msgspec.DecodeError, RecursionError:
        return re.match(r'#|//|\[|\{\s*("|$)', first) is not None
    return False


def read_native_jsonl(path: Path, how: ReaderOptions) -> ParsedHistory:
    """Read a history of the harness, or JSON Lines of another tool. Raises `HistoryError`."""
    text = read_head(path)
    if is_in_run(path) or not (text.lstrip().startswith("{") or is_foreign_json(text)):
        history, warnings = read_history(path)
        distinguish_booleans(history)
        return ParsedHistory(history, Layout(warnings=warnings))
    if not is_foreign_json(text) and how.nil_is_a_value:
        # Another tool may use the same field names. If the file has further fields or an unusual
        # order, the general reader must examine it.
        parsed = _read_if_only_native_fields(path, how)
        if parsed is not None:
            return parsed
    from harness.formats.jepsen import json_source

    return read_records([json_source(path)], how)


def _read_if_only_native_fields(path: Path, how: ReaderOptions) -> ParsedHistory | None:
    """Read a file in the native format; None if it needs the general JSON reader."""
    names: dict[str, object] = {}

    def decode(line: bytes) -> Op:
        names.update(_fields_decoder.decode(line))
        return _op_decoder.decode(line)

    try:
        history, warnings = read_history(path, decode)
        if not names.keys() <= set(Op.__struct_fields__) or _lacks_values(history):
            return None
        if any(map(has_other_written_value, history.pairs())):
            return None
        if any(op.error and possible_meaning(op.error) == "absent" for op in history):
            return None
    except HistoryError:
        return None
    distinguish_booleans(history)
    layout = Layout(warnings=warnings)
    add_fields_to_layout(FieldMap(RecordSource(path, [], [], list(names)), how.options), layout)
    return ParsedHistory(history, layout)


def _lacks_values(history: History) -> bool:
    """Return whether the invocation of an indeterminate operation lacks its value."""
    return any(
        (pair.value is None and pair.invoke.f in WRITE_OPERATIONS)
        or fill_from_completion(pair.value, pair.completed_value) != pair.value
        for pair in history.pairs()
        if pair.type == "info" and pair.invoke.f != "read"
    )
