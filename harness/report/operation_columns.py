"""Packs all client operations into compressed columns, so that a page can hold a million.

A column is an array of integers or, for `value`, JSON lines. Each column is deflated, which
browsers can undo natively, and base64-encoded. An HTML row per operation would take a gigabyte, and
a minute to render. Repeated strings, such as client names, are dictionary-encoded in `names`. Times
are delta-encoded, because small numbers compress well.

Columns are built with queries of an `OperationTable`, because decoding a million operations would
take longer than the rest of the report.
"""

import binascii
import json
import math
import struct
import zlib
from array import array
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any

import msgspec

from harness.formats.run_history import ScannedRows
from harness.history.columns import OPEN
from harness.history.operations import Op, Pair
from harness.history.table import Aspect, OperationTable, aspect_of
from harness.inputs.known_secrets import conceal, conceal_json, map_strings
from harness.native import _core
from harness.report.drawings.bars import label

MAX_VALUE_BYTES = 2000  # longer values are truncated
# each value is also limited to this total divided by the number of operations
MAX_TOTAL_VALUE_BYTES = 1 << 28
MAX_SUMMARY_CHARS = 200  # limits the summary that replaces a truncated value
BATCH_SIZE = 2000  # operations are processed in batches that fit into the CPU cache
OUTCOMES = {"ok": 0, "fail": 1, "info": 2}
DEFLATE_LEVEL = 1  # level 4 takes twice as long for 6 % less output
NO_COMPLETION = Op(-1, -1, "info", -1, "")  # placeholder for a missing completion


class Operations(msgspec.Struct, kw_only=True):
    """The client operations in invocation order, as columns.

    Attributes:
        timed: Whether times are µs since the clients started; otherwise they are history indices.
        names: For each dictionary-encoded column, the strings that its numbers stand for. In `key`,
            several keys are separated by newlines.
        columns: The packed columns, by name.
        commands: The words of the commands that each form of operation sent; see `command_words`.

    Columns:
        call: The invocation time, delta-encoded.
        took: The latency plus one, or 0 without a completion.
        index: The history index of the invocation, delta-encoded.
        outcome: 0 for ok, 1 for fail, 2 for info.
        process, f, key, error: Dictionary-encoded.
        stored: The key's name on the server, if `key` has another name; dictionary-encoded.
        node: The node that replied; dictionary-encoded.
        value: One JSON line per operation. A truncated value is `…` and a JSON object with `words`
            (a summary), `begins` (a prefix) and `bytes` (the full size).
    """

    count: int
    timed: bool
    names: dict[str, list[str]]
    columns: dict[str, str]
    commands: dict[str, list[str]] = {}


class Compressor:
    """Incrementally deflates and base64-encodes data, for the page's script to unpack."""

    def __init__(self) -> None:
        self._deflate = zlib.compressobj(DEFLATE_LEVEL)
        self._parts: list[bytes] = []

    def add(self, data: bytes) -> None:
        self._parts.append(self._deflate.compress(data))

    def text(self) -> str:
        """Finish the stream and return it. Nothing can be added afterwards."""
        whole = b"".join([*self._parts, self._deflate.flush()])
        return binascii.b2a_base64(whole, newline=False).decode("ascii")


def packed(data: bytes) -> str:
    """Return `data` deflated and base64-encoded, the form that the page's script unpacks."""
    compressor = Compressor()
    compressor.add(data)
    return compressor.text()


def operations(
    pairs: Sequence[Pair],
    *,
    timed: bool,
    keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
    prefix: str = "",
    names_of: Callable[[Op], Sequence[str]] | None = None,
) -> Operations:
    """Pack the operations into columns.

    Args:
        keys_of: Returns the server-side keys that an operation uses.
        prefix: Removed from the server-side keys for display, unless `names_of` is set.
        names_of: Returns the names that the rest of the page uses for an operation's keys.
    """
    table = OperationTable.of(pairs)
    encoded = dict(_number_columns(table, timed=timed))
    texts: dict[str, list[str]] = {}

    def add(name: str, label: Callable[[Pair], Hashable], by: Aspect = "kind") -> None:
        labels, column = table.encode(label, by)
        texts[name], encoded[name] = list(map(str, labels)), _pack_numbers(column)

    add("process", lambda p: p.invoke.process, "process")
    add("f", lambda p: p.invoke.f)
    shown_keys = names_of or keys_of
    add("key", lambda p: _joined_keys(p.invoke, shown_keys), aspect_of(shown_keys))
    if names_of is None:
        add("stored", lambda p: "")
    else:
        add("stored", lambda p: _joined_keys(p.invoke, keys_of), aspect_of(keys_of))
    add("node", lambda p: (p.done or NO_COMPLETION).node or "")
    add("error", lambda p: (p.done or NO_COMPLETION).error or "")
    if names_of is None:
        texts["key"] = [
            "\n".join(key.removeprefix(prefix) for key in keys.split("\n")) for keys in texts["key"]
        ]
    values = _ValueColumn(table)
    for at in range(0, len(table), BATCH_SIZE):
        values.add(table[at : at + BATCH_SIZE])
    encoded["value"] = values.compressor.text()
    return Operations(count=len(pairs), timed=timed, names=texts, columns=encoded)


def _number_columns(table: OperationTable, *, timed: bool) -> Iterator[tuple[str, str]]:
    """Yield the names and the packed content of the columns that have no dictionary."""
    unit = 1000 if timed else 1
    starts = array("q", [0])
    for batch in _batches(table.column("began" if timed else "call")):
        starts.frombytes(_int64_bytes([time // unit for time in batch]))
    # Keep invocation times monotonic even if the clock was set back, so that their deltas are
    # never negative.
    calls = _core.running_max(starts)[1:]
    yield "call", _pack_numbers(_delta_encode(calls))
    took, ends = array("q"), table.column("ended" if timed else "ret")
    for call_batch, end_batch in zip(_batches(calls), _batches(ends), strict=True):
        latencies = [
            0 if end == OPEN else latency + 1 if (latency := end // unit - call) > 0 else 1
            for call, end in zip(call_batch, end_batch, strict=True)
        ]
        took.frombytes(_int64_bytes(latencies))
    yield "took", _pack_numbers(memoryview(took))
    yield "index", _pack_numbers(_delta_encode(table.column("call")))
    outcomes, column = table.encode(lambda p: OUTCOMES[p.type])
    yield "outcome", _pack_numbers(_core.take(array("q", outcomes), column))


def _batches(column: memoryview) -> Iterator[list[int]]:
    return (column[at : at + BATCH_SIZE].tolist() for at in range(0, len(column), BATCH_SIZE))


def _int64_bytes(numbers: list[int]) -> bytes:
    return struct.pack(f"{len(numbers)}q", *numbers)  # faster than the conversion of `array`


def _joined_keys(invoke: Op, keys_of: Callable[[Op], Sequence[str]]) -> str:
    """Return an operation's keys separated by newlines, or "" if they cannot be determined."""
    try:
        keys = keys_of(invoke)
        return keys[0] if len(keys) == 1 else "\n".join(dict.fromkeys(keys))
    # A recorded application may send malformed commands, whose keys cannot be extracted.
    except TypeError, ValueError, LookupError, AttributeError:
        return ""


def _delta_encode(numbers: memoryview) -> memoryview:
    """Delta-encode numbers: return the first, then the difference between neighbours."""
    return _core.subtract(numbers, bytes(numbers.itemsize) + numbers)


def _pack_numbers(numbers: memoryview) -> str:
    """Return the numbers `packed` in the narrowest array type that holds them.

    JavaScript's numbers include no 64-bit integers, so the widest type is a double.
    """
    largest = _core.running_max(numbers)[-1] if numbers else 0
    for kind in ("B", "H", "I"):
        if largest >> 8 * array(kind).itemsize == 0:
            parts = numbers.cast("B").cast(kind)
            # on a little-endian machine, this picks the low bytes of each number
            return packed(parts[:: numbers.itemsize // parts.itemsize].tobytes())
    return packed(array("d", numbers).tobytes())


class _ValueColumn:
    """Encodes the values of a report's operations as JSON lines; see `Operations`."""

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self.compressor = Compressor()
        self._max_line_bytes = min(MAX_VALUE_BYTES, MAX_TOTAL_VALUE_BYTES // max(1, len(pairs)))
        self._encode = msgspec.json.Encoder(enc_hook=str).encode_lines
        # Either all values are [key, value] pairs or none is. The key has its own column.
        self._keyed = all(_is_keyed(p.invoke.value) for p in pairs[:BATCH_SIZE])

    def add(self, batch: OperationTable) -> None:
        """Add each operation's value: the completion's if it is ok, else the invocation's."""
        if self._keyed and isinstance(batch.source, ScannedRows):
            plain = batch.source.text.plain_values(batch.rows, self._max_line_bytes)
            if plain is not None:
                self.compressor.add(conceal_json(plain))
                return
        values = [pair.value for pair in batch]
        if self._keyed:
            values = [value[1] if _is_keyed(value) else value for value in values]
        try:
            text = self._encode(values)
        except UnicodeEncodeError:  # lone surrogates
            text = b"".join(_encode_lenient(value) + b"\n" for value in values)
        # Compression would hide a secret from the page's writer, and truncation would split it.
        if (concealed := conceal_json(text)) != text:
            text, values = concealed, map_strings(values, conceal)
        lines = text.split(b"\n")
        changed = False
        # Fast path: no NaN or infinity was encoded as null, and no value needs to be truncated.
        needs_no_fixing = (
            text.count(b"null") == values.count(None)
            and max(map(len, lines)) <= self._max_line_bytes
        )
        for i, line in enumerate(() if needs_no_fixing else lines[:-1]):
            if b"null" in line and values[i] is not None and _has_non_finite(values[i]):
                lines[i], changed = _encode_lenient(values[i]), True
            if len(line) > self._max_line_bytes:
                lines[i] = _truncated_line(line, self._max_line_bytes, batch[i], values[i])
                changed = True
        self.compressor.add(b"\n".join(lines) if changed else text)


def _is_keyed(value: Any) -> bool:
    return type(value) is list and len(value) == 2 and type(value[0]) is not list


def _encode_lenient(value: Any) -> bytes:
    """Encode a value that strict JSON cannot hold, such as NaN, in JavaScript's syntax."""
    return json.dumps(value, default=str).encode()


def _has_non_finite(value: Any) -> bool:
    """Return whether a value contains NaN or infinity, which `msgspec` encodes as null."""
    if isinstance(value, dict):
        return any(map(_has_non_finite, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_non_finite, value))
    return isinstance(value, float) and not math.isfinite(value)


def _truncated_line(line: bytes, longest: int, pair: Pair, value: Any) -> bytes:
    """Return the line for a truncated value: a summary, a prefix and the full size."""
    summary = label({"f": pair.invoke.f, "value": value, "outcome": pair.type})
    begins = line[:longest].decode(errors="ignore")
    fields = {"words": summary[:MAX_SUMMARY_CHARS], "begins": begins, "bytes": len(line)}
    return "…".encode() + json.dumps(fields).encode()
