"""Decides the histories of a model that declares itself a register, and verifies the declaration.

The register algorithms decide each key without calling the model. The model's own `step` then
confirms the verdict, so a false declaration raises an error and cannot change a verdict:

- *Valid:* the linearization is replayed with `step`, which takes one call per operation.
- *Invalid:* `step` is compared with the register for every operation, in every state that real time
  allows before it. By induction, both then accept the same orders. This takes about one call per
  operation and concurrent write, where a write of unknown outcome is concurrent with all later
  operations.

For example, a model that keeps the highest value written declares `write` as WRITE:

    write 5  |--|
    write 3        |--|
    read 5               |--|

A register cannot explain the read. But `write 3` may run in state 5, where `step` returns 5 and the
register returns 3, so the declaration is reported as false.
"""

import reprlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_entries import KeyEntries
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.checkers.linearizability.problem import Problem
from harness.checkers.linearizability.search import search
from harness.history.columns import OPEN, Columns, Marker
from harness.models.base import (
    ANY,
    CAS,
    INCONSISTENT,
    KEEP,
    READ,
    WRITE,
    AllBut,
    DeclaresRegister,
    Model,
    Versioned,
    implements_protocol,
)
from harness.models.register import CasRegister

# Calls of `step` that confirm violations, per search state of the budget. A call stores nothing, so
# it is cheaper than a search state.
STEPS_PER_CONFIGURATION: Final = 4
SAMPLED_OPERATIONS: Final = 8  # per operation name, to suggest a declaration
UNCONFIRMED_REASON: Final = (
    "the history violates the register that the model declares, but the checker exceeded its "
    "configurations budget before it had verified `register_roles`"
)
# By role: the name of the constant, which in lower case is the built-in register's operation.
_ROLE_NAMES: Final = {READ: "READ", WRITE: "WRITE", CAS: "CAS"}
_BEFORE_HISTORY: Final = -OPEN


class FalseDeclaration(ValueError):
    """Raised when a model's `step` contradicts its `register_roles`."""


class _Register(CasRegister):
    """The built-in register, with the operation names of a user's model."""

    def __init__(self, roles: Mapping[str, int], initial: Hashable) -> None:
        super().__init__(initial)
        self.roles = roles
        self._names = {f: _ROLE_NAMES[role].lower() for f, role in roles.items()}

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        try:
            return super().versions(self._names[f], value, known)
        except (TypeError, ValueError) as e:
            raise FalseDeclaration(
                f"register_roles declares {f!r} as {_ROLE_NAMES[self.roles[f]]}, but its value "
                f"{reprlib.repr(value)} does not fit that role ({e}); correct register_roles"
            ) from e

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        return super().mentions(self._names[f], value, known)

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        return super().without(self._names[f], value, known, dropped)


class _Transition(NamedTuple):
    """An operation, with the states that it requires and installs according to its role.

    Attributes:
        optional: Whether a linearization may omit the operation.
    """

    f: str
    value: Any
    known: bool
    optional: bool
    requires: Any
    installs: Any


def _declared_register(model: Any) -> _Register:
    """Return the register that a model declares. Raises ValueError for a malformed declaration."""
    roles = model.register_roles
    if not isinstance(roles, Mapping) or any(r not in (READ, WRITE, CAS) for r in roles.values()):
        raise ValueError(
            "register_roles must map operation names to READ, WRITE or CAS from "
            f"harness.models.base, but is {reprlib.repr(roles)}"
        )
    return _Register(roles, model.init())


def decide(problem: Problem) -> dict[int, KeyOutcome]:
    """Decide the keys whose operations all have a role. Raises `FalseDeclaration`."""
    model, register = problem.model, _declared_register(problem.model)
    covered = [
        k
        for k, entries in enumerate(problem.keys.entries)
        if all(e.f in register.roles for e in entries)
    ]
    keys = problem.keys.only(covered)
    outcomes = search(replace(problem, keys=keys, model=register, orders=True))
    steps_left = STEPS_PER_CONFIGURATION * problem.budget.configurations
    found = {}
    for k, entries, outcome in zip(covered, keys.entries, outcomes, strict=True):
        found[k] = replace(outcome, order=[])
        transitions = [
            _Transition(
                e.f, e.value, e.known, e.ret == OPEN, *register.versions(e.f, e.value, e.known)
            )
            for e in entries
        ]
        if outcome.valid is True:
            state = initial = register.init()
            is_searched = outcome.how != "zones"
            for i in outcome.order if is_searched else zone_order(entries, transitions, initial):
                state = _verified_step(model, register, state, transitions[i])
                assert state is not INCONSISTENT, "the linearization is illegal for the register"
        elif outcome.valid is False:
            for state, transition in _possible_steps(entries, transitions, register.init()):
                steps_left -= 1
                if steps_left < 0:
                    found[k] = replace(outcome, valid=None, how=UNCONFIRMED_REASON, core=[])
                    break
                _verified_step(model, register, state, transition)
    return found


def model_for_counterexample(model: Model, entries: Sequence[Entry]) -> Model:
    """Return the declared register if it decided the operations of a key, otherwise the model."""
    if not implements_protocol(model, DeclaresRegister):
        return model
    register = _declared_register(model)
    return register if KeyEntries.of(entries).names.issubset(register.roles) else model


def _verified_step(model: Model, register: _Register, state: Any, transition: _Transition) -> Any:
    """Return the model's next state. Raises `FalseDeclaration` if the register's is different."""
    f, value, known, optional, requires, installs = transition
    if requires is ANY or (
        state != requires.state if type(requires) is AllBut else state == requires
    ):
        expected = state if installs is KEEP else installs
    else:
        expected = INCONSISTENT
    actual = model.step(state, f, value, known)
    if actual is expected or actual == expected:
        return actual  # equal states, such as 1 and 1.0, may behave differently in the model
    # Rejecting an optional operation is equivalent to accepting it without an effect.
    if optional and actual in (state, INCONSISTENT) and expected in (state, INCONSISTENT):
        return state
    arguments = ", ".join(map(reprlib.repr, (state, f, value, known)))
    raise FalseDeclaration(
        f"register_roles declares {f!r} as {_ROLE_NAMES[register.roles[f]]}, so step({arguments}) "
        f"must return {reprlib.repr(expected)}, but it returned {reprlib.repr(actual)}; correct "
        f"`step`, or remove {f!r} from register_roles"
    )


def zone_order(
    entries: Sequence[Entry], transitions: Sequence[_Transition], initial: Hashable
) -> list[int]:
    """Return a linearization, as indices, of operations that the zone algorithm found valid.

    Each block (see native/linearizability/zones.hpp) is contiguous, and the blocks follow each
    other in the order of their zones. Optional operations whose value was never observed are
    omitted.
    """
    writers = {
        t.installs: t
        for t in transitions
        if t.optional and t.installs is not KEEP and t.installs != t.requires
    }
    observed = set()  # the values of optional operations that took effect
    for t in transitions:
        state = ANY if t.optional else t.requires
        while state in writers and state not in observed:
            observed.add(state)
            state = writers[state].requires
    readers: dict[Hashable, list[int]] = defaultdict(list)  # by state, in order of invocation
    swaps: dict[Hashable, int] = {}  # by state: the compare-and-set that replaces it
    writes = []
    for i in sorted(range(len(entries)), key=lambda i: entries[i].call):
        t = transitions[i]
        if t.installs is KEEP or t.installs == t.requires:
            if not t.optional:
                readers[t.requires].append(i)
        elif not t.optional or t.installs in observed:
            if t.requires is ANY:
                writes.append(i)
            else:
                swaps[t.requires] = i

    def completed_block(block: list[int], state: Hashable) -> list[int]:
        block += readers.get(state, ())
        while state in swaps:
            block.append(swaps[state])
            state = transitions[block[-1]].installs
            block += readers.get(state, ())
        return block

    def zone(block: list[int]) -> list[int]:
        return sorted((min(entries[i].ret for i in block), max(entries[i].call for i in block)))

    blocks = sorted((completed_block([i], transitions[i].installs) for i in writes), key=zone)
    return [i for block in (completed_block([], initial), *blocks) for i in block]


def _possible_steps(
    entries: Sequence[Entry], transitions: Sequence[_Transition], initial: Hashable
) -> Iterator[tuple[Any, _Transition]]:
    """Yield each operation with every state in which real time allows it to take effect.

    A state can be current from the invocation of its write until the first completion of a write
    that was invoked after that write had completed.
    """
    by_call = sorted(zip(entries, transitions, strict=True), key=lambda each: each[0].call)
    writes = [e for e, t in by_call if t.installs is not KEEP]
    calls = [e.call for e in writes]
    first_completions = [*accumulate((e.ret for e in reversed(writes)), min, initial=OPEN)][::-1]

    def overwritten_at(completion: int) -> int:
        return first_completions[bisect_right(calls, completion)]

    # The possible states and the operations in flight, each with the position at which that ends.
    states = {initial: overwritten_at(_BEFORE_HISTORY)}
    in_flight: dict[_Transition, int] = {}
    for e, t in by_call:
        states = {state: end for state, end in states.items() if end >= e.call}
        for state in states:
            yield state, t
        in_flight[t] = max(e.ret, in_flight.get(t, e.ret))
        if t.installs is not KEEP:
            in_flight = {other: end for other, end in in_flight.items() if end >= e.call}
            if t.installs not in states:
                for other in in_flight:
                    yield t.installs, other
            states[t.installs] = max(overwritten_at(e.ret), states.get(t.installs, e.call))


def suggestion(model: Model, columns: Columns) -> str:
    """Return a clause that suggests `register_roles` for an undecided history, or "".

    A declaration is suggested only if the model behaves like a register on a few operations.
    """
    if implements_protocol(model, DeclaresRegister):
        missing = [f for f in columns.names if f not in _declared_register(model).roles]
        why = f"register_roles has no role for {', '.join(map(repr, missing))}"
        return f"; keys needed the general search because {why}" if missing else ""
    if implements_protocol(model, Versioned):
        return ""
    samples: dict[str, set[tuple[Any, bool]]] = {f: set() for f in columns.names}
    for row in range(len(columns)):
        sample = samples[columns.names[columns.f[row]]]
        if len(sample) < SAMPLED_OPERATIONS:
            sample.add((columns.value(row), columns.ret[row] != OPEN))
    roles = {}
    for f, sample in samples.items():
        role = next((r for r in _ROLE_NAMES if _fits_role(model, f, r, sample)), None)
        if role is None:
            return ""
        roles[f] = role
    declaration = ", ".join(f'"{f}": {_ROLE_NAMES[role]}' for f, role in sorted(roles.items()))
    return (
        "; the model behaves like a register, so enable the faster register algorithms by adding "
        f"`register_roles = {{{declaration}}}` to it, with the roles from harness.models.base"
    )


def _fits_role(model: Model, f: str, role: int, sample: set[tuple[Any, bool]]) -> bool:
    """Return whether (value, known) pairs have a role in all states that they mention."""
    register = _Register({f: role}, model.init())
    try:
        transitions = [
            _Transition(f, value, known, not known, *register.versions(f, value, known))
            for value, known in sample
        ]
        mentioned = [state for t in transitions for state in (t.requires, t.installs)]
        for state in (register.init(), *mentioned):
            for t in () if isinstance(state, Marker | AllBut) else transitions:
                _verified_step(model, register, state, t)
    except Exception:  # a model that is not a register may fail in any way on a register's states
        return False
    return True
