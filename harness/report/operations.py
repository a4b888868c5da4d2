"""All operations of clients as columns, packed so that a page can hold a million of them.

A column is an array of integers or, of `value`, lines of JSON; each is deflated, which browsers
undo by themselves, and written in base 64. A row of HTML for each operation would take a gigabyte,
and a minute to draw. What repeats, such as names of clients, is numbered in `names`; times are
differences, which are small and so deflate well.

Every column is made by functions that loop in C, as a loop in Python over a million operations
takes longer than all the rest.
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

LONGEST = 2000  # bytes of a value; of longer ones the page has the beginning
ALL = 1 << 28  # bytes of all values, if none were longer than their share
WORDS = 200  # characters of a long value in words
PART = 2000  # operations that are looked at together, while the processor has them at hand
OUTCOMES = {"ok": 0, "fail": 1, "info": 2}
LEVEL = 4  # of deflate: 6 takes twice as long for 5 % less
OPEN = Op(-1, -1, "info", -1, "")  # stands for the completion that an operation does not have


class Operations(msgspec.Struct, kw_only=True):
    """The operations of clients, in order of invocation.

    `count`: how many. `timed`: times are µs since the clients began, else positions in the history.
    `names`: by column, the texts that its numbers stand for; of `key` several keys are separated by
    line breaks. `columns`: `call`, when an operation began, as the difference to the one before;
    `took`, one more than the time until its completion, or 0 without one; `index`, the position of
    its invocation in the history, as a difference; `outcome`: 0 ok, 1 fail, 2 unknown; `process`,
    `f`, `key`, `stored` (the name of the key on the server, if `key` is another), `node`, which
    answered, and `error`, by number; `value`, a line of JSON each, or of a long one `…` and a JSON
    object: `words`, what was done, `begins`, its first characters, and the number of its
    `bytes`."""

    count: int
    timed: bool
    names: dict[str, list[str]]
    columns: dict[str, str]


class Packing:
    """Data as a page unpacks it: deflated, in base 64."""

    def __init__(self) -> None:
        self._deflate = zlib.compressobj(LEVEL)
        self._parts: list[bytes] = []

    def add(self, data: bytes) -> None:
        self._parts.append(self._deflate.compress(data))

    def text(self) -> str:
        """Return the whole, after which nothing can be added."""
        whole = b"".join([*self._parts, self._deflate.flush()])
        return binascii.b2a_base64(whole, newline=False).decode("ascii")


def packed(data: bytes) -> str:
    packing = Packing()
    packing.add(data)
    return packing.text()


class _Names:
    """A column of what repeats: each value by its number in `names`."""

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
    """Return the operations as columns. `keys_of`: returns the keys that an operation uses on the
    server. `names_of`: returns the names that the rest of the page uses for these keys. Without it,
    the names are those on the server without their `prefix`."""
    names = {name: _Names() for name in ("process", "f", "key", "stored", "node", "error")}
    numbers = {name: array("q") for name in ("call", "took", "index", "outcome")}
    values = _Values(pairs)
    last = 0
    for at in range(0, len(pairs), PART):
        invokes = [p.invoke for p in pairs[at : at + PART]]
        dones = [p.done or OPEN for p in pairs[at : at + PART]]
        # A clock may have been set back.
        calls = list(accumulate(_times(invokes, timed=timed), max, initial=last))[1:]
        last = calls[-1]
        numbers["call"].fromlist(calls)
        numbers["took"].fromlist(
            [
                0 if done is OPEN else end - call + 1 if end > call else 1
                for done, call, end in zip(dones, calls, _times(dones, timed=timed), strict=True)
            ]
        )
        numbers["index"].fromlist([invoke.index for invoke in invokes])
        numbers["outcome"].fromlist([OUTCOMES[done.type] for done in dones])
        names["process"].add([invoke.process for invoke in invokes])
        names["f"].add([invoke.f for invoke in invokes])
        stored = _keys_of_all(invokes, keys_of)
        names["key"].add(stored if names_of is None else _keys_of_all(invokes, names_of))
        names["stored"].add([""] * len(invokes) if names_of is None else stored)
        names["node"].add([done.node or "" for done in dones])
        names["error"].add([done.error or "" for done in dones])
        values.add(invokes, dones)
    columns = {
        "call": _differences(numbers["call"]),
        "took": numbers["took"],
        "index": _differences(numbers["index"]),
        "outcome": numbers["outcome"],
        **{name: each.column for name, each in names.items()},
    }
    texts = {name: each.names for name, each in names.items()}
    if names_of is None:
        texts["key"] = [
            "\n".join(key.removeprefix(prefix) for key in keys.split("\n")) for keys in texts["key"]
        ]
    return Operations(
        count=len(pairs),
        timed=timed,
        names=texts,
        columns={
            **{name: packed(_narrow(column).tobytes()) for name, column in columns.items()},
            "value": values.packing.text(),
        },
    )


def _times(ops: Iterable[Op], *, timed: bool) -> list[int]:
    return [op.time // 1000 for op in ops] if timed else [op.index for op in ops]


def _keys_of_all(invokes: Sequence[Op], keys_of: Callable[[Op], Sequence[str]]) -> list[str]:
    try:
        return [key for (key,) in map(keys_of, invokes)]  # most have one
    except (TypeError, ValueError, LookupError, AttributeError):
        return [_keys(invoke, keys_of) for invoke in invokes]


def _keys(invoke: Op, keys_of: Callable[[Op], Sequence[str]]) -> str:
    try:
        keys = keys_of(invoke)
        return keys[0] if len(keys) == 1 else "\n".join(dict.fromkeys(keys))
    except (TypeError, ValueError, LookupError, AttributeError):  # what an application sent
        return ""


def _differences(numbers: array[int]) -> array[int]:
    """Return the first number, and by how much each other one is larger than the one before."""
    return array("q", [*numbers[:1], *map(sub, numbers[1:], numbers)])


def _narrow(numbers: array[int]) -> array[Any]:
    """Return numbers as the narrowest array that holds them; JavaScript has no integers of 64 bits
    among its numbers, so the widest one is of floats."""
    most = max(numbers, default=0)
    for kind in "BHI":
        parts = array(kind, numbers.tobytes())
        if most >> 8 * parts.itemsize == 0:
            return parts[:: numbers.itemsize // parts.itemsize]  # the lowest comes first
    return array("d", numbers)


class _Values:
    """The values of operations as lines of JSON, see `Operations`."""

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self.packing = Packing()
        self._longest = min(LONGEST, ALL // max(1, len(pairs)))
        self._encode = msgspec.json.Encoder(enc_hook=str).encode_lines
        # Values are [key, value] all or none, and the key has a column.
        self._keyed = all(_is_keyed(p.invoke.value) for p in pairs[:PART])

    def add(self, invokes: Sequence[Op], dones: Sequence[Op]) -> None:
        """Add what was done by each operation: its answer, or what it asked."""
        values = [
            done.value if done.type == "ok" else invoke.value
            for invoke, done in zip(invokes, dones, strict=True)
        ]
        if self._keyed:
            values = [value[1] if _is_keyed(value) else value for value in values]
        try:
            text = self._encode(values)
        except UnicodeEncodeError:  # halves of characters
            text = b"".join(_exact(value) + b"\n" for value in values)
        lines = text.split(b"\n")
        changed = False
        usual = text.count(b"null") == values.count(None) and max(map(len, lines)) <= self._longest
        for i, line in enumerate(() if usual else lines[:-1]):
            if b"null" in line and values[i] is not None and _has_no_json(values[i]):
                lines[i], changed = _exact(values[i]), True
            if len(line) > self._longest:
                lines[i] = _cut(line, self._longest, invokes[i], dones[i], values[i])
                changed = True
        self.packing.add(b"\n".join(lines) if changed else text)


def _is_keyed(value: Any) -> bool:
    return type(value) is list and len(value) == 2 and type(value[0]) is not list


def _exact(value: Any) -> bytes:
    """Return a value with what JSON lacks, as Python and JavaScript write it."""
    return json.dumps(value, default=str).encode()


def _has_no_json(value: Any) -> bool:
    """Return whether a value contains a number that JSON lacks, of which `msgspec` makes null."""
    if isinstance(value, dict):
        return any(map(_has_no_json, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_no_json, value))
    return isinstance(value, float) and not math.isfinite(value)


def _cut(line: bytes, longest: int, invoke: Op, done: Op, value: Any) -> bytes:
    """Return the line of a long value: what it says in words, and its beginning."""
    words = label({"f": invoke.f, "value": value, "outcome": done.type})
    begins = line[:longest].decode(errors="ignore")
    told = {"words": words[:WORDS], "begins": begins, "bytes": len(line)}
    return "…".encode() + json.dumps(told).encode()
