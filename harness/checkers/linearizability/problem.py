"""What a decider gets: the operations of some keys, and what is asked about them.

Algorithms in Python look at single operations: `Keys.entries`, an object each. The native core
takes rows of numbers: it decides a million operations in less time than Python needs to make as
many objects. `Keys` has both forms and makes one from the other when somebody asks for it, so that
a history which only the core looks at never becomes objects. All conversions are here.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from itertools import accumulate, pairwise
from typing import Any

from msgspec import Struct

from harness.checkers.linearizability.alphabet import Letter
from harness.checkers.linearizability.entry import Entry, entry_of
from harness.checkers.linearizability.outcome import Budget, Outcome, with_indices_mapped
from harness.history.columns import DIFFERED, OPEN, WHOLE, Columns, rows_by_key
from harness.models.base import LEAST, Container, Model, Registers
from harness.native import _core


class Keys:
    """The operations of some keys. `entries`: of each key. `rows`: of each key, the numbers by
    which the core names them. `operations`: how many there are, without those that the core left
    out as they can't change anything."""

    def __init__(self, entries: Iterable[Sequence[Entry]]) -> None:
        self._entries = list(entries)
        self.operations = 0

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def entries(self) -> Sequence[Sequence[Entry]]:
        return self._entries

    def of(self, key: int) -> Sequence[Entry]:
        """Return the operations of one key."""
        return self._entries[key]

    def only(self, some: Sequence[int]) -> Keys:
        """Return some of the keys."""
        return self if len(some) == len(self) else Keys(map(self.of, some))

    @cached_property
    def rows(self) -> Sequence[Sequence[int]]:
        return [range(*ends) for ends in pairwise(accumulate(map(len, self.entries), initial=0))]

    def times(self) -> tuple[Any, Any]:
        """Return the call and the return of each row."""
        every = [e for entries in self.entries for e in entries]
        return array("q", [e.call for e in every]), array("q", [e.ret for e in every])

    def numbers(self) -> Any:
        """Return the number of each row's key; None where there is one."""
        if len(self) == 1:
            return None
        return array("i", [k for k, entries in enumerate(self.entries) for _ in entries])

    def letters(self) -> tuple[Any, list[Letter]]:
        """Return (the letter of each row, by its number; the letters)."""
        found: dict[Letter, int] = {}
        numbers = [
            found.setdefault((e.f, e.value, e.known), len(found))
            for entries in self.entries
            for e in entries
        ]
        return array("i", numbers), list(found)

    def states(self, model: Registers) -> tuple[Any, Any, int] | None:
        """Return (the state that each row requires, the one that it installs, the number of
        states), where the core can tell them without letters."""
        return None

    def contents(self, model: Container) -> tuple[Any, Any]:
        """Return (INSERT or REMOVE, the number of the value) of each row. See `_numbered`."""
        every = [e for entries in self.entries for e in entries]
        kinds = array("i", [model.container_roles[e.f] for e in every])
        values = array("i")
        for entries in self.entries:
            values.extend(_numbered([e.value for e in entries], model))
        return kinds, values

    def placed(self, outcomes: Sequence[Outcome]) -> list[Outcome]:
        """Return outcomes that name rows, one a key, as those that name places in the key."""
        return [
            with_indices_mapped(o, partial(bisect_left, self.rows[k])) if o.names_operations else o
            for k, o in enumerate(outcomes)
        ]


class ColumnKeys(Keys):
    """The operations of all keys of a history, as it was recorded."""

    def __init__(self, columns: Columns) -> None:
        self._columns = columns
        self.operations = len(columns)

    def __len__(self) -> int:
        return len(self._columns.keys) if self._columns.key else min(1, len(self._columns))

    @cached_property
    def entries(self) -> Sequence[Sequence[Entry]]:
        return [[entry_of(self._columns, row) for row in rows] for rows in self.rows]

    def of(self, key: int) -> Sequence[Entry]:
        """Return the operations of one key, which are made when they are looked at."""
        made = self.__dict__.get("entries")
        return _Rows(self._columns, self.rows[key]) if made is None else made[key]

    @cached_property
    def rows(self) -> Sequence[Sequence[int]]:
        return rows_by_key(self._columns)

    def times(self) -> tuple[Any, Any]:
        return self._columns.call, self._columns.ret

    def numbers(self) -> Any:
        return self._columns.key if len(self) > 1 else None

    def letters(self) -> tuple[Any, list[Letter]]:
        columns = self._columns
        values = columns.f, columns.shape, columns.a, columns.b, columns.c
        numbers, first_rows = _core.letters(*values, columns.ret)
        letters = [
            (columns.names[columns.f[row]], columns.value(row), columns.ret[row] != OPEN)
            for row in first_rows
        ]
        return memoryview(numbers).cast("i"), letters

    def states(self, model: Registers) -> tuple[Any, Any, int] | None:
        columns = self._columns
        roles = array("i", [model.roles[name] for name in columns.names])
        values = columns.f, columns.shape, columns.a, columns.b, columns.c
        try:
            differed = columns.values.index(DIFFERED)
        except ValueError:
            differed = -1
        found = _core.registers(roles, *values, columns.ret, differed)
        if found is None:  # a value has the wrong shape
            return None
        requires, installs = (memoryview(column).cast("i") for column in found)
        return requires, installs, len(columns.values)

    def contents(self, model: Container) -> tuple[Any, Any]:
        columns = self._columns
        roles = [model.container_roles[name] for name in columns.names]
        kinds = array("i", [roles[f] for f in columns.f])
        if model.discipline == LEAST and columns.keys:  # ranks are those in the key
            values = array("i", bytes(4 * len(columns)))
            for rows in self.rows:
                ranks = _numbered([columns.value(row) for row in rows], model)
                for row, rank in zip(rows, ranks, strict=True):
                    values[row] = rank
            return kinds, values
        if all(shape == WHOLE for shape in columns.shape):
            numbers = _numbered(columns.values, model)
            return kinds, array("i", [numbers[a] for a in columns.a])
        every = [columns.value(row) for row in range(len(columns))]
        return kinds, array("i", _numbered(every, model))


def _numbered(values: Sequence[Any], model: Container) -> list[int]:
    """Return a number per value, its rank where the model compares values; -1 for None."""
    distinct = list(dict.fromkeys(v for v in values if v is not None))
    if model.discipline == LEAST:
        try:
            distinct.sort()
        except TypeError as e:
            raise ValueError(
                "this model sorts the elements, so they must be comparable with each other, such "
                f"as all numbers or all strings: {e}"
            ) from e
    numbers = {v: i for i, v in enumerate(distinct)}
    return [-1 if v is None else numbers[v] for v in values]


class _Rows(Sequence[Entry]):
    """The entries of some rows, created on access."""

    def __init__(self, columns: Columns, rows: Sequence[int]) -> None:
        self._columns = columns
        self._rows = rows

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, i: Any) -> Any:
        if isinstance(i, slice):
            return [entry_of(self._columns, row) for row in self._rows[i]]
        return entry_of(self._columns, self._rows[i])


class Problem(Struct, frozen=True):
    """Whether each of some keys is linearizable, which a decider may tell for some of them.
    `zones` False: by the search alone. `orders`: with a linearization of each valid key, which only
    the search finds."""

    keys: Keys
    model: Model
    budget: Budget
    zones: bool = True
    orders: bool = False
