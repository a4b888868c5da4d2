"""The protocol of a model, and optional protocols that speed up checks or improve witnesses.

`init` and `step` suffice for any model. Most of the other protocols say in advance what a search
would find by calling `step` very often. The checker relies on them, so they must agree with `step`.
"""

from __future__ import annotations

import reprlib
from collections.abc import Collection, Hashable, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, runtime_checkable

from harness.history.columns import Marker

INCONSISTENT: Final = Marker("INCONSISTENT")  # the operation is not legal in the state
ANY: Final = Marker("ANY")  # legal in every state
KEEP: Final = Marker("KEEP")  # leaves the state as it is
REMOVED: Final = Marker("GONE")  # the operation is removed as a whole
BOUND: Final = Marker("BOUND")  # the value can't be removed alone


class AllBut(NamedTuple):
    """Required state of an operation that is legal in every state but this one."""

    state: Any


class Model(Protocol):
    """A sequential specification. `recurs`: False if no state can come back after it was left,
    which shortens the search; a model without it is checked as if it were True. A model may have

    - `beyond`: operations without which a simpler model has the same histories;
    - `cost`: that of a step, as a multiple of a register's: the higher, the less a witness is
      shrunk;
    - `cumulative`: True if every state depends on all operations before it: a witness without some
      that were acknowledged would prove nothing to its reader.

    An operation is `f`, `value` (lists as tuples) and `known`: whether it completed, so that
    `value` has its result. The value of an unknown operation is that of its invocation.
    """

    if not TYPE_CHECKING:  # a type checker would demand it of every model
        recurs: bool = True

    def init(self) -> Hashable: ...

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        """Return the next state, or INCONSISTENT. Raises ValueError for an unknown operation."""
        ...


def recurs(model: Model) -> bool:
    """Return whether a state of a model may come back, as it does unless the model says no."""
    return bool(getattr(model, "recurs", True))


@runtime_checkable
class Versioned(Protocol):
    """A model that can name the states before and after an operation."""

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Return (the one state in which the operation is legal, or ANY, or AllBut one; the state
        after it, or KEEP, which AllBut implies).

        Return None where these depend on the state: then `step` decides. Must agree with `step`. An
        unknown operation is legal where it takes effect.
        """
        ...


# Roles of operations on a register, as in native/linearizability/encoding.hpp.
READ, WRITE, CAS = range(3)


@runtime_checkable
class Registers(Protocol):
    """A model of one register, whose every state is None or a value that was written. `versions`
    follows from the role (by `f`), so the core computes it by itself."""

    roles: Mapping[str, int]

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]: ...


# Roles of operations on containers, as in native/linearizability/insertions.hpp.
INSERT, REMOVE = range(2)
# The value to remove next, as in native/linearizability/containers.hpp.
FIRST, LAST, LEAST = range(3)


@runtime_checkable
class Container(Protocol):
    """A model of a queue, a stack or a priority queue: where no value is inserted twice the core
    needs no `step`. A removal's value is the removed one, or None where the container was empty."""

    discipline: int
    container_roles: Mapping[str, int]


@runtime_checkable
class Texts(Protocol):
    """A model of one string: operations for which `versions` returns None append to it."""

    def appended(self, f: str, value: Any) -> Any:
        """Return the string that an operation appends; any string for other operations."""
        ...


@runtime_checkable
class Removing(Protocol):
    """A model with operations that remove what they return, or return None and change nothing."""

    removals: frozenset[str]


@runtime_checkable
class Reading(Protocol):
    """A model that can tell which operations are read-only even where `versions` returns None."""

    def reads(self, f: str, value: Any) -> bool: ...


@runtime_checkable
class Touching(Protocol):
    """A model of many keys, whose operations use few of them."""

    def touched(self, f: str, value: Any) -> Collection[Hashable] | None:
        """Return the keys that an operation may read or change; None if it may be any."""
        ...


def only_reads(model: Model, f: str, value: Any, known: bool) -> bool:
    """Return whether a model says that an operation leaves every state as it is."""
    reads = getattr(model, "reads", None)  # `isinstance` of a protocol takes much longer
    if reads is not None and reads(f, value):
        return True
    if known and value is None and f in getattr(model, "removals", ()):
        return True  # there was nothing to remove
    versions = getattr(model, "versions", None)
    found = None if versions is None else versions(f, value, known)
    return found is not None and found[1] is KEEP


_OFFERED: dict[tuple[type, Any], bool] = {}


def offers(model: object, protocol: Any) -> bool:
    """Return `isinstance(model, protocol)`, which takes long for a protocol, once for each class of
    models."""
    key = type(model), protocol
    known = _OFFERED.get(key)
    if known is None:
        known = _OFFERED[key] = isinstance(model, protocol)
    return known


@runtime_checkable
class Parted(Protocol):
    """A model of independent parts: histories without operations on the whole are checked part by
    part (Horn & Kroening 2015)."""

    part_model: Model

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        """Return (part, value of the operation on that part), or None for one on the whole."""
        ...


@runtime_checkable
class Suited(Protocol):
    """A model for which a simpler one suffices where some operations do not occur."""

    def suited(self, names: Collection[str]) -> Model:
        """Return a model for histories with no other operations than these."""
        ...


class Operation(Protocol):
    """An operation of one key, as `Constrained` gets it. `call`, `ret`: positions in the history;
    `ret` is `OPEN` where the outcome is unknown."""

    @property
    def f(self) -> str: ...
    @property
    def value(self) -> Any: ...
    @property
    def known(self) -> bool: ...
    @property
    def call(self) -> int: ...
    @property
    def ret(self) -> int: ...


@runtime_checkable
class Constrained(Protocol):
    """A model that can tell from a whole history which steps can't be part of a linearization."""

    def constrained(self, operations: Sequence[Operation]) -> Model:
        """Return a model that decides this history alike, but refuses such steps at once."""
        ...


@runtime_checkable
class Placing(Protocol):
    """A model that can tell from a whole history when operations of unknown outcome took effect."""

    def placed(self, operations: Sequence[Operation]) -> Sequence[tuple[int, int, int]] | None:
        """Return (place, call, return) of the operations that remain to be explained, by call: the
        history is linearizable if they are. None if nothing can be told."""
        ...


@runtime_checkable
class Deciding(Protocol):
    """A model that decides some histories without a search."""

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, None if that takes a search."""
        ...


def last_read(certain: Sequence[Operation]) -> Operation | None:
    """Return the read of the whole that was called after all others of these completed operations
    had returned, or None: nothing remains to be explained after it."""
    ended = sorted(certain, key=lambda e: e.ret)[-2:]
    if not ended or ended[-1].f != "read" or (len(ended) > 1 and ended[0].ret >= ended[1].call):
        return None
    return ended[-1]


@runtime_checkable
class Growing(Protocol):
    """A model in which operations for which `versions` returns None only let the state grow."""

    def reaches(self, state: Any, later: Any) -> bool:
        """Return whether operations for which `versions` returns None can lead to `later`."""
        ...


@runtime_checkable
class Worded(Protocol):
    """A model whose states are told in words of its own."""

    def told(self, state: Any) -> str: ...


@runtime_checkable
class Projectable(Protocol):
    """A model whose histories stay linearizable when every trace of a value is removed."""

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        """Return the values that an operation writes or shows."""
        ...

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Return the operation's value without the result, if it is a writing operation."""
        ...

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Return the operation's value without the dropped values, or REMOVED, or BOUND."""
        ...


def require_number(value: Any, what: str) -> None:
    """Raise ValueError unless a value is a number. `what`: its meaning, such as `length`."""
    if not isinstance(value, int | float | Decimal):
        raise ValueError(f"the {what} {reprlib.repr(value)} is not a number")


def require_list(value: Any, shape: str, *lengths: int) -> None:
    """Raise ValueError unless a value is a list, with one of the `lengths` if any are passed.
    `shape`: what is expected, such as `[field, value]`."""
    if not isinstance(value, tuple) or (lengths and len(value) not in lengths):
        raise ValueError(f"expected {shape}")


class UnknownOperation(ValueError):
    """A model has no operation of this name."""


def unknown_operation(model: str, f: str, known: str) -> ValueError:
    return UnknownOperation(f"model {model} supports {known}, not {f!r}")
