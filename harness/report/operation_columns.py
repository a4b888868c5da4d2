"""Packs all client operations into compressed columns, so that a page can hold a million.

A column is an array of integers or, for `value`, JSON lines. Each column is deflated, which
browsers can undo natively, and base64-encoded. An HTML row per operation would take a gigabyte, and
a minute to render. Repeated strings, such as client names, are dictionary-encoded in `names`. Times
are delta-encoded, because small numbers compress well.

Columns are built with functions that loop in C: a Python loop over a million operations would take
longer than the rest of the report.
"""

from __future__ import annotations

import binascii
import json
import math
import zlib
from array import array
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from operator import sub
from typing import Any

import msgspec

from harness.history.operations import Op, Pair
from harness.report.drawings.bars import label

MAX_VALUE_BYTES = 2000  # longer values are truncated
# each value is also limited to this total divided by the number of operations
MAX_TOTAL_VALUE_BYTES = 1 << 28
MAX_SUMMARY_CHARS = 200  # limits the summary that replaces a truncated value
BATCH_SIZE = 2000  # operations are processed in batches that fit into the CPU cache
OUTCOMES = {"ok": 0, "fail": 1, "info": 2}
DEFLATE_LEVEL = 4  # level 6 takes twice as long for 5 % less output
NO_COMPLETION = Op(-1, -1, "info", -1, "")  # placeholder for a missing completion


class Operations(msgspec.Struct, kw_only=True):
    """The client operations in invocation order, as columns.

    Attributes:
        timed: Whether times are µs since the clients started; otherwise they are history indices.
        names: For each dictionary-encoded column, the strings that its numbers stand for. In `key`,
            several keys are separated by newlines.
        columns: The packed columns, by name.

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


class _DictionaryColumn:
    """A dictionary-encoded column: each value is stored as its index in `names`."""

    def __init__(self) -> None:
        self.column = array("I")
        self._numbers: dict[object, int] = {}

    def add(self, values: Sequence[object]) -> None:
        numbers = self._numbers
        for value in dict.fromkeys(values):
            numbers.setdefault(value, len(numbers))
        self.column.fromlist(list(map(numbers.__getitem__, values)))

    @property
    def names(self) -> list[str]:
        return list(map(str, self._numbers))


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
    names = {
        name: _DictionaryColumn() for name in ("process", "f", "key", "stored", "node", "error")
    }
    numbers = {name: array("q") for name in ("call", "took", "index", "outcome")}
    values = _ValueColumn(pairs)
    last = 0
    for at in range(0, len(pairs), BATCH_SIZE):
        invokes = [p.invoke for p in pairs[at : at + BATCH_SIZE]]
        dones = [p.done or NO_COMPLETION for p in pairs[at : at + BATCH_SIZE]]
        # Keep invocation times monotonic even if the clock was set back, so that their deltas are
        # never negative.
        calls = list(accumulate(_times_or_indices(invokes, timed=timed), max, initial=last))[1:]
        last = calls[-1]
        numbers["call"].fromlist(calls)
        numbers["took"].fromlist(
            [
                0 if done is NO_COMPLETION else end - call + 1 if end > call else 1
                for done, call, end in zip(
                    dones, calls, _times_or_indices(dones, timed=timed), strict=True
                )
            ]
        )
        numbers["index"].fromlist([invoke.index for invoke in invokes])
        numbers["outcome"].fromlist([OUTCOMES[done.type] for done in dones])
        names["process"].add([invoke.process for invoke in invokes])
        names["f"].add([invoke.f for invoke in invokes])
        stored = _key_column(invokes, keys_of)
        names["key"].add(stored if names_of is None else _key_column(invokes, names_of))
        names["stored"].add([""] * len(invokes) if names_of is None else stored)
        names["node"].add([done.node or "" for done in dones])
        names["error"].add([done.error or "" for done in dones])
        values.add(invokes, dones)
    columns = {
        "call": _delta_encode(numbers["call"]),
        "took": numbers["took"],
        "index": _delta_encode(numbers["index"]),
        "outcome": numbers["outcome"],
        **{name: each.column for name, each in names.items()},
    }
    texts = {name: each.names for name, each in names.items()}
    if names_of is None:
        texts["key"] = [
            "\n".join(key.removeprefix(prefix) for key in keys.split("\n")) for keys in texts["key"]
        ]
    encoded = {name: packed(_to_narrowest_array(each).tobytes()) for name, each in columns.items()}
    encoded["value"] = values.compressor.text()
    return Operations(count=len(pairs), timed=timed, names=texts, columns=encoded)


def _times_or_indices(ops: Iterable[Op], *, timed: bool) -> list[int]:
    return [op.time // 1000 for op in ops] if timed else [op.index for op in ops]


def _key_column(invokes: Sequence[Op], keys_of: Callable[[Op], Sequence[str]]) -> list[str]:
    try:
        return [key for (key,) in map(keys_of, invokes)]  # fast path: exactly one key each
    except (TypeError, ValueError, LookupError, AttributeError):
        return [_joined_keys(invoke, keys_of) for invoke in invokes]


def _joined_keys(invoke: Op, keys_of: Callable[[Op], Sequence[str]]) -> str:
    """Return an operation's keys separated by newlines, or "" if they cannot be determined."""
    try:
        keys = keys_of(invoke)
        return keys[0] if len(keys) == 1 else "\n".join(dict.fromkeys(keys))
    # A recorded application may send malformed commands, whose keys cannot be extracted.
    except (TypeError, ValueError, LookupError, AttributeError):
        return ""


def _delta_encode(numbers: array[int]) -> array[int]:
    """Delta-encode numbers: return the first, then the difference between neighbours."""
    return array("q", [*numbers[:1], *map(sub, numbers[1:], numbers)])


def _to_narrowest_array(numbers: array[int]) -> array[Any]:
    """Return the numbers in the narrowest array type that holds them.

    JavaScript's numbers include no 64-bit integers, so the widest type is a double.
    """
    largest = max(numbers, default=0)
    for kind in "BHI":
        parts = array(kind, numbers.tobytes())
        if largest >> 8 * parts.itemsize == 0:
            # on a little-endian machine, this picks the low bytes of each number
            return parts[:: numbers.itemsize // parts.itemsize]
    return array("d", numbers)


class _ValueColumn:
    """Encodes the values of a report's operations as JSON lines; see `Operations`."""

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self.compressor = Compressor()
        self._max_line_bytes = min(MAX_VALUE_BYTES, MAX_TOTAL_VALUE_BYTES // max(1, len(pairs)))
        self._encode = msgspec.json.Encoder(enc_hook=str).encode_lines
        # Either all values are [key, value] pairs or none is. The key has its own column.
        self._keyed = all(_is_keyed(p.invoke.value) for p in pairs[:BATCH_SIZE])

    def add(self, invokes: Sequence[Op], dones: Sequence[Op]) -> None:
        """Add each operation's value: the completion's if it is ok, else the invocation's."""
        values = [
            done.value if done.type == "ok" else invoke.value
            for invoke, done in zip(invokes, dones, strict=True)
        ]
        if self._keyed:
            values = [value[1] if _is_keyed(value) else value for value in values]
        try:
            text = self._encode(values)
        except UnicodeEncodeError:  # lone surrogates
            text = b"".join(_encode_lenient(value) + b"\n" for value in values)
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
                lines[i] = _truncated_line(
                    line, self._max_line_bytes, invokes[i], dones[i], values[i]
                )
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


def _truncated_line(line: bytes, longest: int, invoke: Op, done: Op, value: Any) -> bytes:
    """Return the line for a truncated value: a summary, a prefix and the full size."""
    summary = label({"f": invoke.f, "value": value, "outcome": done.type})
    begins = line[:longest].decode(errors="ignore")
    fields = {"words": summary[:MAX_SUMMARY_CHARS], "begins": begins, "bytes": len(line)}
    return "…".encode() + json.dumps(fields).encode()
