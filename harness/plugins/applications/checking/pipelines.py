"""Enforces the order of pipelined commands, which a connection sends without awaiting replies.

A server executes pipelined commands in the order in which they were sent. But their intervals
overlap, so the linearizability search alone would allow any order. The search therefore gets each
command with its position in the pipeline, and each search state holds every connection's next
position. This adds no states, because the set of executed operations determines the positions.

For example, a connection pipelines `SET x 1` and `GET x`, and the GET returns nil. By their
intervals alone, the GET could precede the SET. With their positions, no valid order exists.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.budget import BudgetShare
from harness.checkers.linearizability.checker import decide_entries
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, KeyOutcome
from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT
from harness.plugins.applications.checking.budget import BYTES_PER_UNIT, SEARCH_SHARE, cost
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import NO_CONNECTION, AppOperation

# One search state may stand for several possible keyspaces. This many count as one configuration.
ALTERNATIVES_PER_CONFIGURATION: Final = 5
# Begins the `f` of an unanswered operation that took effect by its completion, or never.
_OPTIONAL: Final = "optional "


class Pipelines:
    """The operations in flight, by connection."""

    def __init__(self) -> None:
        # Indexed by connection and then by invocation index, in the order of sending.
        self._sent: dict[int, dict[int, AppOperation]] = {}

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
        """Yield the in-flight operations that were sent after `op` on the same connection."""
        pipeline = self._sent.get(op.connection, {})
        return (other for call, other in pipeline.items() if call > op.call)

    def before(self, op: AppOperation) -> Iterator[AppOperation]:
        """Yield the in-flight operations on the same connection that must have been executed before
        `op`."""
        for call, other in self._sent.get(op.connection, {}).items():
            if call >= op.call:
                return
            # An earlier command without a result may have been refused, so it is optional. It is
            # required only if both commands lack a reply because the connection closed.
            if other.known or (other.disconnected and op.disconnected):
                yield other


def pipeline_keys(operations: Iterable[AppOperation]) -> list[frozenset[bytes]]:
    """Return the keys of each pipeline, which is a series of overlapping operations on a
    connection."""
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


class _PipelinePosition(NamedTuple):
    """The position of an operation in a pipeline.

    Attributes:
        pipeline: The number of the pipeline.
        place: The number of earlier operations in the pipeline.
        required: The number of operations at the start of the pipeline that must precede this
            operation. The operations between `required` and `place` have no reply, and may have
            been refused.
    """

    pipeline: int
    place: int
    required: int


class _BudgetExceeded(Exception):
    """A linearizability search has used up its share of the work, or its memory."""


class _SearchModel:
    """Wraps the server model for a search: sets the initial state, and limits the total work.

    Each value is a command with its keys and its cost. Steps are charged by cost, because a script,
    a large key or a state with many alternative keyspaces takes far longer than a simple command.
    """

    recurs = True
    cost = 50

    def __init__(self, model: ServerModel, state: Any, budget: Budget, share: BudgetShare) -> None:
        self._model = model
        self._initial = state
        self._share, self._budget = share, model.budget
        self._alternatives_left = ALTERNATIVES_PER_CONFIGURATION * budget.configurations
        self._states: set[Any] = set()

    def init(self) -> Any:
        return self._initial

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        width = self._model.width(state)
        self._alternatives_left -= width - 1
        has_work = self._share.left > 0 and self._alternatives_left >= 0
        if not has_work or self._budget.used_bytes > self._budget.bytes:
            raise _BudgetExceeded
        command, keys, units = value
        size = self._model.size(state, () if f == "read" else keys)
        self._share.spend(units * width + size // BYTES_PER_UNIT)
        after = self._model.step(state, f.removeprefix(_OPTIONAL), command, known)
        if after is not INCONSISTENT and after not in self._states:
            self._states.add(after)
            self._budget.used_bytes += size
        return self._model.either(state, after) if f.startswith(_OPTIONAL) else after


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
    model: ServerModel,
    state: Any,
    operations: Iterable[AppOperation],
    until: int,
    budget: Budget,
    executed: Container[int] | None = None,
    share: BudgetShare | None = None,
) -> tuple[Sequence[AppOperation], KeyOutcome]:
    """Search for an order of the operations that explains their replies and respects pipelines.

    Args:
        model: The model of the server.
        state: The model state before the operations.
        operations: The operations to order.
        until: A history index. Operations that complete later are treated as still in flight.
        budget: Further limits for a search that is only worth a short attempt.
        executed: The invocation indexes of the unanswered operations that must take effect before
            the server closes their connection. By default, each does so then or never, and the
            order lists it in both cases.
        share: The part of the model's budget that the search may spend.

    Returns:
        The operations in order of invocation, and the outcome, whose indexes refer to that list.
    """
    share = share or model.budget.share(SEARCH_SHARE)
    if share.left <= 0:
        return [], KeyOutcome(None, "configurations")
    if model.budget.used_bytes > model.budget.bytes // 4:
        model.clear_cache()
        model.budget.used_bytes = 0
    budget = Budget(min(budget.configurations, share.left), min(budget.bytes, model.budget.bytes))
    by_call = sorted(operations, key=lambda op: op.call)
    entries = [_to_search_entry(op, until, executed) for op in by_call]
    searched = _SearchModel(model, state, budget, share)
    if positions := _pipeline_positions(by_call):
        count = 1 + max(position.pipeline for position in positions.values())
        searched = _PipelinedModel(model, (state, (0,) * count), budget, share)
        entries = [replace(e, value=(positions.get(i), e.value)) for i, e in enumerate(entries)]
    try:
        outcome = decide_entries(entries, searched, budget)
    except _BudgetExceeded:
        outcome = KeyOutcome(None, "configurations")
    share.spend(len(entries) + outcome.configurations)
    return by_call, outcome


def _pipeline_positions(operations: Sequence[AppOperation]) -> dict[int, _PipelinePosition]:
    """Return the pipeline position of each operation on a pipelining connection, by list index."""
    by_connection: dict[int, list[int]] = {}
    for i, op in enumerate(operations):
        if op.connection != NO_CONNECTION:
            by_connection.setdefault(op.connection, []).append(i)
    found: dict[int, _PipelinePosition] = {}
    pipeline = 0
    for indexes in by_connection.values():
        # Without overlapping operations, real time already enforces the connection's order.
        if all(operations[i].ret < operations[j].call for i, j in pairwise(indexes)):
            continue
        required = 0
        for place, i in enumerate(indexes):
            found[i] = _PipelinePosition(pipeline, place, required)
            if operations[i].known:
                required = place + 1
        pipeline += 1
    return found


def _to_search_entry(op: AppOperation, until: int, executed: Container[int] | None) -> Entry:
    """Convert an operation to an entry for the search, as if the history ended at index `until`."""
    value = op.value, frozenset(op.keys), cost([op])
    if op.closed <= until and (executed is None or op.call in executed):
        f = _OPTIONAL + op.f if executed is None else op.f
        return Entry(f, value, False, op.call, op.closed)
    return Entry(op.f, value, op.known, op.call, op.ret if op.ret <= until else OPEN)
