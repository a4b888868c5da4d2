"""Queries over client operations that need no Python object for each operation.

    recorded.table.where(lambda p: p.type == "ok" and p.invoke.f == "read").latencies()

Operations have the same *kind* if they differ only in index, time, process, value and position. A
long run has few kinds, so a query calls its function on one example of each, and C++ code applies
the results to the rows. Iterating over a table decodes its operations.
"""

from array import array
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final, Literal, Protocol, overload

from harness.errors import HistoryError
from harness.history.columns import OPEN
from harness.history.operations import Op, Pair
from harness.native import _core

# The indices and the times of the invocation and of the completion; OPEN without a completion.
Number = Literal["call", "ret", "began", "ended"]
# All that a query's function may depend on. A function of the `row` may read every field.
# Operations share a `key` only if their values are [key, a number, null or a flat list of those].
Aspect = Literal["kind", "process", "key", "row"]

_INDIVIDUAL_FIELDS: Final = ("index", "time", "process", "value", "position")
_kind_of: Final = attrgetter(*(f for f in Op.__struct_fields__ if f not in _INDIVIDUAL_FIELDS))


def depends_only_on_key[Function](function: Function) -> Function:
    """Mark a function of an operation as needing only one call for each key; see `aspect_of`.

    The mark is on the function instead of its class, so that an override does not inherit it.
    """
    vars(function)["aspect"] = "key"
    return function


def aspect_of(function: object) -> Aspect:
    """Return what a function such as a workload's `keys_of` depends on."""
    return getattr(function, "aspect", "row")


class Source(Protocol):
    """The storage of a table. Rows with the same id in an `Aspect` column agree in that aspect."""

    def column(self, name: Number | Aspect, /) -> memoryview: ...
    def pair(self, row: int, /) -> Pair: ...


class _PairList:
    """A source for operations that are already decoded."""

    def __init__(self, pairs: Sequence[Pair]) -> None:
        self._pairs = pairs
        self._columns: dict[str, memoryview] = {}

    def pair(self, row: int) -> Pair:
        return self._pairs[row]

    def column(self, name: Number | Aspect) -> memoryview:
        if name not in self._columns:
            try:
                self._columns[name] = memoryview(array("q", self._items(name)))
            except OverflowError as e:
                raise HistoryError("a time or an index in the history exceeds 63 bits") from e
        return self._columns[name]

    def _items(self, name: Number | Aspect) -> Iterable[int]:
        pairs, ids = self._pairs, dict[Hashable, int]()
        number = attrgetter("index" if name in ("call", "ret") else "time")
        match name:
            case "call" | "began":
                return [number(p.invoke) for p in pairs]
            case "ret" | "ended":
                return [OPEN if p.done is None else number(p.done) for p in pairs]
            case "kind":
                kinds = ((_kind_of(p.invoke), p.done and _kind_of(p.done)) for p in pairs)
                return [ids.setdefault(kind, len(ids)) for kind in kinds]
            case "process":
                return [ids.setdefault(p.invoke.process, len(ids)) for p in pairs]
        return range(len(pairs))


class OperationTable(Sequence[Pair]):
    """A selection of the client operations of a history, in order of invocation by default."""

    def __init__(self, source: Source, rows: memoryview) -> None:
        self.source = source
        self.rows = rows

    @classmethod
    def of(cls, pairs: Sequence[Pair]) -> OperationTable:
        """Return operations as a table, unless they already are one."""
        if isinstance(pairs, OperationTable):
            return pairs
        return cls(_PairList(pairs), _core.row_numbers(len(pairs)))

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[Pair]:
        return map(self.source.pair, self.rows)

    @overload
    def __getitem__(self, at: int) -> Pair: ...
    @overload
    def __getitem__(self, at: slice) -> OperationTable: ...
    def __getitem__(self, at: int | slice) -> Pair | OperationTable:
        if isinstance(at, slice):
            return self._select(self.rows[at])
        return self.source.pair(self.rows[at])

    def _select(self, rows: memoryview) -> OperationTable:
        return OperationTable(self.source, rows)

    def column(self, name: Number | Aspect) -> memoryview:
        return _core.take(self.source.column(name), self.rows)

    def latencies(self) -> memoryview:
        """Return the durations in ns, in ascending order. Every operation must have completed."""
        return _core.sort(_core.subtract(self.column("ended"), self.column("began")))

    def latest(self, name: Number, default: int) -> int:
        """Return the maximum of a column."""
        return _core.running_max(self.column(name))[-1] if self else default

    def sorted_by(self, name: Number) -> OperationTable:
        return self._select(_core.sort_rows(self.source.column(name), self.rows))

    def between(self, name: Number, low: int = -OPEN, high: int = OPEN) -> OperationTable:
        """Return the operations whose number is at least `low` and at most `high`."""
        return self._select(_core.rows_between(self.source.column(name), self.rows, low, high))

    def examples(self, by: Aspect = "kind") -> OperationTable:
        """Return a selection that includes the first operation of each kind, process or key."""
        return self._select(_core.first_rows(self.source.column(by), self.rows))

    def where(self, test: Callable[[Pair], object], by: Aspect = "kind") -> OperationTable:
        """Return the operations that pass a test, which may depend only on the aspect `by`."""
        return self.groups(lambda pair: bool(test(pair)), by).get(True, self[:0])

    def succeeded(self) -> OperationTable:
        return self.where(lambda pair: pair.type == "ok")

    def completed(self) -> OperationTable:
        return self.where(lambda pair: pair.done is not None)

    def with_error(self, test: Callable[[str], object]) -> OperationTable:
        """Return the operations that ended with an error whose text passes a test."""
        return self.where(lambda p: p.done and p.done.error and test(p.done.error))

    def errors(self, test: Callable[[str], object]) -> list[str]:
        """Return the error of each operation that `with_error` selects."""
        return [p.done.error for p in self.with_error(test) if p.done and p.done.error]

    def groups[Label: Hashable](
        self, label: Callable[[Pair], Label], by: Aspect = "kind"
    ) -> dict[Label, OperationTable]:
        """Group the operations by a function of the aspect `by`, in order of first occurrence."""
        labels, numbers = self._number_labels(label, by)
        if len(labels) == 1:
            return {labels[0]: self}
        parts = _core.split_rows(self.source.column(by), self.rows, numbers, len(labels))
        return dict(zip(labels, map(self._select, parts), strict=True))

    def encode[Label: Hashable](
        self, label: Callable[[Pair], Label], by: Aspect = "kind"
    ) -> tuple[list[Label], memoryview]:
        """Like `groups`, but return the labels, and the index of each operation's label."""
        labels, numbers = self._number_labels(label, by)
        return labels, _core.take(numbers, self.column(by))

    def _number_labels[Label: Hashable](
        self, label: Callable[[Pair], Label], by: Aspect
    ) -> tuple[list[Label], array[int]]:
        """Return the distinct labels, and the index of the label for each id in the column `by`."""
        examples, labels = self.examples(by), dict[Label, int]()
        ids = examples.column(by)
        numbers = array("q", [0]) * (max(ids, default=0) + 1)
        for each, pair in zip(ids, examples, strict=True):
            numbers[each] = labels.setdefault(label(pair), len(labels))
        return list(labels), numbers
