"""Finds a value that a read of a counterexample must not have: one that it has twice, or one that
nobody had written successfully."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from harness.checkers.accesses import INSERTS, READS
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_history import KeyHistory, as_text, end
from harness.history import Pair
from harness.history.columns import OPEN, freeze

MAX_DUPLICATES_TRIED: Final = 20  # each takes a pass over the history


class Duplicate(NamedTuple):
    """`wrong` returned a value `times` times, although only `first` inserted it."""

    first: Entry
    wrong: Entry
    part: Any
    value: Any
    times: int


class Unwritten(NamedTuple):
    """A value that a read returned although no write of it had begun, other than ones that failed.
    `write`: a failed write, else the first write after the read, if there is any."""

    value: Any
    is_element: bool
    write: Pair | None


def duplicate(history: KeyHistory, core: Sequence[Entry]) -> Duplicate | None:
    """Return an element that a read has several times although it was inserted once."""
    repeated = (
        (wrong, seen.part, value, times)
        for wrong in reversed(core)
        for seen in (history.accesses(wrong) if end(wrong) != OPEN else ())
        if seen.read and seen.collection
        for value, times in Counter(map(freeze, _elements(history, seen.value))).items()
        if times > 1
    )
    for wrong, part, value, times in islice(repeated, MAX_DUPLICATES_TRIED):
        writers = history.writers(part, value, wrong)
        if len(writers) == 1 and (not history.is_text or writers[0].f in INSERTS):
            return Duplicate(writers[0], wrong, part, value, times)
    return None


def unwritten(history: KeyHistory, core: Sequence[Entry], read: Entry) -> Unwritten | None:
    """Return a value of a read that no write explains, if there is one."""
    seen = next(history.accesses(read), None)
    if seen is None or read.f not in READS or seen.part is not None or end(read) == OPEN:
        return None
    if seen.collection and not history.is_text:  # the elements that the core has kept
        kept = frozenset(read.value if isinstance(read.value, tuple) else ())
        values = [each for each in seen.value if freeze(each) in kept]
    else:  # a sum or a token is not written by anybody
        values = [seen.value] if history.is_register or history.is_text else []
    explained = {value for e in core for _, value in history.writes(e)}
    values = [v for v in values if freeze(v) not in explained and not _is_initial(history, v)]
    if not values:
        return None
    writes: dict[Hashable, list[Pair]] = {}
    for pair in history.attempts():
        for _, value in history.writes(
            Entry(pair.invoke.f, None, False, 0, OPEN, pair, read.keyed)
        ):
            writes.setdefault(value, []).append(pair)
    if isinstance(history.initial, str):  # of a text, which may consist of several writes
        failed = (pair for pair in history.attempts() if pair.type == "fail")
        tried = [as_text(p.invoke.value[1] if read.keyed else p.invoke.value) for p in failed]
        text = as_text(seen.value)
        appends = any(pair.invoke.f in INSERTS for pair in history.attempts())
        count, pieces = _compositions(text, [*_written(history), *tried] if appends else ())
        if count > 1:
            return None
        values = [each for each in pieces if each != history.initial] if count else [seen.value]
        writes = {as_text(value): its for value, its in writes.items()}
    for value in values:
        its = writes.get(freeze(value), [])
        in_time = [pair for pair in its if pair.invoke.index < end(read)]
        if all(pair.type == "fail" for pair in in_time):
            return Unwritten(
                value, as_text(value) != as_text(seen.value), next(iter(in_time or its), None)
            )
    return None


def _is_initial(history: KeyHistory, value: Any) -> bool:
    initial = history.initial
    if isinstance(initial, tuple | frozenset) and not history.is_register:
        return freeze(value) in initial
    return value is None or as_text(freeze(value)) == as_text(initial)


def _elements(history: KeyHistory, value: Any) -> Sequence[Any]:
    """Return the elements of a list, or the writes that a text consists of unambiguously."""
    if not history.is_text:
        return list(value)
    count, pieces = _compositions(value, _written(history))
    return pieces if count == 1 else []


def _written(history: KeyHistory) -> list[str]:
    return [history.initial, *(as_text(e.value) for e in history.entries if e.f not in READS)]


def _compositions(text: str, strings: Iterable[str]) -> tuple[int, list[str]]:
    """Return in how many ways (2: several) some strings make up a text, and one of these ways."""
    usable = set(strings) - {""}
    lengths = sorted({len(each) for each in usable})
    ways, last = [1] + [0] * len(text), [0] * (len(text) + 1)  # by the length of a prefix
    for begin in (i for i in range(len(text)) if ways[i]):
        for stop in (begin + n for n in lengths if begin + n <= len(text)):
            if text[begin:stop] in usable:
                ways[stop], last[stop] = min(2, ways[stop] + ways[begin]), begin
    pieces, stop = [], len(text) if ways[-1] else 0
    while stop:
        pieces.append(text[last[stop] : stop])
        stop = last[stop]
    return ways[-1], pieces[::-1]
