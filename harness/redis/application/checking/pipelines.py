"""Enforces the order of pipelined commands, which a connection sends without awaiting replies.

A server executes them in the order in which they were sent, but their intervals overlap, which
alone would allow any order. So the search gets each command with its position in the pipeline, and
its states hold each connection's next position. This adds no states, because the set of executed
operations determines these positions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.linearizability.checker import decide_entries
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, Outcome
from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import NO_CONNECTION, AppOperation

# Converts a search budget into a limit on alternative states; see `_SearchModel`.
ALTERNATIVES_PER_CONFIGURATION: Final = 5


class Pipelines:
    """The operations in flight, by connection."""

    def __init__(self) -> None:
        self._sent: dict[
            int, dict[int, AppOperation]
        ] = {}  # by connection and call, in order of sending

    def begin(self, op: AppOperation) -> None:
        if op.keys or op.whole:
            self._sent.setdefault(op.connection, {})[op.call] = op

    def end(self, op: AppOperation) -> None:
        pipeline = self._sent.get(op.connection, {})
        pipeline.pop(op.call, None)
        if not pipeline:
            self._sent.pop(op.connection, None)

    def __iter__(self) -> Iterator[AppOperation]:
        return chain.from_iterable(self.by_connection())

    def by_connection(self) -> Iterable[Iterable[AppOperation]]:
        return [pipeline.values() for pipeline in self._sent.values()]

    def is_pipelined(self, op: AppOperation) -> bool:
        """Return whether an operation's connection has other operations in flight."""
        pipeline = self._sent.get(op.connection, {})
        return len(pipeline) > 1 and op.call in pipeline

    def after(self, op: AppOperation) -> Iterator[AppOperation]:
        """Yield the operations that follow an operation in its pipeline."""
        pipeline = self._sent.get(op.connection, {})
        return (other for call, other in pipeline.items() if call > op.call)

    def before(self, op: AppOperation) -> Iterator[AppOperation]:
        """Yield the operations of its pipeline that must have been executed before an operation."""
        for call, other in self._sent.get(op.connection, {}).items():
            if call >= op.call:
                return
            if other.known or (other.disconnected and op.disconnected):
                yield other


def pipeline_keys(operations: Iterable[AppOperation]) -> list[frozenset[bytes]]:
    """Return the keys of each run of overlapping operations on one connection."""
    last: dict[int, AppOperation] = {}
    current: dict[int, frozenset[bytes]] = {}
    finished: list[frozenset[bytes]] = []
    for op in sorted(operations, key=lambda op: op.call):
        before = last.get(op.connection)
        if before is not None and op.connection != NO_CONNECTION and op.call < before.ret:
            current[op.connection] = current.get(op.connection, before.keys) | op.keys
        elif op.connection in current:
            finished.append(current.pop(op.connection))
        last[op.connection] = op
    return [*finished, *current.values()]


class _Position(NamedTuple):
    """The position of an operation in a pipeline.

    Attributes:
        pipeline: The number of the pipeline.
        place: The number of earlier operations in the pipeline.
        required: The place up to which the pipeline must have been executed. The operations from
            there on have no reply, and may have been refused.
    """

    pipeline: int
    place: int
    required: int


class _BudgetExceeded(Exception):
    """The states of a search had more alternatives than its budget allows."""


class _SearchModel:
    """A model that begins in a given state, and limits the alternatives that it executes.

    A budget counts configurations, but one state may stand for many alternatives: each unanswered
    write may double them, if its key may have expired.
    """

    recurs = True
    cost = 50

    def __init__(self, model: ServerModel, state: Any, budget: Budget) -> None:
        self._model = model
        self._initial = state
        self._left = ALTERNATIVES_PER_CONFIGURATION * budget.configurations

    def init(self) -> Any:
        return self._initial

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        self._left -= self._model.width(state) - 1
        if self._left < 0:
            raise _BudgetExceeded
        return self._model.step(state, f, value, known)


class _PipelinedModel(_SearchModel):
    """A search model that also enforces the order of pipelined commands.

    Each operation's value is paired with its pipeline position, or None. Each state is paired with
    the next expected position in every pipeline.
    """

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        position, inner_value = value
        inner, places = state
        if position is not None:
            pipeline, place, required = position
            if not required <= places[pipeline] <= place:
                return INCONSISTENT
            places = (*places[:pipeline], place + 1, *places[pipeline + 1 :])
        after = super().step(inner, f, inner_value, known)
        return after if after is INCONSISTENT else (after, places)


def search_linearization(
    model: ServerModel, state: Any, operations: Iterable[AppOperation], until: int, budget: Budget
) -> tuple[Sequence[AppOperation], Outcome]:
    """Search for an order that explains the replies up to `until`, beginning in a state. Return the
    operations in order of invocation, to which the outcome's indexes refer, and the outcome."""
    by_call = sorted(operations, key=lambda op: op.call)
    entries = [_entry(op, until) for op in by_call]
    searched = _SearchModel(model, state, budget)
    if positions := _positions(by_call):
        count = 1 + max(position.pipeline for position in positions.values())
        searched = _PipelinedModel(model, (state, (0,) * count), budget)
        entries = [replace(e, value=(positions.get(i), e.value)) for i, e in enumerate(entries)]
    try:
        return by_call, decide_entries(entries, searched, budget)
    except _BudgetExceeded:
        return by_call, Outcome(None, "configurations", configurations=budget.configurations)


def _positions(operations: Sequence[AppOperation]) -> dict[int, _Position]:
    """Return the positions of the operations on connections that use pipelining, by index."""
    by_connection: dict[int, list[int]] = {}
    for i, op in enumerate(operations):
        if op.connection != NO_CONNECTION:
            by_connection.setdefault(op.connection, []).append(i)
    found: dict[int, _Position] = {}
    pipeline = 0
    for indexes in by_connection.values():
        if all(operations[i].ret < operations[j].call for i, j in pairwise(indexes)):
            continue
        required = 0
        for place, i in enumerate(indexes):
            found[i] = _Position(pipeline, place, required)
            if operations[i].known:
                required = place + 1
        pipeline += 1
    return found


def _entry(op: AppOperation, until: int) -> Entry:
    """Return an operation as the search sees it, if the history ended at `until`."""
    return Entry(op.f, op.value, op.known, op.call, op.ret if op.ret <= until else OPEN)
