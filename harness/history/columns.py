"""Client operations as columns: one row per operation, without an object for each.

    columns = columns_of(history.pairs(), independent=True)

Values are stored as indices into a table of distinct values, so the C++ checkers work only on
numbers. A list of two or three scalars, such as the [old, new] of a compare-and-set, uses one index
for each element (the columns `a`, `b` and `c`). Any other value uses the single index `a`.
"""

import reprlib
from array import array
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from harness.history.operations import Op, Pair
from harness.history.values.strict_bool import Truth

# the completion position (`Columns.ret`) of an operation whose outcome is unknown
OPEN: Final = (1 << 63) - 1
# The `Columns.shape` of a value that is stored as one item in `Columns.a`, rather than split into
# its elements.
WHOLE: Final = 0
# Lists of these lengths are stored element by element, in `Columns.a`, `b` and `c`.
_SPLIT_LENGTHS: Final = (2, 3)
_SCALAR_TYPES: Final = (int, str, type(None), bool, float, Truth)


class Marker:
    """A constant that is equal only to itself."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


# The value that a failed compare-and-set observed: any value except the expected one.
DIFFERED: Final = Marker("DIFFERED")


@dataclass(slots=True)
class Columns:
    """Operations as parallel arrays, with one row per operation.

    Equal columns may be the same array, so only their builder may change them.

    Attributes:
        call: The position of the invocation in the history.
        ret: The position of the completion, or OPEN if the outcome is unknown.
        key: An index into `keys`. The array is empty if the history has no keys.
        f: An index into `names`.
        shape: How many of the arrays `a`, `b` and `c` hold the elements of a list value; WHOLE if
            `a` holds the entire value. Their items are indices into `values`.
        values: The distinct values, with None first and lists converted to tuples.
    """

    call: array[int] = field(default_factory=lambda: array("q"))
    ret: array[int] = field(default_factory=lambda: array("q"))
    key: array[int] = field(default_factory=lambda: array("i"))
    f: array[int] = field(default_factory=lambda: array("i"))
    shape: array[int] = field(default_factory=lambda: array("i"))
    a: array[int] = field(default_factory=lambda: array("i"))
    b: array[int] = field(default_factory=lambda: array("i"))
    c: array[int] = field(default_factory=lambda: array("i"))
    keys: list[Hashable] = field(default_factory=list)
    names: list[str] = field(default_factory=list)
    values: list[Hashable] = field(default_factory=lambda: [None])

    def __len__(self) -> int:
        return len(self.call)

    def value(self, row: int) -> Hashable:
        """Return the value of the operation in a row, in the form that models expect."""
        shape, values = self.shape[row], self.values
        if shape == WHOLE:
            return values[self.a[row]]
        parts = (values[self.a[row]], values[self.b[row]], values[self.c[row]])
        return parts[:shape]


def freeze(value: Any) -> Hashable:
    """Make JSON data hashable: lists become tuples, and objects sorted tuples of pairs."""
    if isinstance(value, list):
        whole = tuple(value)
        try:
            hash(whole)
        except TypeError:
            return tuple(freeze(v) for v in value)
        return whole
    if isinstance(value, dict):
        pairs = [(k, freeze(v)) for k, v in value.items()]
        try:
            return tuple(sorted(pairs))
        except TypeError:  # the keys of an EDN map may have different types
            return tuple(sorted(pairs, key=lambda pair: repr(pair[0])))
    return value  # type: ignore[no-any-return]


def contains_value(value: Any, wanted: Sequence[Hashable]) -> bool:
    """Return whether a frozen value, or one of its nested elements, is among `wanted`."""
    if value in wanted:
        return True
    for each in value if isinstance(value, tuple) else ():
        if each in wanted or (isinstance(each, tuple) and contains_value(each, wanted)):
            return True
    return False


class _InternTable:
    """Assigns an index to each distinct value. Like the models, it uses Python's equality."""

    def __init__(self, values: list[Hashable]) -> None:
        self.values = values
        self._numbers: dict[Hashable, int] = {}
        for value in values:
            self._numbers[value] = len(self._numbers)

    def index_of(self, value: Any) -> int:
        known = self._numbers.get(value)
        if known is None:
            known = self._numbers[value] = len(self.values)
            self.values.append(value)
        return known


def columns_of(
    pairs: Iterable[Pair],
    *,
    independent: bool = False,
    observe_differed: bool = False,
) -> Columns:
    """Return the operations that did not fail as parallel arrays, one row per operation.

    Args:
        independent: Whether values are [key, value] pairs. Raises ValueError for other values.
        observe_differed: Whether to keep a `cas` that failed without an error, as a read of some
            value other than the expected one.
    """
    columns = Columns()
    rows = _ColumnBuilder(columns, independent)
    for pair in pairs:
        invoke, done = pair.invoke, pair.done
        if done is None or done.type == "info":
            rows.add(invoke, invoke.value, OPEN)
        elif done.type == "ok":
            rows.add(invoke, done.value, done.index)
        elif observe_differed and done.error is None and invoke.f.startswith("cas"):
            rows.add_failed_cas(invoke, done)
    return columns


class _ColumnBuilder:
    """Appends operations to the parallel arrays of a `Columns`."""

    def __init__(self, columns: Columns, independent: bool) -> None:
        self._columns = columns
        self._independent = independent
        self._values = _InternTable(columns.values)
        self._keys = _InternTable(columns.keys)
        self._names: dict[str, int] = {}

    def add(self, invoke: Op, value: Any, ret: int) -> None:
        columns = self._columns
        if self._independent:
            key, value = split_key_value(invoke, value)
            columns.key.append(
                self._keys.index_of(key if type(key) in _SCALAR_TYPES else freeze(key))
            )
        f = self._names.get(invoke.f)
        if f is None:
            f = self._names[invoke.f] = len(columns.names)
            columns.names.append(invoke.f)
        columns.call.append(invoke.index)
        columns.ret.append(ret)
        columns.f.append(f)
        number = self._values.index_of
        a = b = c = 0
        if (
            type(value) is list
            and len(value) in _SPLIT_LENGTHS
            and all(type(v) in _SCALAR_TYPES for v in value)
        ):
            shape = len(value)
            a, b = number(value[0]), number(value[1])
            if shape == 3:
                c = number(value[2])
        else:
            shape = WHOLE
            a = number(value if type(value) in _SCALAR_TYPES else freeze(value))
        columns.shape.append(shape)
        columns.a.append(a)
        columns.b.append(b)
        columns.c.append(c)

    def add_failed_cas(self, invoke: Op, done: Op) -> None:
        """Add a failed compare-and-set as a read of any value except the expected one."""
        self.add(invoke, invoke.value, done.index)
        columns = self._columns
        if columns.shape[-1] != 2:
            raise ValueError(f"operation {invoke.index} (cas): {invoke.value!r} is not [old, new]")
        columns.shape[-1], columns.c[-1] = 3, self._values.index_of(DIFFERED)


def split_key_value(op: Op, value: Any) -> tuple[Any, Any]:
    """Return the key and the value of an operation on independent keys; raises ValueError."""
    if not isinstance(value, (list, tuple)) or len(value) != 2:
        raise ValueError(
            f"operation {op.index} ({op.f}): {reprlib.repr(value)} is not [key, value], but the "
            "history is checked by key, so every value must be such a pair"
        )
    return value[0], value[1]


def rows_by_key(columns: Columns) -> Sequence[Sequence[int]]:
    """Return the row numbers of each key's operations, in order.

    Without keys, the result is one list of all rows.
    """
    if not columns.key:
        return [range(len(columns))] if len(columns) else []
    rows = [array("q") for _ in columns.keys]
    for row, key in enumerate(columns.key):
        rows[key].append(row)
    return rows
