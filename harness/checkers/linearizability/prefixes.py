"""Finds the longest linearizable prefixes of a counterexample, and why each is a dead end.

These prefixes are Porcupine's partial linearizations, with a reason for each rejected operation.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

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


class _DeadEnd(NamedTuple):
    """A partial linearization that no completed operation can extend, as the search finds it.

    Attributes:
        initial: The state in which the order begins.
        order: The indices of the linearized entries.
        completed: The number of these entries that have a completion.
    """

    initial: Any
    order: list[int]
    completed: int


def longest_prefixes(core: Core, model: Model) -> list[Prefix]:
    """Return up to `MAX_PREFIXES` partial linearizations with the most completed operations.

    The result is empty for a counterexample of more than `MAX_CORE_OPS` operations. The search
    stops after `MAX_CONFIGURATIONS` states.
    """
    entries = [with_recorded_completion(e) for e in core.entries]
    if len(entries) > MAX_CORE_OPS:
        return []
    initial_states = core.initial if core.initial is not None else [model.init()]
    dead_ends = _find_dead_ends(entries, model, initial_states)
    # Among equally complete prefixes, prefer those with fewer operations of unknown outcome.
    dead_ends.sort(key=lambda end: (-end.completed, len(end.order)))
    prefixes: list[Prefix] = []
    for end in dead_ends:
        if end.completed < dead_ends[0].completed or len(prefixes) == MAX_PREFIXES:
            break
        prefix = _describe_dead_end(entries, model, end)
        # Different initial states can lead to prefixes that a reader could not tell apart.
        if all(other.order != prefix.order or other.leaves != prefix.leaves for other in prefixes):
            prefixes.append(prefix)
    return prefixes


def _find_dead_ends(
    entries: list[Entry], model: Model, initial_states: Iterable[Any]
) -> list[_DeadEnd]:
    """Search depth first, from each initial state, for orders that are dead ends.

    The search stops early once it has `MAX_PREFIXES` dead ends that omit only one completed
    operation. No dead end can be longer, because the operations are not linearizable.
    """
    completed = sum(1 << i for i, e in enumerate(entries) if e.ret != OPEN)  # a bit set
    all_but_one = completed.bit_count() - 1
    dead_ends: list[_DeadEnd] = []
    tried = maximal_prefixes = 0
    for initial in initial_states:
        seen: set[tuple[int, Hashable]] = set()
        stack: list[tuple[int, Any, list[int]]] = [(0, initial, [])]
        while stack and tried < MAX_CONFIGURATIONS and maximal_prefixes < MAX_PREFIXES:
            done, state, order = stack.pop()
            if (done, state) in seen:
                continue
            seen.add((done, state))
            tried += 1
            is_dead_end = True
            for i in _candidates_in_stack_order(entries, done):
                after = _apply_operation(model, state, entries[i])
                if after is INCONSISTENT:
                    continue
                stack.append((done | 1 << i, after, [*order, i]))
                if entries[i].ret != OPEN:
                    is_dead_end = False
            if is_dead_end:
                count = (done & completed).bit_count()
                dead_ends.append(_DeadEnd(initial, order, count))
                if count == all_but_one:
                    maximal_prefixes += 1
    return dead_ends


def _candidates_in_stack_order(entries: list[Entry], done: int) -> list[int]:
    """Return `_next_candidates` with the earliest completed operation last, to be tried first.

    Only completed operations must be linearized, so they lead to a long prefix soonest.
    """
    return sorted(_next_candidates(entries, done), key=lambda i: (entries[i].ret != OPEN, -i))


def _describe_dead_end(entries: list[Entry], model: Model, end: _DeadEnd) -> Prefix:
    """Replay a dead end, to get its states and the reason why each next operation is illegal."""
    order = [entries[i] for i in end.order]
    states = _states_along_order(model, end.initial, order)
    done = sum(1 << i for i in end.order)
    rejected = [entries[i] for i in _next_candidates(entries, done) if entries[i].ret != OPEN]
    return Prefix(
        order=order,
        states=[state_text(model, state) for state in states[1:]],
        leaves=state_text(model, states[-1]),
        rejected=[(e, _rejection_reason(model, states[-1], e)) for e in rejected],
    )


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
