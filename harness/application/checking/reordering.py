"""Explains a reply by another order of the most recent operations on the same keys."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from harness.application.checking.execution import Span, tried
from harness.application.checking.model import ServerModel
from harness.application.checking.operations import Done
from harness.application.checking.pipelines import decide, pipelines
from harness.application.checking.replay_state import Present
from harness.checkers.linearizability.outcome import Budget

SEARCH_DEPTHS: Final = (1, 2, 4, 8, 32)  # the numbers of spans that a search reorders
MAX_MOVED_SPANS: Final = 6  # spans over which an operation may move
MAX_REEXECUTED: Final = 2_000  # operations that are executed again to find the place of one
STEPS_PER_OP: Final = 20
MAX_FOLLOWING: Final = 32  # operations of its connection that move with it
BUDGET: Final = Budget(configurations=2_000)
MIN_CONFIGURATIONS: Final = (
    100  # configurations for pipelines, which have many operations to choose from
)
SCRIPT_BUDGET: Final = Budget(configurations=200)  # as each step takes so much longer


class Reordered:
    """Executes the most recent operations in another order. `bound`: the operations whose order was
    found without the other keys of their pipelines, which a full search must still check."""

    def __init__(self, model: ServerModel, now: Present) -> None:
        self.bound: list[Done] = []
        self._model = model
        self._now = now
        self._budget = BUDGET  # for pipelines
        self._steps = 0  # the remaining budget of the searches with pipelines

    def take(self, operations: Sequence[Done]) -> None:
        """Begin with operations, given in order of invocation."""
        self._steps = 1_000_000 + STEPS_PER_OP * len(operations)

    def note_doubt(self, op: Done) -> None:
        """Note that no order explains an operation's reply."""
        keys = self._connected_keys(op, self._now.joined(len(self._now.spans)).done, piped=True)
        if keys != op.keys:
            self.bound.append(replace(op, keys=keys))

    def inserts(self, op: Done) -> bool:
        """Execute an operation before others that were answered first, if that explains its reply.
        The earlier commands of its pipeline move with it, and perhaps the later ones. If that
        fails, the keyspace is restored."""
        back = 2
        while (
            back < min(MAX_MOVED_SPANS, len(self._now.spans))
            and self._now.spans[-back].done[0].ret > op.call
        ):
            back += 1
        back = min(back, len(self._now.spans))
        last = [each for span in self._now.spans[-back:] for each in span.done]
        span = None
        left = MAX_REEXECUTED
        own: list[Done] = []  # of its connection
        following = [o for o in self._now.sent.after(op) if o.call not in self._now.early][
            :MAX_FOLLOWING
        ]
        for place in range(len(last) - 1, -1, -1):
            other = last[place]
            if other.connection == op.connection and other.call < op.call:
                own.insert(0, other)
                continue
            if other.ret < min(each.call for each in (op, *own)):
                break
            if other.whole or not all(other.keys.isdisjoint(each.keys) for each in (op, *own)):
                if min(left, self._now.repeats) <= 0:
                    break
                left -= len(last)
                self._now.repeats -= len(last)
                span = span or self._now.joined(back)
                for key in {key for o in following for key in o.keys if key not in span.kept}:
                    span.kept[key] = self._now.keyspace.copy(key)
                later = [each for each in last[place:] if each not in own]
                for some in (following, []) if following else ([],):
                    order = [*last[:place], *own, op, *some, *later]
                    if self._reexecute(span, order):
                        self._now.early.update(o.call for o in some)
                        span.done = order
                        self._now.spans[-back:] = [span]
                        return True
        if span is not None:
            self._reexecute(span, last)
        return False

    def _reexecute(self, span: Span, order: Sequence[Done]) -> bool:
        """Execute the operations of a span in another order; return whether all replies are
        correct."""
        keyspace = self._now.keyspace
        keyspace.put_back(span.kept)
        keyspace.watches, keyspace.broken = dict(span.watches), set(span.broken)
        return all(tried(keyspace, o) for o in order)

    def finds(self, op: Done) -> bool:
        """Search for an order of the most recent operations that also explains a reply. Orders that
        respect all pipelines are tried first."""
        if self._searched_back(op, piped=True):
            return True
        bound = self._bound(op, self._now.joined(len(self._now.spans)))
        return bool(bound) and self._searched_back(op, piped=False)

    def _searched_back(self, op: Done, *, piped: bool) -> bool:
        for back in SEARCH_DEPTHS:
            if back > len(self._now.spans):
                break
            span = self._now.joined(back)
            keys = self._connected_keys(op, span.done, piped=piped)
            under_way = {o.call: o for key in keys for o in self._now.open.get(key, {}).values()}
            new = [
                o
                for o in under_way.values()
                if o.keys <= keys and o.call not in self._now.early and self._now.may_come(o)
            ]
            some = [o for o in span.done if o.whole or not keys.isdisjoint(o.keys)]
            if any(o.whole for o in some):
                return False
            if self._explained(op, span, keys, [*some, *(o for o in new if o is not op)]):
                self._now.spans[-back:] = [span]
                if not piped:
                    self._note_bound(op, span)
                return True
        return False

    def _note_bound(self, op: Done, span: Span) -> None:
        if others := self._bound(op, span):
            self.bound.append(replace(op, keys=op.keys | others))

    def _bound(self, op: Done, span: Span) -> frozenset[bytes]:
        """Return the other keys that pipelines connect with an operation's keys. Their operations
        may refute the order that explains its reply."""
        keys = self._connected_keys(op, span.done, piped=True)
        return keys - self._connected_keys(op, span.done, piped=False)

    def _connected_keys(self, op: Done, others: Sequence[Done], *, piped: bool) -> frozenset[bytes]:
        """Return an operation's keys and the keys that recent or pending operations connect with
        them. `piped`: a pipeline connects keys, too."""
        used = [o.keys for o in others]
        if piped:
            used += _writing_pipelines([*others, *self._now.sent])
        keys, before = set(op.keys), 0
        while len(keys) > before:
            before = len(keys)
            for some in used:
                if not keys.isdisjoint(some):
                    keys |= some
            for key in list(keys):
                for other in self._now.open.get(key, {}).values():
                    if other.known:
                        keys |= other.keys
        return frozenset(keys)

    def _explained(self, op: Done, span: Span, keys: frozenset[bytes], others: list[Done]) -> bool:
        keyspace, model = self._now.keyspace, self._model
        kept = {key: span.kept[key] if key in span.kept else keyspace.copy(key) for key in keys}
        watches = tuple(sorted((n, its) for n, its in span.watches.items() if its & keys))
        state = model.state_of(kept, (watches, tuple(sorted(span.broken))))
        scripted = op.f == "script" or any(o.f == "script" for o in others)
        piped = self._now.sent.are_piped(op)
        budget = SCRIPT_BUDGET if scripted else BUDGET
        if piped:
            most = self._steps // (1 + len(others))
            if most < MIN_CONFIGURATIONS:
                return False
            most = min(most, budget.configurations, self._budget.configurations)
            budget = Budget(configurations=most)
        operations, outcome = decide(model, state, [*others, op], op.ret, budget)
        if piped:
            self._steps -= outcome.configurations * len(operations)
            half = max(
                MIN_CONFIGURATIONS, self._budget.configurations // 2
            )  # after a loss, none will help
            self._budget = BUDGET if outcome.valid else Budget(configurations=half)
        if outcome.valid is not True:
            return False
        for i in outcome.order:
            each = operations[i]
            state = model.step(state, each.f, each.value, each.known)
        numbers = {n for n, its in keyspace.watches.items() if its & keys}
        keyspace.watches = {n: i for n, i in keyspace.watches.items() if n not in numbers}
        model.load(keyspace, state, keys)
        executed = [operations[i] for i in outcome.order]
        span.kept = {**kept, **span.kept}
        span.done = [o for o in span.done if keys.isdisjoint(o.keys)] + executed
        self._now.early.difference_update(o.call for o in operations)
        self._now.early.update(o.call for o in executed if o.ret > op.ret)
        return True


def _writing_pipelines(operations: Sequence[Done]) -> list[frozenset[bytes]]:
    """Return the keys of each pipeline that uses a written key. In other pipelines, such as those
    of the final read, the order does not matter."""
    writes = [op for op in operations if not op.is_read]
    written = {key for op in writes for key in op.keys}
    whole = any(op.whole for op in writes)
    some = pipelines(operations) if writes else []
    return [keys for keys in some if whole or not written.isdisjoint(keys)]
