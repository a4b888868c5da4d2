"""Encodes a model's operations and states as integers for the native search.

Operations with the same (f, value, known) behave identically, so each *distinct operation* is
encoded once. Where possible, it is encoded as the one state that it requires and the state that it
installs: on a register, `cas 1 2` requires 1 and installs 2. Other operations are *opaque*: the
search calls back into the model's `step`, once per (state, distinct operation).
"""

import math
import sys
from array import array
from collections.abc import Hashable, Sequence
from typing import Any, Final, cast

from harness.checkers.linearizability.outcome import Budget
from harness.history.columns import Marker
from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    AllBut,
    Model,
    MonotonicModel,
    StringModel,
    Versioned,
    can_revisit_state,
    implements_protocol,
    only_reads,
)

DistinctOp = tuple[str, Hashable, bool]
# Special state numbers, as in native/history.hpp: an operation is legal in any state, must be
# evaluated by the model's `step`, or keeps the state. A required state of -3 - n means "any state
# except n".
_ANY, _OPAQUE, _KEEP = -1, -2, -1
_MAX_EXPLORED_STATES: Final = 64  # models with more states are not explored exhaustively


class OutOfMemory(Exception):
    """The states of a model need more memory than the budget allows."""


class EncodedModel:
    """A model whose states and distinct operations are numbered. State 0 is the initial state.

    Attributes:
        requires: The state in which each distinct operation is legal, encoded as in
            native/history.hpp.
        installs: The resulting state of each distinct operation, encoded in the same way.
        needs_step: Whether these two states fail to describe some operation, so that the search
            must call `step`.
    """

    def __init__(
        self, model: Model, distinct_ops: Sequence[DistinctOp], operations: int, budget: Budget
    ) -> None:
        """Encode the distinct operations of a history that has `operations` operations in total.

        Raises `OutOfMemory` if the states exceed the budget. Errors of the model propagate.
        """
        self._model = model
        self._versioned = cast(Versioned, model) if implements_protocol(model, Versioned) else None
        self._distinct_ops = distinct_ops
        self._id_by_state: dict[Hashable, int] = {}
        self._state_by_id: list[Hashable] = []
        self._bytes_left = budget.bytes
        self._model_bytes = 0  # memory that the model holds outside its states
        self._meter = budget.meter
        self._steps_left = math.inf if budget.steps is None else budget.steps
        self._intern_state(model.init())
        self.requires, self.installs = array("i"), array("i")
        for op in range(len(distinct_ops)):
            requires, installs = self._encode_operation(op)
            self.requires.append(requires)
            self.installs.append(installs)
        finite = can_revisit_state(model) and not implements_protocol(model, StringModel)
        # NEVER is an example of a marker.
        finite = finite and not any(isinstance(s, Marker) for s in self._state_by_id)
        if _OPAQUE in self.requires and getattr(model, "cost", 1) == 1 and finite:
            # the limit keeps exploration linear in the size of the history
            self._resolve_opaque_operations(4 * operations)
        self.needs_step = _OPAQUE in self.requires

    @property
    def states(self) -> int:
        return len(self._state_by_id)

    @property
    def is_out_of_steps(self) -> bool:
        return self._steps_left < 0

    def step(self, state: int, op: int) -> int:
        """Return the next state: -1 if the operation is illegal, -2 if the budget is exhausted."""
        self._steps_left -= 1
        if self._steps_left < 0:
            return -2
        after = self._model.step(self._state_by_id[state], *self._distinct_ops[op])
        try:
            return -1 if after is INCONSISTENT else self._intern_state(after)
        except OutOfMemory:
            return -2

    def reaches(self, state: int, later: int) -> bool:
        """Return whether the state with number `state` can still lead to state number `later`."""
        model = cast(MonotonicModel, self._model)  # `isinstance` is too slow for every search step
        return model.reaches(self._state_by_id[state], self._state_by_id[later])

    def decode(self, requires: int, installs: int) -> tuple[Any, Any] | None:
        """Convert state numbers back to the model's states before and after an operation.

        Returns None for an operation that cannot be summarized by these two states.
        """
        if requires == _OPAQUE:
            return None
        state = self._state_by_id
        if requires < _OPAQUE:
            return AllBut(state[_OPAQUE - 1 - requires]), KEEP
        return (
            ANY if requires == _ANY else state[requires],
            KEEP if installs == _KEEP else state[installs],
        )

    def string_tables(self) -> tuple[list[str], list[str]] | None:
        """Return (states, suffix that each operation appends) for a string model, or None.

        With these lists, the native search appends strings itself and does not call `step`.
        """
        if not implements_protocol(self._model, StringModel):
            return None
        model = cast(StringModel, self._model)
        states = self._state_by_id
        suffixes = [model.appended(f, value) for f, value, _ in self._distinct_ops]
        if not all(type(s) is str for s in (*states, *suffixes)):
            return None
        return list(map(str, states)), suffixes

    def _encode_operation(self, op: int) -> tuple[int, int]:
        """Return the numbers of the state that an operation requires and the state it leaves."""
        f, value, known = self._distinct_ops[op]
        versions = (
            self._versioned.versions(f, value, known) if self._versioned is not None else None
        )
        if versions is None:
            if not known and only_reads(self._model, f, value, known):  # a read without a result
                return _ANY, _KEEP
            return _OPAQUE, op
        requires, installs = versions
        return self._encode_required_state(
            requires
        ), _KEEP if installs is KEEP else self._intern_state(installs)

    def _encode_required_state(self, requires: Any) -> int:
        if isinstance(requires, AllBut):
            return -3 - self._intern_state(requires.state)
        return _ANY if requires is ANY else self._intern_state(requires)

    def _intern_state(self, state: Hashable) -> int:
        """Return the number of a state. A new state is charged to the memory budget."""
        state_id = self._id_by_state.get(state)
        if state_id is None:
            state_id = self._id_by_state[state] = len(self._state_by_id)
            self._state_by_id.append(state)
            model_bytes = getattr(self._model, "bytes_kept", 0)
            self._bytes_left -= _size_bytes(state) + 100 + model_bytes - self._model_bytes
            self._model_bytes = model_bytes
            exhausted = self._bytes_left < 0
            if exhausted or (self._meter is not None and self._meter.over() == "memory"):
                raise OutOfMemory
        return state_id

    def _resolve_opaque_operations(self, max_steps: int) -> None:
        """Try to summarize each opaque operation by applying it in every reachable state.

        An operation is opaque if the model does not declare the states that it requires and
        installs. Gives up after `max_steps` steps, or if the model has too many states.
        """
        after: list[list[int]] = []
        distinct_ops = range(len(self._distinct_ops))
        steps = 0
        while len(after) < len(self._state_by_id):
            steps += len(distinct_ops)
            if steps > max_steps or len(self._state_by_id) > _MAX_EXPLORED_STATES:
                return
            state = len(after)
            after.append([self.step(state, op) for op in distinct_ops])
            if -2 in after[-1]:
                raise OutOfMemory
        for op in distinct_ops:
            if self.requires[op] == _OPAQUE:
                summary = _summarize_transitions([transitions[op] for transitions in after])
                if summary is not None:
                    self.requires[op], self.installs[op] = summary


def _size_bytes(state: Hashable) -> int:
    """Return the bytes that a state and its nested collections occupy.

    The values inside are not counted, because states share them.
    """
    size = sys.getsizeof(state)
    if isinstance(state, tuple | frozenset):
        size += sum(_size_bytes(each) for each in state if isinstance(each, tuple | frozenset))
    return size


def _summarize_transitions(after: Sequence[int]) -> tuple[int, int] | None:
    """Return the (required state, resulting state) that describes an operation, or None.

    `after[state]` is the result of the operation in that state, or -1 if it is illegal there.
    """
    legal = [state for state, to in enumerate(after) if to >= 0]
    if not legal:
        return None
    to = {after[state] for state in legal}
    if all(after[state] == state for state in legal):
        if len(legal) == len(after):
            return _ANY, _KEEP
        if len(legal) == 1:
            return legal[0], _KEEP
        others = [state for state in range(len(after)) if after[state] < 0]
        return (-3 - others[0], _KEEP) if len(others) == 1 else None
    if len(to) == 1 and len(legal) in (1, len(after)):
        return (legal[0] if len(legal) == 1 else _ANY), to.pop()
    return None
