"""The operations on one key, with the queries that shrinking and diagnosis need.

A counterexample shows a few operations, but finding and explaining it asks about all operations of
its key: which of them wrote a value, or were in flight at some position? `KeyEntries` answers by
examining each `Entry`. `ColumnEntries` answers from the integer columns, and creates an `Entry`
only for a match, so that a violation in a long history costs little more than its check.
"""

import heapq
from array import array
from bisect import bisect_right
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain, compress, count, groupby
from typing import Any

from harness.checkers.linearizability.entry import Entry, entry_of
from harness.history.columns import OPEN, Columns, contains_value
from harness.native import _core


class KeyEntries(Sequence[Entry]):
    """The operations on one key, in order of invocation.

    In the queries, `after` selects the operations that were invoked after that position in the
    history, and `names` the operations with one of those names.
    """

    def __init__(self, entries: Sequence[Entry]) -> None:
        self._entries = entries

    @staticmethod
    def of(entries: Sequence[Entry]) -> KeyEntries:
        """Return operations as `KeyEntries`, unless they already are."""
        return entries if isinstance(entries, KeyEntries) else KeyEntries(entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __getitem__(self, i: Any) -> Any:
        return self._entries[i]

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    @cached_property
    def names(self) -> frozenset[str]:
        """The distinct operation names."""
        return frozenset(e.f for e in self)

    def involving(
        self,
        values: Sequence[Hashable],
        names: Collection[str],
        *,
        after: int = -1,
        pending_at: int = -1,
    ) -> Iterator[Entry]:
        """Yield the operations whose value is, or contains, one of the frozen `values`.

        Args:
            pending_at: Omit the operations that completed before this position.
        """
        for e in self:
            is_selected = e.call > after and e.ret >= pending_at and e.f in names
            if is_selected and contains_value(e.value, values):
                yield e

    def in_flight_at(self, index: int) -> list[Entry]:
        """Return the earlier operations that had not completed when operation `index` began."""
        since = self[index].call
        return [e for e in self[:index] if e.ret >= since]

    def distinct_results(self, names: Collection[str], *, after: int) -> Iterator[Entry]:
        """Yield the first completed operation with each combination of name and value."""
        seen = set()
        for e in self:
            if e.call > after and e.known and e.f in names and (e.f, e.value) not in seen:
                seen.add((e.f, e.value))
                yield e

    def latest_first(self, names: Collection[str], *, after: int) -> Iterator[Entry]:
        """Yield operations in reverse order of invocation."""
        return (e for e in reversed(self._entries) if e.call > after and e.f in names)


class ColumnEntries(KeyEntries):
    """The operations in some rows of a columnar history. An `Entry` is created on access."""

    def __init__(self, columns: Columns, rows: Sequence[int]) -> None:
        self._columns = columns
        self._rows = rows
        self._own_columns: dict[str, memoryview] = {}

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, i: Any) -> Any:
        if isinstance(i, slice):
            return [entry_of(self._columns, row) for row in self._rows[i]]
        return entry_of(self._columns, self._rows[i])

    def __iter__(self) -> Iterator[Entry]:
        return (entry_of(self._columns, row) for row in self._rows)

    @cached_property
    def names(self) -> frozenset[str]:
        if len(self) == len(self._columns):
            return frozenset(self._columns.names)
        return frozenset(self._columns.names[f] for f in set(self._column("f")))

    def involving(
        self,
        values: Sequence[Hashable],
        names: Collection[str],
        *,
        after: int = -1,
        pending_at: int = -1,
    ) -> Iterator[Entry]:
        name_ids, f, ret = self._name_ids(names), self._column("f"), self._column("ret")
        for i in self._indices_with_ids(self._ids_that_may_match(values), self._first_after(after)):
            if ret[i] >= pending_at and f[i] in name_ids:
                e = self[i]
                if contains_value(e.value, values):
                    yield e

    def in_flight_at(self, index: int) -> list[Entry]:
        earlier, since = _core.row_numbers(index), self._column("call")[index]
        return [self[i] for i in _core.rows_between(self._column("ret"), earlier, since, OPEN)]

    def distinct_results(self, names: Collection[str], *, after: int) -> Iterator[Entry]:
        start, name_ids, ret = self._first_after(after), self._name_ids(names), self._column("ret")
        parts = [self._column(name)[start:] for name in ("f", "shape", "a", "b", "c")]
        seen = set()
        for i, operation in enumerate(zip(*parts, strict=True), start):
            if operation[0] in name_ids and operation not in seen and ret[i] != OPEN:
                seen.add(operation)
                yield self[i]

    def latest_first(self, names: Collection[str], *, after: int) -> Iterator[Entry]:
        name_ids, f = self._name_ids(names), self._column("f")
        later = range(self._first_after(after), len(self))
        return (self[i] for i in reversed(later) if f[i] in name_ids)

    def _column(self, name: str) -> memoryview:
        """Return the items of a column that belong to these operations."""
        if name not in self._own_columns:
            column = getattr(self._columns, name)
            if len(self) < len(column):
                column = array(column.typecode, map(column.__getitem__, self._rows))
            self._own_columns[name] = memoryview(column)
        return self._own_columns[name]

    def _first_after(self, position: int) -> int:
        return bisect_right(self._column("call"), position)

    def _name_ids(self, names: Collection[str]) -> set[int]:
        return {f for f, name in enumerate(self._columns.names) if name in names}

    @cached_property
    def _element_columns(self) -> list[memoryview]:
        """The columns `b` and `c`, as far as these operations use them."""
        longest = max(set(self._column("shape")), default=0)
        return [self._column(name) for name in ("a", "b", "c")[1:longest]]

    @cached_property
    def _values_by_id(self) -> tuple[Sequence[int], Sequence[Hashable]]:
        """The ids of the values that these operations may have, and those values."""
        values = self._columns.values
        if len(self) == len(self._columns):
            return range(len(values)), values
        ids = list(set(chain(self._column("a"), *self._element_columns)))
        return ids, [values[each] for each in ids]

    @cached_property
    def _tuple_ids(self) -> set[int]:
        ids, values = self._values_by_id
        if tuple not in set(map(type, values)):
            return set()
        return {each for each, value in zip(ids, values, strict=True) if type(value) is tuple}

    def _ids_that_may_match(self, wanted: Sequence[Hashable]) -> set[int]:
        """Return value ids such that every operation that involves a wanted value has one."""
        # A short list is stored element by element, so its first element stands for it.
        probes = {*wanted, *(each[0] for each in wanted if isinstance(each, tuple) and each)}
        ids, values = self._values_by_id
        equal = set(compress(ids, map(probes.__contains__, values)))
        all_values = self._columns.values
        return equal | {i for i in self._tuple_ids if contains_value(all_values[i], wanted)}

    def _indices_with_ids(self, ids: set[int], start: int) -> Iterable[int]:
        """Return in order the indices, from `start` on, of the operations with one of the ids."""
        if not ids:
            return ()

        def matches(column: memoryview) -> Iterator[int]:
            return compress(count(start), map(ids.__contains__, column[start:]))

        # The unused element columns of a whole value hold the id of None.
        is_split = self._column("shape").__getitem__
        elements = [filter(is_split, matches(column)) for column in self._element_columns]
        return (i for i, _ in groupby(heapq.merge(matches(self._column("a")), *elements)))
