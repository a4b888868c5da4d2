"""Finds the longest linearizable prefixes of a counterexample, and why each is a dead end.

These prefixes are Porcupine's partial linearizations, with a reason for each rejected operation.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.operation_text import abbreviate
from harness.checkers.linearizability.shrink import OTHER, Core
from harness.history.columns import OPEN, Marker
from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    AllBut,
    FormatsStates,
    Model,
    Registers,
    Versioned,
)

MAX_CONFIGURATIONS: Final = 20_000
MAX_PREFIXES: Final = 3
MAX_CORE_OPS: Final = 64  # the prefixes of a larger counterexample would not be readable


@dataclass(frozen=True, slots=True)
class Prefix:
    """A partial linearization that no completed operation can extend.

    Attributes:
        order: The linearized operations.
        states: The state after each operation, as text.
        leaves: The final state, as text.
        rejected: The completed operations that real time allows next, each with the reason why the
            model rejects it.
    """

    order: list[Entry]
    states: list[str]
    leaves: str
    rejected: list[tuple[Entry, str]]


def longest_prefixes(core: Core, model: Model) -> list[Prefix]:
    """Return up to `MAX_PREFIXES` partial linearizations with the most completed operations.

    The result is empty for a counterexample of more than `MAX_CORE_OPS` operations. The search
    stops after `MAX_CONFIGURATIONS` states.
    """
    entries = [with_recorded_completion(e) for e in core.entries]
    if len(entries) > MAX_CORE_OPS:
        return []
    completed = sum(1 << i for i, e in enumerate(entries) if e.ret != OPEN)
    # The operations are not linearizable, so a prefix omits at least one completed operation.
    all_but_one = completed.bit_count() - 1
    maximal_prefixes = 0  # prefixes found with `all_but_one` completed operations
    dead_ends: list[tuple[int, int, list[int], Any]] = []
    tried = 0
    for first in core.initial if core.initial is not None else [model.init()]:
        seen: set[tuple[int, Hashable]] = set()
        stack: list[tuple[int, Any, list[int]]] = [(0, first, [])]
        while stack and tried < MAX_CONFIGURATIONS and maximal_prefixes < MAX_PREFIXES:
            done, state, order = stack.pop()
            if (done, state) in seen:
                continue
            seen.add((done, state))
            tried += 1
            extended = False
            # Push completed operations last, so that they are tried first.
            for i in sorted(
                _next_candidates(entries, done), key=lambda i: (entries[i].ret != OPEN, -i)
            ):
                e = entries[i]
                after = _apply_operation(model, state, e)
                if after is not INCONSISTENT:
                    extended = extended or e.ret != OPEN
                    stack.append((done | 1 << i, after, [*order, i]))
            if not extended:
                count = (done & completed).bit_count()
                dead_ends.append((count, -len(order), order, first))
                maximal_prefixes += count == all_but_one
    dead_ends.sort(key=lambda end: end[:2], reverse=True)
    prefixes: list[Prefix] = []
    best_count = dead_ends[0][0] if dead_ends else 0
    for count, _, order, first in dead_ends:
        if count < best_count or len(prefixes) == MAX_PREFIXES:
            break
        states = _states_along_order(model, first, [entries[i] for i in order])
        state = states[-1]
        rejected = [
            i
            for i in _next_candidates(entries, sum(1 << i for i in order))
            if entries[i].ret != OPEN
        ]
        prefix = Prefix(
            [entries[i] for i in order],
            [state_text(model, each) for each in states[1:]],
            state_text(model, state),
            [(entries[i], _rejection_reason(model, state, entries[i])) for i in rejected],
        )
        if all(other.order != prefix.order or other.leaves != prefix.leaves for other in prefixes):
            prefixes.append(prefix)
    return prefixes


def _states_along_order(model: Model, first: Any, order: Sequence[Entry]) -> list[Any]:
    """Return the initial state, and the state after each operation of a legal order."""
    states = [first]
    for e in order:
        states.append(_apply_operation(model, states[-1], e))
    return states


def with_recorded_completion(e: Entry) -> Entry:
    """Restore the completion of an operation, which shrinking may have removed."""
    pair = e.pair
    if pair is None or pair.done is None or pair.type != "ok" or pair.invoke.index != e.call:
        return e
    return replace(e, ret=pair.done.index)


def _next_candidates(entries: list[Entry], done: int) -> list[int]:
    """Return the indices of the entries that real-time order allows to be linearized next.

    `done` is the bit set of the entries that are already linearized.
    """
    left = [i for i in range(len(entries)) if not done >> i & 1]
    deadline = min((entries[i].ret for i in left), default=OPEN)
    return [i for i in left if entries[i].call <= deadline]


def _apply_operation(model: Model, state: Any, e: Entry) -> Any:
    """Apply an operation to a state, which may be the placeholder `OTHER`.

    `OTHER` stands for a state that no operation requires, so only operations that do not require
    one specific state are legal in it.
    """
    if state is not OTHER:
        return model.step(state, e.f, e.value, e.known)
    versions = model.versions(e.f, e.value, e.known) if isinstance(model, Versioned) else None
    if versions is None or not (versions[0] is ANY or isinstance(versions[0], AllBut)):
        return INCONSISTENT
    return state if versions[1] is KEEP else versions[1]


def _rejection_reason(model: Model, state: Any, e: Entry) -> str:
    versions = model.versions(e.f, e.value, e.known) if isinstance(model, Versioned) else None
    if versions is None or versions[0] is ANY:
        return f"the operation is impossible in the state {state_text(model, state)}"
    required = versions[0]
    if isinstance(required, AllBut):
        return f"the operation requires a state other than {state_text(model, required.state)}"
    if isinstance(required, Marker) and required is not OTHER:
        return "the operation is impossible in every state"
    are_collections = all(isinstance(each, tuple | frozenset) for each in (required, state))
    if are_collections and not isinstance(model, Registers):
        return _difference_text(required, state)
    if versions[1] is KEEP:  # a read, whose result is the state that it requires
        return f"expected {state_text(model, state)}, got {state_text(model, required)}"
    return (
        f"the operation requires the state {state_text(model, required)}, "
        f"not {state_text(model, state)}"
    )


def _difference_text(required: Any, state: Any) -> str:
    """Explain how a required collection differs from the current one.

    Shrinking may have dropped elements from a read, so the text names only the difference and does
    not quote the read's result.
    """
    absent = [v for v in required if v not in state]
    lacks = [v for v in state if v not in required]
    if absent:
        return f"the state does not contain {_values_text(absent[:3])}"
    if lacks:
        return f"the result is missing {_values_text(lacks[:3])}"
    return f"the elements are in the order {_values_text(state)}"


def state_text(model: Model, state: Any) -> str:
    if state is OTHER:
        return "some other value"
    if isinstance(model, FormatsStates):
        return model.told(state)
    has_elements = isinstance(state, tuple) and not isinstance(model, Registers)
    return _values_text(state) if has_elements else abbreviate(state)


def _values_text(values: Sequence[Any]) -> str:
    return abbreviate(values[0] if len(values) == 1 else tuple(values))
