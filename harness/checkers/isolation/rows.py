"""Transactions that delete keys, or select them by ranges.

Who finds nothing may have seen any of several versions. The core tries them all. The judge that
explains knows one version for each read, so such reads are left out for it, and all others are told
in the steps that it knows.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from harness.checkers.isolation import sentences
from harness.checkers.isolation.judge import Judged
from harness.checkers.isolation.observed import Transaction, plain_value
from harness.checkers.isolation.selects import ALL, Between, Step
from harness.history.columns import Marker
from harness.models.initial import initial_of

Contradicts = Callable[[Sequence[Transaction]], bool]  # whether transactions break a level


class Rows:
    """The rows of some transactions, of which none is missing that wrote what they read."""

    def __init__(self, transactions: Sequence[Transaction], initial: Hashable) -> None:
        """`initial`: what keys begin with. Raises ValueError where they can't be missing, and where
        a select found a list."""
        self.transactions = transactions
        for t in transactions if initial is not None else ():
            if any(
                what == "select" or (what == "w" and value is None) for what, _, value in t.steps
            ):
                raise ValueError(
                    "delete and select steps are not supported when keys have an initial value "
                    f"({initial}): see {t.name}"
                )
        lists = {key for t in transactions for what, key, _ in t.steps if what == "append"}
        for t in transactions if lists else ():
            for key in (key for what, _, rows in t.steps if what == "select" for key, _ in rows):
                if key in lists:
                    raise ValueError(
                        f"a select step returned the list {key!r}, but select supports only "
                        f"registers: see {t.name}"
                    )
        # Keys of which an empty list that was read is no other word for nil.
        self._empty = lists | {
            key for t in transactions if not t.aborted for what, key, value in t.steps
            if what == "w" and value == ()
        }  # fmt: skip
        self._initial = initial
        self._values: dict[Hashable, list[Any]] = {}  # that others may have read, by key
        for t in transactions:
            for key, value in () if t.aborted else _written(t).items():
                self._values.setdefault(key, []).append(value)

    def definite(self, *, items: bool) -> list[Transaction]:
        """Return the transactions with the reads that may have seen one version only. `items`: what
        selects did not find does not count."""
        made = []
        for t in self.transactions:
            steps = tuple(self._steps(t, items=items))
            same = steps == t.steps
            made.append(t if same else replace(t, steps=steps, recorded=t.recorded or t.steps))
        return made

    def unexplained(self, contradicts: Contradicts) -> Judged | None:
        """Return what no order explains, if some of it is that keys were not found."""
        its = _fewest(self.transactions, contradicts)
        missed = [each for t in its for each in _missed(t, its)]
        found = [(t, *each) for t in its for each in _found(t)]
        if not missed:
            return None
        reads = [*((t, key, None) for t, key, *_ in missed), *found]
        keys = {key for _, key, _ in reads}
        shown = [t.began for t in its if not keys.isdisjoint(_written(t))]
        shown += [t.began for t, _, _ in reads]
        return Judged(
            False,
            sentences.missed(missed, found),
            operations=sorted({*shown}),
            reads=[
                {"operation": t.began, "key": key, "value": plain_value(value)}
                for t, key, value in reads
            ],
        )

    def _steps(self, t: Transaction, *, items: bool) -> Iterator[Step]:
        """Yield the steps that may have seen one version only."""
        own: dict[Hashable, Any] = {}
        for what, key, value in t.steps:
            if what == "select":
                rows = dict(value)
                yield from (("r", k, v) for k, v in rows.items())
                for each in () if items else self._values:
                    if key.has_key(each) and each not in rows:
                        yield from self._nothing(each, key.values, own)
            elif what == "r" and self._is_nil(key, value):
                yield from self._nothing(key, ALL, own)
            elif what == "w" and value is None:
                own[key] = None
                yield what, key, Marker("nil")  # each delete is a version of its own
            else:
                if what == "w":
                    own[key] = value
                yield what, key, value

    def _is_nil(self, key: Hashable, seen: Any) -> bool:
        is_empty = seen == () and key not in self._empty
        return seen is None or (is_empty and initial_of(self._initial, key) is None)

    def _nothing(self, key: Hashable, where: Between, own: dict[Hashable, Any]) -> Iterator[Step]:
        """Yield a read of the initial state, unless some version has no such value."""
        known = [own[key]] if key in own else self._values.get(key, ())
        if all(map(where.has, known)):
            yield "r", key, None


def _fewest(transactions: Sequence[Transaction], contradicts: Contradicts) -> list[Transaction]:
    """Return transactions without the reads that a contradiction does not need, and then without
    what nobody has read."""
    its = [replace(t, recorded=()) for t in transactions]

    def holds(places: Collection[tuple[int, int]]) -> bool:
        return contradicts([_recorded(t) for t in _without(its, places)])

    if not holds(()):
        return its
    for kinds in (("r", "select"), ("w",)):
        seen = {(key, value) for t in its for key, value in _found(t)}
        left = [
            (i, j)
            for i, t in enumerate(its)
            for j, (what, key, value) in enumerate(t.steps)
            if what in kinds and (what != "w" or (value is not None and (key, value) not in seen))
        ]
        gone: set[tuple[int, int]] = set()
        size = len(left)
        while size:
            for at in range(len(left) - size, -1, -size):
                some = left[at : at + size]
                if holds(gone.union(some)):
                    gone.update(some)
                    del left[at : at + size]
            size //= 2
        its = _without(its, gone)
    return its


def _without(
    transactions: Sequence[Transaction], places: Collection[tuple[int, int]]
) -> list[Transaction]:
    """Return transactions without some steps. `places`: (transaction, step)."""
    return [
        replace(t, steps=tuple(step for j, step in enumerate(t.steps) if (i, j) not in places))
        for i, t in enumerate(transactions)
    ]


def _recorded(t: Transaction) -> Transaction:
    """Return a transaction as the core reads it."""
    steps = [
        (what, key.recorded() if what == "select" else key, value) for what, key, value in t.steps
    ]
    return replace(t, steps=tuple(steps))


def _found(t: Transaction) -> Iterator[tuple[Hashable, Any]]:
    """Yield the keys that a transaction found, with their values."""
    for what, key, value in t.steps if t.known else ():
        if what == "select":
            yield from value
        elif what == "r" and value is not None:
            yield key, value


def _missed(t: Transaction, others: Sequence[Transaction]) -> Iterator[sentences.Missed]:
    """Yield the keys that a transaction did not find, with one that had set each to what it looked
    for."""
    own: set[Hashable] = set()
    for what, key, value in t.steps if t.known else ():
        if what == "w":
            own.add(key)
        if what not in ("r", "select") or (what == "r" and value is not None):
            continue
        told = {*own, *(dict(value) if what == "select" else ())}
        for other in others:
            for each, wrote in _written(other).items() if other is not t else ():
                asked = key.has_key(each) if what == "select" else key == each
                where = key.values if what == "select" else ALL
                if asked and each not in told and not other.aborted and where.has(wrote):
                    told.add(each)
                    yield sentences.Missed(t, each, other, wrote)


def _written(t: Transaction) -> dict[Hashable, Any]:
    return {key: value for what, key, value in t.steps if what == "w"}
