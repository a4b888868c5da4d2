"""The longest linearizable prefixes of a core, and why no operation can extend them: Porcupine's
partial linearizations, with reasons."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.linearizability.actions import brief
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.shrink import OTHER, Core
from harness.history.columns import OPEN, Marker
from harness.models.base import ANY, INCONSISTENT, KEEP, AllBut, Model, Versioned, Worded

CONFIGURATIONS_MAX: Final = 20_000
KEPT: Final = 3  # prefixes that are returned
ENTRIES_MAX: Final = 64  # of a core; longer prefixes would not be readable


@dataclass(frozen=True, slots=True)
class Prefix:
    """An order of operations that no completed operation can extend. `states`: the state after each
    of them, as text; `leaves`: the last of these. `rejected`: the completed operations that real
    time allows next, each with the reason why the model does not allow it."""

    order: list[Entry]
    states: list[str]
    leaves: str
    rejected: list[tuple[Entry, str]]


def longest_prefixes(core: Core, model: Model) -> list[Prefix]:
    """Return at most three prefixes with the most completed operations; none for a large core. At
    most CONFIGURATIONS_MAX configurations are tried."""
    entries = [as_recorded(e) for e in core.entries]
    if len(entries) > ENTRIES_MAX:
        return []
    completed = sum(1 << i for i, e in enumerate(entries) if e.ret != OPEN)
    all_but_one = completed.bit_count() - 1  # the most that is possible: the core is a violation
    longest = 0  # prefixes found with so many completed operations
    ends: list[tuple[int, int, list[int], Any]] = []
    tried = 0
    for first in core.initial if core.initial is not None else [model.init()]:
        seen: set[tuple[int, Hashable]] = set()
        stack: list[tuple[int, Any, list[int]]] = [(0, first, [])]
        while stack and tried < CONFIGURATIONS_MAX and longest < KEPT:
            done, state, order = stack.pop()
            if (done, state) in seen:
                continue
            seen.add((done, state))
            tried += 1
            extended = False
            # The last one is tried first: completed operations before others.
            for i in sorted(_next(entries, done), key=lambda i: (entries[i].ret != OPEN, -i)):
                e = entries[i]
                after = _step(model, state, e)
                if after is not INCONSISTENT:
                    extended = extended or e.ret != OPEN
                    stack.append((done | 1 << i, after, [*order, i]))
            if not extended:
                count = (done & completed).bit_count()
                ends.append((count, -len(order), order, first))
                longest += count == all_but_one
    ends.sort(key=lambda end: end[:2], reverse=True)
    kept: list[Prefix] = []
    most = ends[0][0] if ends else 0
    for count, _, order, first in ends:
        if count < most or len(kept) == KEPT:
            break
        states = _states(model, first, [entries[i] for i in order])
        state = states[-1]
        rejected = [i for i in _next(entries, sum(1 << i for i in order)) if entries[i].ret != OPEN]
        prefix = Prefix(
            [entries[i] for i in order],
            [told(model, each) for each in states[1:]],
            told(model, state),
            [(entries[i], _why(model, state, entries[i])) for i in rejected],
        )
        if all(other.order != prefix.order or other.leaves != prefix.leaves for other in kept):
            kept.append(prefix)
    return kept


def _states(model: Model, first: Any, order: Sequence[Entry]) -> list[Any]:
    """Return the first state, and that after each operation of an order that is legal."""
    states = [first]
    for e in order:
        states.append(_step(model, states[-1], e))
    return states


def as_recorded(e: Entry) -> Entry:
    """Return an operation with its own return, which a core leaves out where it does not matter."""
    pair = e.pair
    if pair is None or pair.done is None or pair.type != "ok" or pair.invoke.index != e.call:
        return e
    return replace(e, ret=pair.done.index)


def _next(entries: list[Entry], done: int) -> list[int]:
    """Return the indices of the entries that real time allows next."""
    left = [i for i in range(len(entries)) if not done >> i & 1]
    deadline = min((entries[i].ret for i in left), default=OPEN)
    return [i for i in left if entries[i].call <= deadline]


def _step(model: Model, state: Any, e: Entry) -> Any:
    if state is not OTHER:
        return model.step(state, e.f, e.value, e.known)
    versions = model.versions(e.f, e.value, e.known) if isinstance(model, Versioned) else None
    if versions is None or not (versions[0] is ANY or isinstance(versions[0], AllBut)):
        return INCONSISTENT
    return state if versions[1] is KEEP else versions[1]


def _why(model: Model, state: Any, e: Entry) -> str:
    versions = model.versions(e.f, e.value, e.known) if isinstance(model, Versioned) else None
    if versions is None or versions[0] is ANY:
        return f"the operation is impossible in the state {told(model, state)}"
    required = versions[0]
    if isinstance(required, AllBut):
        return f"the operation requires a state other than {told(model, required.state)}"
    if isinstance(required, Marker) and required is not OTHER:
        return "the operation is impossible in every state"
    if isinstance(required, tuple | frozenset) and isinstance(state, tuple | frozenset):
        return _differ(required, state)
    return f"the state would have to be {told(model, required)}, but is {told(model, state)}"


def _differ(required: Any, state: Any) -> str:
    """Return why a required collection is not the present one. A read that returned more than what
    matters here is not told as if it had returned only that."""
    absent = [v for v in required if v not in state]
    lacks = [v for v in state if v not in required]
    if absent:
        return f"the state does not contain {_told_values(absent[:3])}"
    if lacks:
        return f"the result is missing {_told_values(lacks[:3])}"
    return f"the elements are in the order {_told_values(state)}"


def told(model: Model, state: Any) -> str:
    if state is OTHER:
        return "some other value"
    if isinstance(model, Worded):
        return model.told(state)
    return _told_values(state) if isinstance(state, tuple) else brief(state)


def _told_values(values: Sequence[Any]) -> str:
    return brief(values[0] if len(values) == 1 else tuple(values))
