"""Explains a reply by reordering the most recently executed operations on the same keys.

For example, `SET x 1` and `SET x 2` overlap and are answered in that order, so the replay ends with
x = 2. A later `GET x` returns 1. Executing the two writes in the opposite order explains that
reply.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from harness.checkers.linearizability.outcome import Budget
from harness.plugins.applications.checking.execution import UndoSpan, try_execute
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.pipelines import pipeline_keys, search_linearization
from harness.plugins.applications.checking.replay_state import ReplayState

# How many spans (batches of recent operations) successive search attempts reorder.
SEARCH_DEPTHS: Final = (1, 2, 4, 8, 32)
# `move_earlier` moves an operation back across at most this many batches of recent operations.
MAX_MOVED_SPANS: Final = 6
# The maximum number of operations that are re-executed to find a position for one operation.
MAX_REEXECUTED: Final = 2_000
# When an operation is moved earlier, at most this many later commands of its pipeline move too.
MAX_FOLLOWING_COMMANDS: Final = 32
# A reordering is only a shortcut, so each of its searches is short.
BUDGET: Final = Budget(configurations=2_000)
# The smallest budget worth spending on a search that involves pipelines.
MIN_CONFIGURATIONS: Final = 100
# The search budget for operations with scripts, which is smaller because they are slow to model.
SCRIPT_BUDGET: Final = Budget(configurations=200)


class Reordering:
    """Re-executes the most recent operations of a replay in another order, to explain a reply.

    Attributes:
        bound: The operations that were ordered without regard to the other keys that their
            pipelines use. Each is a copy whose `keys` include those keys, because the full
            linearizability search must still check them together.
    """

    def __init__(self, model: ServerModel, state: ReplayState) -> None:
        self.bound: list[AppOperation] = []
        self._model = model
        self._state = state
        self._budget = BUDGET  # The current budget of a search that involves pipelines.

    def note_unexplained(self, op: AppOperation) -> None:
        """Add an operation whose reply no order explains to `bound`, if it depends on more keys.

        Pipelines and multi-key operations can link it to keys that it does not name.
        """
        keys = self._connected_keys(
            op, self._state.merge_last_spans(len(self._state.spans)).done, pipelined=True
        )
        if keys != op.keys:
            self.bound.append(replace(op, keys=keys))

    def move_earlier(self, op: AppOperation) -> bool:
        """Move an operation before operations that were answered earlier, if that explains its
        reply.

        The earlier commands of its pipeline move with it, and possibly the later commands too.
        Returns whether a valid position exists. If not, the keyspace is restored.
        """
        span_count = 2
        while (
            span_count < min(MAX_MOVED_SPANS, len(self._state.spans))
            and self._state.spans[-span_count].done[0].ret > op.call
        ):
            span_count += 1
        span_count = min(span_count, len(self._state.spans))
        recent = [each for span in self._state.spans[-span_count:] for each in span.done]
        span = None
        budget_left = MAX_REEXECUTED
        own: list[AppOperation] = []  # The earlier operations of the same connection.
        following = [o for o in self._state.pipelines.after(op) if o.call not in self._state.early][
            :MAX_FOLLOWING_COMMANDS
        ]
        for position in range(len(recent) - 1, -1, -1):
            other = recent[position]
            if other.connection == op.connection and other.call < op.call:
                own.insert(0, other)
                continue
            # Real time forbids moving an operation before one that completed before it began.
            completed = min(other.ret, other.closed)
            if completed < op.call:
                break
            while following and completed < following[-1].call:
                following.pop()
            if other.whole or not all(other.keys.isdisjoint(each.keys) for each in (op, *own)):
                if min(budget_left, self._state.budget.left) <= 0:
                    break
                budget_left -= len(recent)
                span = span or self._state.merge_last_spans(span_count)
                span.save(key for o in following for key in o.keys)
                later = [each for each in recent[position:] if each not in own]
                for moved_along in (following, []) if following else ([],):
                    order = [*recent[:position], *own, op, *moved_along, *later]
                    if self._reexecute(span, order):
                        self._state.early.update(o.call for o in moved_along)
                        span.done = order
                        self._state.spans[-span_count:] = [span]
                        return True
        if span is not None:
            self._reexecute(span, recent)
        return False

    def _reexecute(self, span: UndoSpan, order: Sequence[AppOperation]) -> bool:
        """Undo a batch of operations and redo them in `order`; return whether all replies fit."""
        span.restore()
        self._state.charge(order)
        return all(try_execute(self._state.keyspace, o) for o in order)

    def search(self, op: AppOperation) -> bool:
        """Search for an order of the most recent operations that also explains the reply of `op`.

        Orders that respect all pipelines are tried first. Returns whether an order was found and
        applied.
        """
        if self._search_spans(op, pipelined=True):
            return True
        linked_keys = self._keys_linked_by_pipelines(
            op, self._state.merge_last_spans(len(self._state.spans))
        )
        return bool(linked_keys) and self._search_spans(op, pipelined=False)

    def _search_spans(self, op: AppOperation, *, pipelined: bool) -> bool:
        """Reorder ever more of the recent operations until an order explains the reply of `op`.

        With `pipelined`, the search also includes the keys that pipelines link to the keys of `op`.
        """
        for span_count in SEARCH_DEPTHS:
            if span_count > len(self._state.spans) or self._state.budget.left <= 0:
                break
            span = self._state.merge_last_spans(span_count)
            keys = self._connected_keys(op, span.done, pipelined=pipelined)
            in_flight = {
                o.call: o for key in keys for o in self._state.in_flight.get(key, {}).values()
            }
            unexecuted = [
                o for o in in_flight.values() if o.keys <= keys and o.call not in self._state.early
            ]
            related = [o for o in span.done if o.whole or not keys.isdisjoint(o.keys)]
            # The search omits flushes, so a command could overtake one in its own pipeline.
            flushing = {o.connection for o in self._state.flushes.values()}
            if any(o.whole for o in related) or any(o.connection in flushing for o in unexecuted):
                return False
            if self._reorder_keys(
                op, span, keys, [*related, *(o for o in unexecuted if o is not op)]
            ):
                self._state.spans[-span_count:] = [span]
                if not pipelined:
                    self._record_pipeline_dependency(op, span)
                return True
        return False

    def _record_pipeline_dependency(self, op: AppOperation, span: UndoSpan) -> None:
        """Note that the full search must check `op` together with its pipeline's other keys."""
        if others := self._keys_linked_by_pipelines(op, span):
            self.bound.append(replace(op, keys=op.keys | others))

    def _keys_linked_by_pipelines(self, op: AppOperation, span: UndoSpan) -> frozenset[bytes]:
        """Return the additional keys that only pipelines link to the keys of `op`.

        The operations on those keys may refute an order that explains the reply of `op`.
        """
        keys = self._connected_keys(op, span.done, pipelined=True)
        return keys - self._connected_keys(op, span.done, pipelined=False)

    def _connected_keys(
        self, op: AppOperation, others: Sequence[AppOperation], *, pipelined: bool
    ) -> frozenset[bytes]:
        """Return the keys of `op`, and all keys that recent or in-flight operations link to them.

        With `pipelined`, the keys of one pipeline count as linked too.
        """
        key_sets = [o.keys for o in others]
        if pipelined:
            key_sets += _keys_of_order_dependent_pipelines([*others, *self._state.pipelines])
        keys, before = set(op.keys), 0
        while len(keys) > before:
            before = len(keys)
            for key_set in key_sets:
                if not keys.isdisjoint(key_set):
                    keys |= key_set
            for key in list(keys):
                for other in self._state.in_flight.get(key, {}).values():
                    if other.known:
                        keys |= other.keys
        return frozenset(keys)

    def _reorder_keys(
        self, op: AppOperation, span: UndoSpan, keys: frozenset[bytes], others: list[AppOperation]
    ) -> bool:
        """Search for a valid order of `op` and `others`, from the state before the batch `span`.

        If an order exists, it is applied to `keys` in the keyspace, and True is returned.
        """
        keyspace, model = self._state.keyspace, self._model
        saved = {key: span.saved[key] if key in span.saved else keyspace.copy(key) for key in keys}
        watches = tuple(
            sorted((n, watched) for n, watched in span.watches.items() if watched & keys)
        )
        state = model.state_of(saved, (watches, tuple(sorted(span.broken))))
        scripted = op.f == "script" or any(o.f == "script" for o in others)
        pipelined = self._state.pipelines.is_pipelined(op)
        budget = SCRIPT_BUDGET if scripted else BUDGET
        if pipelined:
            budget = Budget(configurations=min(budget.configurations, self._budget.configurations))
        operations, outcome = search_linearization(
            model, state, [*others, op], op.ret, budget, self._state.early, self._state.budget
        )
        if pipelined:
            # Once writes have been lost, every search fails, so each failure halves the budget.
            half = max(MIN_CONFIGURATIONS, self._budget.configurations // 2)
            self._budget = BUDGET if outcome.valid is True else Budget(configurations=half)
        if outcome.valid is not True:
            return False
        for i in outcome.order:
            each = operations[i]
            state = model.step(state, each.f, each.value, each.known)
        numbers = {n for n, watched in keyspace.watches.items() if watched & keys}
        keyspace.watches = {n: i for n, i in keyspace.watches.items() if n not in numbers}
        model.load(keyspace, state, keys)
        executed = [operations[i] for i in outcome.order]
        span.saved = {**saved, **span.saved}
        span.done = [o for o in span.done if keys.isdisjoint(o.keys)] + executed
        self._state.early.difference_update(o.call for o in operations)
        self._state.early.update(o.call for o in executed if o.ret > op.ret)
        return True


def _keys_of_order_dependent_pipelines(
    operations: Sequence[AppOperation],
) -> list[frozenset[bytes]]:
    """Return the keys of each pipeline that uses a key that one of the operations writes.

    In other pipelines, such as those of the final read, the order does not matter.
    """
    writes = [op for op in operations if not op.is_read]
    written = {key for op in writes for key in op.keys}
    has_flush = any(op.whole for op in writes)
    pipelines = pipeline_keys(operations) if writes else []
    return [keys for keys in pipelines if has_flush or not written.isdisjoint(keys)]
