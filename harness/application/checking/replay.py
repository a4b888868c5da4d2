"""Replays an application's operations in the order of their replies.

That order respects real time, so the history is linearizable if the model returns the same replies.
This takes microseconds for each operation, whereas a search keeps every state that it has visited.
Most replies arrive in the order of execution. Where two do not, an operation in flight is executed
first, or a short search reorders the last operations on the same keys. A reply that neither
explains is a *doubt*, not a violation: another order of much earlier operations may explain it (see
`search`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from harness.application.checking.execution import Span, executed, tried
from harness.application.checking.lookahead import Ahead
from harness.application.checking.model import Keyspace, ServerModel
from harness.application.checking.operations import Done, about_key
from harness.application.checking.reordering import Reordered
from harness.application.checking.replay_state import Present
from harness.application.checking.unnamed_keys import Strangers
from harness.history.columns import OPEN

SPAN: Final = 16  # operations between two checkpoints to which a search can return
SPANS: Final = 32  # that are retained
# Commands after which it is known whether a key exists.
SHOWING_EXISTENCE: Final = frozenset(
    {"DECR", "DEL", "GET", "GETDEL", "GETSET", "HGETALL", "HLEN", "HSET", "INCR", "INCRBY", "LLEN",
     "LPUSH", "MSET", "RPUSH", "SADD", "SCARD", "SET", "SETEX", "SMEMBERS", "TYPE", "UNLINK"}
)  # fmt: skip


class Replay:
    """Replays the operations on one database.

    Attributes:
        doubts: The operations whose replies it could not explain.
        asked: A read of a single key for each unexpected entry or omission in a listing.
        miscounts: The DBSIZE operations with a wrong reply.
    """

    def __init__(
        self,
        model: ServerModel,
        keyspace: Keyspace,
        *,
        searches: bool = True,
        may_come: Callable[[Done], bool] = lambda op: True,
        apart: bool = False,
    ) -> None:
        """`keyspace`: the initial state. `searches`: whether a short search may look for another
        order. `may_come`, `apart`: see `Present`."""
        self.doubts: list[Done] = []
        self.asked: list[Done] = []
        self.miscounts: list[Done] = []
        self._searches = searches
        self._now = Present(keyspace, may_come, apart=apart)
        self._ahead = Ahead(self._now)
        self._reordered = Reordered(model, self._now)
        self._strangers = Strangers(keyspace)
        # Keys whose existence may depend on the order of writes, with the last write's reply.
        self._contended: dict[bytes, int] = {}

    def run(self, operations: Sequence[Done], until: int = OPEN) -> None:
        """Replay operations, given in order of invocation. With `until`, stop at that position or
        at the first doubt."""
        now = self._now
        now.take(operations)
        self._reordered.take(operations)
        calls = iter(operations)
        following = next(calls, None)
        for op in sorted((o for o in operations if o.known and o.ret <= until), key=_end):
            if self.doubts and until < OPEN:
                return
            while following is not None and following.call < op.ret:
                now.begin(following)
                self._strangers.begin(following)
                following = next(calls, None)
            if op.call in now.early:
                now.early.discard(op.call)
            else:
                self._answered(op)
                if not op.keys:
                    self._check_listing(op)
            self._strangers.end(op)
            self._replayed(op)
            now.end(op)

    @property
    def bound(self) -> list[Done]:
        """See `Reordered`."""
        return self._reordered.bound

    @property
    def written(self) -> set[bytes]:
        """The keys that have changed."""
        return self._now.keyspace.written

    def _answered(self, op: Done) -> None:
        """Execute an operation whose reply has just arrived."""
        now, keyspace, reordered = self._now, self._now.keyspace, self._reordered
        now.keep(op)
        in_flight = bool(now.sweeps) or any(len(now.open[key]) > 1 for key in op.keys)
        self._note_order(op, in_flight=in_flight)
        if in_flight or keyspace.near(op.keys, *op.value[2:]):
            correct = self._ahead.explains(op)
        else:
            correct = executed(keyspace, op)
            now.extend(op)
            if correct:
                now.spans[-1].done.append(op)
        if not (correct or reordered.inserts(op) or (self._searches and reordered.finds(op))):
            if op.is_scripted and not tried(keyspace, op):
                now.extend(op)
            self.doubts.append(op)
            reordered.note_doubt(op)
            kept = now.spans[-1].kept
            kept.update({key: keyspace.copy(key) for key in op.keys if key not in kept})
            keyspace.forget(op.keys)
            now.spans[-1].done.append(op)
            self._left(now.spans)
            now.spans = [Span(keyspace)]
        if len(now.spans[-1].done) >= SPAN:
            now.spans.append(Span(keyspace))
            self._left(now.spans[:-SPANS])
            del now.spans[:-SPANS]

    def _note_order(self, op: Done, *, in_flight: bool) -> None:
        """Track the keys whose existence may depend on the order of concurrent writes, until an
        operation that overlaps no other shows whether they exist."""
        for key in op.keys if in_flight or self._contended else ():
            last = self._contended.get(key, -1)
            if not op.is_read and (in_flight or op.call < last):
                self._contended[key] = max(op.ret, last)
            elif (
                op.call > last >= 0
                and not in_flight
                and str(op.value[0][0]).upper() in SHOWING_EXISTENCE
            ):
                del self._contended[key]

    def _check_listing(self, listing: Done) -> None:
        """Check a listing by the keys that it unexpectedly includes or omits."""
        if listing.value[0][0] == "DBSIZE":
            if not self.doubts and not self._is_possible_count(listing):
                self.miscounts.append(listing)
            return
        for key, there in self._now.keyspace.listed(*listing.value[:2]):
            if listing.call in self._now.open.get(key, ()):  # it is among the operations already
                continue
            if there and self._strangers.may_come:
                continue
            asked = about_key(listing, key, there=there)
            self.asked.append(asked)
            self._now.open_keys(asked)
            self._answered(asked)
            self._now.close_keys(asked)

    def _is_possible_count(self, listing: Done) -> bool:
        """Return whether the reply to DBSIZE is possible."""
        last = [op for span in self._now.spans for op in span.done]
        concurrent = [op for op in last if op.ret > listing.call]
        if self._strangers.may_come or (last and len(concurrent) == len(last)):  # or more of them
            return True
        if self._now.sweeps or any(op.whole for op in concurrent):
            return True
        unsure = set(self._contended).union(
            self._now.open, *(op.keys for op in concurrent if not op.is_read)
        )
        return self._now.keyspace.counts(listing.value[1], unsure)

    def _replayed(self, op: Done) -> None:
        """A hook that is called after each reply, while its operation still counts as in flight."""

    def _left(self, spans: Sequence[Span]) -> None:
        """A hook that receives the operations that no search will reorder any more."""


def _end(op: Done) -> int:
    return op.ret
