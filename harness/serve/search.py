"""Searches the histories of runs for keys and values, within a time limit."""

import contextlib
import json
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from harness.history.operations import NEMESIS, Op
from harness.results.listing import Entry
from harness.wording.names import key_name, key_names, key_number

TIME_LIMIT_S: Final = 2.0
CHUNK_BYTES: Final = 1 << 22
_KEY_PREFIX: Final = re.compile(r"key |k(?=\d+$)", re.IGNORECASE)  # as in `key 0` and `GET k0`


class SearchResult(NamedTuple):
    """The result of a search.

    Attributes:
        filters: For the path of each run that matched, the parameters with which its report shows
            the matching operations.
        searched: The number of runs searched before the time limit.
        runs: The total number of runs.
    """

    filters: dict[str, dict[str, str]]
    searched: int
    runs: int


class _Reading:
    """One way to understand the terms of a search: as a key, if any, and parts of a value.

    Attributes:
        literal: Bytes that occur in every matching line. Only lines that contain them are decoded.
        filters: The same reading as parameters of a report's table of operations.
    """

    def __init__(self, values: Sequence[str], key: str = "", literal: bytes = b"") -> None:
        self._key = key
        literals = [_as_json(value)[1:-1] for value in values]
        self._patterns = [
            re.compile((rb"(?<!\d)%b(?!\d)" if each.isdigit() else b"%b") % re.escape(each))
            for each in literals
        ]
        self.literal = literal or max(literals, key=len)
        filters = {"key": key, "search": " ".join(values)}
        self.filters = {name: text for name, text in filters.items() if text}

    def matches(self, op: Op) -> bool:
        if op.process == NEMESIS:
            return False
        names = key_names(op)
        if self._key and not any(self._key in (name, name.partition("/")[0]) for name in names):
            return False
        text = msgspec.json.encode(op.value[1] if names else op.value)
        return all(pattern.search(text) for pattern in self._patterns)


def search_histories(
    folder: Path, runs: Sequence[Entry], terms: Sequence[str], seconds: float = TIME_LIMIT_S
) -> SearchResult:
    """Find the runs in which one operation has all `terms` as its key or within its value.

    The search is case-sensitive, and a number must match in full: 7 does not match 17.
    """
    deadline = time.monotonic() + seconds
    readings = [*_readings(terms)]
    filters: dict[str, dict[str, str]] = {}
    for number, run in enumerate(runs):
        for reading in readings:
            matched = _history_contains(folder / run.path / "history.jsonl", reading, deadline)
            if matched is None:
                return SearchResult(filters, number, len(runs))
            if matched:
                filters[run.path] = reading.filters
                break
    return SearchResult(filters, len(runs), len(runs))


def _readings(terms: Sequence[str]) -> Iterator[_Reading]:
    """Yield the readings of a search, the most likely first.

    A bare number is more likely a value, since reports write a key as `k7` or `key 7`.
    """
    yield from _readings_with_key(terms, [term for term in terms if not term.isdecimal()])
    yield _Reading(terms)
    yield from _readings_with_key(terms, [term for term in terms if term.isdecimal()])


def _readings_with_key(terms: Sequence[str], candidates: Sequence[str]) -> Iterator[_Reading]:
    for term in candidates:
        values = [each for each in terms if each != term]
        prefix = _KEY_PREFIX.match(term)
        name = term[prefix.end() :] if prefix else term
        group, slash, inner = name.partition("/")  # `4/1` is the key 1 of the transactions on 4
        if (number := key_number(group)) is not None:
            yield _Reading(values, key_name(number) + slash + inner, b"[%d," % number)
        verbatim = name if " " in term else term  # an application's own key may be `k0`
        yield _Reading(values, verbatim, b"[%b," % _as_json(verbatim))


def _as_json(text: str) -> bytes:
    return json.dumps(text, ensure_ascii=False).encode()


_decoder = msgspec.json.Decoder(Op)


def _history_contains(history: Path, reading: _Reading, deadline: float) -> bool | None:
    """Return whether any operation matches; None if the deadline passes."""
    with contextlib.suppress(OSError, msgspec.MsgspecError), history.open("rb") as file:
        while block := file.read(CHUNK_BYTES) + file.readline():
            if time.monotonic() > deadline:
                return None
            at = block.find(reading.literal)
            while at >= 0:
                begin, end = block.rfind(b"\n", 0, at) + 1, block.find(b"\n", at)
                if end < 0:  # the last line is incomplete
                    break
                if reading.matches(_decoder.decode(block[begin:end])):
                    return True
                at = block.find(reading.literal, end)
    return False
