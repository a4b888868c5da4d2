"""The state of a replay: the keyspace, the operations in flight, and the most recent operations."""

from collections.abc import Iterable, Sequence
from itertools import takewhile

from harness.checkers.budget import BudgetShare
from harness.plugins.applications.checking.budget import cost
from harness.plugins.applications.checking.execution import UndoSpan, may_change
from harness.plugins.applications.checking.model import Keyspace
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.pipelines import Pipelines


class ReplayState:
    """The state that a replay shares with its strategies, `Lookahead` and `Reordering`.

    Attributes:
        operations: All operations of the replay, in order of invocation.
        in_flight: The operations in flight, by key and invocation index.
        flushes: The FLUSHALL and FLUSHDB operations in flight, by invocation index.
        pipelines: The operations in flight, by connection.
        early: The invocation indexes of the operations that were executed before their reply
            arrived.
        spans: The most recently executed operations, in batches that can still be reordered.
        budget: The work that remains for executing operations more than once.
    """

    def __init__(self, keyspace: Keyspace, budget: BudgetShare, *, independent_keys: bool) -> None:
        """Create the state of a replay that has not started yet.

        Args:
            keyspace: The initial contents of the database.
            independent_keys: Whether an operation may overtake its connection's operations on other
                keys.
        """
        self.keyspace = keyspace
        self.operations: Sequence[AppOperation] = ()
        self.in_flight: dict[bytes, dict[int, AppOperation]] = {}
        self.flushes: dict[int, AppOperation] = {}
        self.pipelines = Pipelines()
        self.early: set[int] = set()
        self.spans = [UndoSpan(keyspace)]
        self.budget = budget
        self._independent_keys = independent_keys

    def start(self, operations: Sequence[AppOperation]) -> None:
        """Start a replay of operations, given in order of invocation."""
        self.operations = operations

    def charge(self, operations: Sequence[AppOperation]) -> None:
        """Charge the budget for executing operations again, with a copy of the keys they write."""
        keys = (key for op in operations if not op.is_read for key in op.keys)
        self.budget.spend(cost(operations, sum(map(self.keyspace.size, keys))))

    def begin(self, op: AppOperation) -> None:
        """Register an operation as in flight, because its request was sent."""
        self.pipelines.begin(op)
        if op.whole:
            self.flushes[op.call] = op
        self.mark_in_flight(op)

    def end(self, op: AppOperation) -> None:
        """Remove an operation from those in flight, because its reply arrived."""
        self.pipelines.end(op)
        self.flushes.pop(op.call, None)
        self.clear_in_flight(op)

    def end_closed_before(self, op: AppOperation) -> int:
        """End the unanswered operations that can no longer follow `op` on its keys.

        Returns how many of them have not been executed.
        """
        # Operations are in flight in order of invocation, so skip the backlog that follows `op`.
        on_keys = (
            each
            for key in op.keys
            for each in takewhile(lambda o: o is not op, self.in_flight.get(key, {}).values())
        )
        closed = {each: None for each in on_keys if each.closed < op.call}
        for each in closed:
            self.end(each)
        return sum(each.call not in self.early for each in closed)

    def mark_in_flight(self, op: AppOperation) -> None:
        for key in op.keys:
            self.in_flight.setdefault(key, {})[op.call] = op

    def clear_in_flight(self, op: AppOperation) -> None:
        for key in op.keys:
            on_key = self.in_flight[key]
            del on_key[op.call]
            if not on_key:
                del self.in_flight[key]

    def add_unnamed_keys(self, op: AppOperation) -> None:
        """Extend the keys of an executed operation with the undeclared keys that its scripts
        used."""
        used = self.keyspace.used
        for key in used.keys() - op.keys:
            self.spans[-1].saved.setdefault(key, used[key])
            self.in_flight.setdefault(key, {})[op.call] = op
        if used:
            op.keys |= used.keys()

    def save(self, op: AppOperation) -> None:
        """Save the keys that an operation may write, so that it can be undone."""
        if op.whole:
            self.spans[-1].save(self.keyspace.keys)
        elif may_change(self.keyspace, op):
            self.spans[-1].save(op.keys)

    def merge_last_spans(self, count: int) -> UndoSpan:
        """Merge the last `count` batches of executed operations into one undoable batch."""
        spans, joined = self.spans[-count:], UndoSpan(self.keyspace)
        joined.watches, joined.broken = spans[0].watches, spans[0].broken
        for span in spans:
            joined.add(span)
        return joined

    def is_contended(self, keys: Iterable[bytes]) -> bool:
        """Return whether a flush is in flight, or several operations on one of the keys."""
        return bool(self.flushes) or any(len(self.in_flight.get(key, ())) > 1 for key in keys)

    def concurrent_writes(self, op: AppOperation) -> list[AppOperation]:
        """Return the unexecuted writes in flight on an operation's keys."""
        found = {o.call: o for key in op.keys for o in self.in_flight.get(key, {}).values()}
        found |= self.flushes
        found.pop(op.call, None)
        return [o for o in found.values() if o.call not in self.early and not o.is_read]

    def sent_before(self, op: AppOperation) -> list[AppOperation]:
        """Return the unexecuted operations that precede an operation in its pipeline."""
        earlier = [o for o in self.pipelines.before(op) if o.call not in self.early]
        if self._independent_keys:
            return [o for o in earlier if not o.keys.isdisjoint(op.keys)]
        return earlier
