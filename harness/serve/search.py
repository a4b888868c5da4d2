"""Searches the histories of runs for a key or value, within a time limit."""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from harness.history.operations import NEMESIS
from harness.results.listing import Entry

TIME_LIMIT_S: Final = 2.0
CHUNK_BYTES: Final = 1 << 22


class SearchResult(NamedTuple):
    """The result of a search.

    Attributes:
        entries: The runs whose histories contain the text.
        searched: The number of runs searched before the time limit.
        runs: The total number of runs.
    """

    entries: list[Entry]
    searched: int
    runs: int


def search_histories(
    folder: Path, runs: Sequence[Entry], text: str, seconds: float = TIME_LIMIT_S
) -> SearchResult:
    """Find the runs that have `text` among their keys and values.

    The search is case-sensitive, and a number must match in full: 7 does not match 17.
    """
    deadline = time.monotonic() + seconds
    literal = json.dumps(text, ensure_ascii=False)[1:-1].encode()
    template = rb"(?<!\d)%b(?!\d)" if text.isdecimal() else b"%b"
    pattern = re.compile(template % re.escape(literal))
    found: list[Entry] = []
    for number, run in enumerate(runs):
        matched = _history_contains(folder / run.path / "history.jsonl", literal, pattern, deadline)
        if matched is None:
            return SearchResult(found, number, len(runs))
        if matched:
            found.append(run)
    return SearchResult(found, len(runs), len(runs))


class _SearchedFields(msgspec.Struct):
    """The fields of a history line that a search inspects."""

    process: int | str = NEMESIS
    value: msgspec.Raw = msgspec.Raw(b"")


_decoder = msgspec.json.Decoder(_SearchedFields)


def _history_contains(
    history: Path, literal: bytes, pattern: re.Pattern[bytes], deadline: float
) -> bool | None:
    """Return whether any operation's value matches `pattern`; None if the deadline passes.

    Args:
        literal: Bytes that occur in every matching line. Only lines that contain them are decoded.
    """
    with contextlib.suppress(OSError, msgspec.MsgspecError), history.open("rb") as file:
        while block := file.read(CHUNK_BYTES) + file.readline():
            if time.monotonic() > deadline:
                return None
            at = block.find(literal)
            while at >= 0:
                begin, end = block.rfind(b"\n", 0, at) + 1, block.find(b"\n", at)
                if end < 0:  # the last line is incomplete
                    break
                line = _decoder.decode(block[begin:end])
                if line.process != NEMESIS and pattern.search(line.value):
                    return True
                at = block.find(literal, end)
    return False
