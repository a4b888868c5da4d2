"""The `Model` protocol, and optional protocols that speed up checks or improve counterexamples.

`init` and `step` suffice for any model. Most other protocols declare in advance what a search would
discover by calling `step` many times. The checker trusts them, so they must agree with `step`.
The exception is `DeclaresRegister`, which the checker verifies.

For example, this is a complete model of a register:

    class Register:
        def init(self):
            return None

        def step(self, state, f, value, known):
            if f == "write":
                return value
            return state if not known or value == state else INCONSISTENT

The optional protocols, by purpose:

    describe single operations    Versioned, Registers, StringModel, IdentifiesReads, HasRemovals
    check a smaller problem       Partitionable, Simplifiable, InfersIntervals
    prune the search              Constrained, MonotonicModel
    avoid the search              DeclaresRegister, Container, DecidesWithoutSearch
    improve counterexamples       Projectable, ReportsAccessedKeys, FormatsStates
"""

import reprlib
from collections.abc import Collection, Hashable, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, runtime_checkable

from harness.history.columns import Marker

INCONSISTENT: Final = Marker("INCONSISTENT")  # the operation is not legal in the state
# In `Versioned.versions`, as the state that an operation requires: any state will do.
ANY: Final = Marker("ANY")
# In `Versioned.versions`, as the state that an operation installs: the state is unchanged.
KEEP: Final = Marker("KEEP")
# Returned by `Projectable.without`, which removes values from an operation to minimize a
# counterexample: drop the whole operation.
REMOVED: Final = Marker("GONE")
# Also returned by `Projectable.without`: the values cannot be removed from this operation on their
# own.
BOUND: Final = Marker("BOUND")


class AllBut(NamedTuple):
    """The required state of an operation that is legal in every state except `state`."""

    state: Any


class Model(Protocol):
    """A sequential specification of an object, as in Knossos and Porcupine.

    An operation is passed as `f` (its name), `value` (with lists as tuples) and `known`. If `known`
    is true, the operation completed and `value` includes its result. Otherwise `value` is that of
    the invocation.

    States must be hashable, and equal states are treated as one state. `step` must depend only on
    its arguments and must leave `state` unchanged, because the search caches each result and
    returns to earlier states when it backtracks.

    Attributes:
        recurs: False if a state can never return once it was left, which shortens the search. The
            default is True.
        signatures: Optional. The `Signature` of each operation, for reading history files.
        beyond: Optional. The operations that this model adds to a simpler one.
        cost: Optional. The cost of a step relative to a register's. A higher cost reduces the
            effort spent on minimizing counterexamples.
        cumulative: Optional. True if every state depends on all earlier operations, so that a
            counterexample must keep the acknowledged ones to be convincing.
    """

    if not TYPE_CHECKING:  # otherwise a type checker would require `recurs` in every model
        recurs: bool = True

    def init(self) -> Hashable:
        """Return the state before the first operation."""
        ...

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        """Return the next state, or INCONSISTENT. Raises ValueError for an unknown operation.

        If `known` is false, return the state after the operation takes effect. The search itself
        covers the case in which the operation never took effect.
        """
        ...


def can_revisit_state(model: Model) -> bool:
    """Return whether a model can return to an earlier state. The default is True."""
    return bool(getattr(model, "recurs", True))


@runtime_checkable
class Versioned(Protocol):
    """A model that can name the states before and after an operation."""

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Return (the state that an operation requires, the state that it installs).

        The first is a state, ANY or an `AllBut`. The second is a state or KEEP, and must be KEEP
        after an `AllBut`. Return None if no such pair describes the operation; `step` then decides.
        For an operation of unknown outcome, describe the case in which it takes effect.

        For example, on a register:

            write 1                                   (ANY, 1)
            read that returned 1                      (1, KEEP)
            read of unknown outcome                   (ANY, KEEP)
            cas from 1 to 2 that wrote                (1, 2)
            cas from 1 to 2 that found another value  (AllBut(1), KEEP)
        """
        ...


# The kinds of operation on a register, numbered as in native/linearizability/encoding.hpp.
READ, WRITE, CAS = range(3)


@runtime_checkable
class Registers(Protocol):
    """A single register, whose state is None or a written value.

    `roles` maps operation names to READ, WRITE or CAS. From it, the C++ checker derives `versions`:
    the state that each operation requires and installs.
    """

    roles: Mapping[str, int]

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]: ...


@runtime_checkable
class DeclaresRegister(Protocol):
    """A model that declares that its `step` implements a register, whose state is its value.

    The checker uses the register algorithms for the keys whose operations all have a role, and
    confirms each verdict with `step`. It raises ValueError if `step` contradicts the declaration.

    Attributes:
        register_roles: Maps operation names to roles. A WRITE replaces any state with its value. A
            READ changes nothing, and is legal only if its value is the state. A CAS has the values
            and the effect of `cas` in `CasRegister`.
    """

    register_roles: Mapping[str, int]


# The kinds of operation on a container, numbered as in native/linearizability/insertions.hpp.
INSERT, REMOVE = range(2)
# Which value a container removes next, as in native/linearizability/containers.hpp.
FIRST, LAST, LEAST = range(3)


@runtime_checkable
class Container(Protocol):
    """A queue, stack or priority queue.

    With unique values, its histories are checked without calling `step`.

    The value of a removal is the removed element, or None if the container was empty.

    Attributes:
        discipline: FIRST for a queue, LAST for a stack, or LEAST for a priority queue.
        container_roles: Maps operation names to INSERT or REMOVE.
    """

    discipline: int
    container_roles: Mapping[str, int]


@runtime_checkable
class StringModel(Protocol):
    """A model of one string that can be appended to.

    The appends are the operations that `Versioned.versions` cannot describe, and for which it
    returns None.
    """

    def appended(self, f: str, value: Any) -> Any:
        """Return the string that an operation appends; any string for other operations."""
        ...


@runtime_checkable
class HasRemovals(Protocol):
    """A model with operations that remove what they return, or return None and change nothing."""

    removals: frozenset[str]


@runtime_checkable
class IdentifiesReads(Protocol):
    """A model that identifies read-only operations, even if they fit more than one state."""

    def reads(self, f: str, value: Any) -> bool: ...


@runtime_checkable
class ReportsAccessedKeys(Protocol):
    """A model with many keys, each of whose operations uses only a few."""

    def touched(self, f: str, value: Any) -> Collection[Hashable] | None:
        """Return the keys that an operation may read or change; None if it may be any."""
        ...


def only_reads(model: Model, f: str, value: Any, known: bool) -> bool:
    """Return whether the model declares an operation to be read-only."""
    reads = getattr(model, "reads", None)  # much faster than `isinstance` with a protocol
    if reads is not None and reads(f, value):
        return True
    if known and value is None and f in getattr(model, "removals", ()):
        return True  # there was nothing to remove
    versions = getattr(model, "versions", None)
    found = None if versions is None else versions(f, value, known)
    return found is not None and found[1] is KEEP


_PROTOCOL_CHECK_CACHE: dict[tuple[type, Any], bool] = {}


def implements_protocol(model: object, protocol: Any) -> bool:
    """Return `isinstance(model, protocol)`, cached by class because protocol checks are slow."""
    key = type(model), protocol
    implements = _PROTOCOL_CHECK_CACHE.get(key)
    if implements is None:
        implements = _PROTOCOL_CHECK_CACHE[key] = isinstance(model, protocol)
    return implements


@runtime_checkable
class Partitionable(Protocol):
    """A model with independent parts, which can be checked separately (Horn & Kroening 2015).

    This applies to histories in which no operation covers the whole object. For example, each
    element of a set is a part, but a read of the whole set covers all parts.

    Attributes:
        part_model: The model of a single part.
    """

    part_model: Model

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        """Return the independent part that an operation uses, and its value for `part_model`.

        A part is, for example, one element of a set. Returns None if the operation covers all
        parts.
        """
        ...


@runtime_checkable
class Simplifiable(Protocol):
    """A model that a simpler one can replace if some operations do not occur.

    For example, a grow-only set replaces a set in a history that has only `add` and `read`.
    """

    def suited(self, names: Collection[str]) -> Model:
        """Return the simplest model for histories that have only the named operations."""
        ...


class Operation(Protocol):
    """An operation on one key, for protocols that analyze a whole history.

    `call` and `ret` are positions in the history. `ret` is `OPEN`, greater than any position, if
    the outcome is unknown.
    """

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
    """A model that uses the whole history to prune steps that no linearization contains."""

    def constrained(self, operations: Sequence[Operation]) -> Model:
        """Return a model that gives this history the same verdict, but rejects dead ends early."""
        ...


@runtime_checkable
class InfersIntervals(Protocol):
    """A model that infers from the history when operations of unknown outcome took effect."""

    def placed(self, operations: Sequence[Operation]) -> Sequence[tuple[int, int, int]] | None:
        """Return the operations to search, with inferred intervals, in order of invocation.

        Each is (its index, the position of its invocation, the position of its completion). The
        history is linearizable if these operations are. Return None if nothing can be inferred.
        """
        ...


@runtime_checkable
class DecidesWithoutSearch(Protocol):
    """A model that decides some histories without a search."""

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, or None if that needs a search."""
        ...


def last_read(certain: Sequence[Operation]) -> Operation | None:
    """Return the final read: a read invoked after all other completed operations had returned.

    Returns None if there is no such read.

    Args:
        certain: The operations whose outcome is known.
    """
    ended = sorted(certain, key=lambda e: e.ret)[-2:]
    if not ended or ended[-1].f != "read" or (len(ended) > 1 and ended[0].ret >= ended[1].call):
        return None
    return ended[-1]


@runtime_checkable
class MonotonicModel(Protocol):
    """A model whose state only grows, except by operations that install a fixed state.

    The operations that let it grow are those for which `Versioned.versions` returns None. For
    example, an append-only list reaches exactly the lists of which it is a prefix.
    """

    def reaches(self, state: Any, later: Any) -> bool:
        """Return whether `state` can grow into `later`, as a list does by appends.

        Only operations for which `Versioned.versions` returns None count.
        """
        ...


@runtime_checkable
class FormatsStates(Protocol):
    """A model that formats its own states for counterexamples."""

    def told(self, state: Any) -> str:
        """Return a state as text for a counterexample."""
        ...


@runtime_checkable
class Projectable(Protocol):
    """A model whose histories stay linearizable when every trace of a value is removed.

    For example, a register's history stays linearizable without all writes and reads of 3.
    """

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        """Return the values that an operation writes or returns."""
        ...

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Return a writing operation's value without its result. Other values are unchanged."""
        ...

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Return an operation's value without the `dropped` values.

        Returns REMOVED if the whole operation must be dropped, and BOUND if the values cannot be
        dropped on their own.
        """
        ...


def require_number(value: Any, what: str) -> None:
    """Raise ValueError unless a value is a number. `what` names the value, such as `length`."""
    if not isinstance(value, int | float | Decimal):
        raise ValueError(f"the {what} {reprlib.repr(value)} is not a number")


def require_list(value: Any, shape: str, *lengths: int) -> None:
    """Raise ValueError unless a value is a list, which models receive as a tuple.

    Args:
        shape: The expected form, for the error message, such as `[field, value]`.
        lengths: The allowed lengths; any length if none are passed.
    """
    if not isinstance(value, tuple) or (lengths and len(value) not in lengths):
        raise ValueError(f"expected {shape}")


class UnknownOperation(ValueError):
    """Raised when a history contains an operation name that the model does not support."""


def unknown_operation(model: str, f: str, known: str) -> ValueError:
    """Return the error for an unsupported operation `f`. `known` lists the supported names."""
    return UnknownOperation(f"model {model} supports {known}, not {f!r}")
