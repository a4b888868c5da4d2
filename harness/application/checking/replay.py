"""Replays what an application said, in the order in which the answers came.

That order respects real time. So if a server that executes one command after the other gives the
same replies, the history is linearizable: this takes microseconds an operation, for any length,
where a search keeps every state that it has seen. Most answers come in the order of execution. If
two came the other way round, a command that was under way is executed first, or a short search
finds an order for the last operations on the same keys. What neither explains is a doubt, and no
verdict: another order of much earlier operations may explain it (`search`).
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

SPAN: Final = 16  # operations from one place to which a search goes back to the next
SPANS: Final = 32
# Commands after which it is known whether a key exists.
TELLING: Final = frozenset(
    {"DECR", "DEL", "GET", "GETDEL", "GETSET", "HGETALL", "HLEN", "HSET", "INCR", "INCRBY", "LLEN",
     "LPUSH", "MSET", "RPUSH", "SADD", "SCARD", "SET", "SETEX", "SMEMBERS", "TYPE", "UNLINK"}
)  # fmt: skip


class Replay:
    """Replays the operations on one database. `doubts`: those that it could not explain."""

    def __init__(
        self,
        model: ServerModel,
        keyspace: Keyspace,
        *,
        searches: bool = True,
        may_come: Callable[[Done], bool] = lambda op: True,
        apart: bool = False,
    ) -> None:
        """`keyspace`: what the keys hold before the first operation. `searches`: a short search may
        look for another order. `may_come`, `apart`: see `Present`. `asked`: questions about single
        keys, which listings have answered otherwise than it seemed. `miscounts`: of keys."""
        self.doubts: list[Done] = []
        self.asked: list[Done] = []
        self.miscounts: list[Done] = []
        self._searches = searches
        self._now = Present(keyspace, may_come, apart=apart)
        self._ahead = Ahead(self._now)
        self._reordered = Reordered(model, self._now)
        self._strangers = Strangers(keyspace)
        # Keys of which the order of writes may decide whether they exist, with the last answer.
        self._beside: dict[bytes, int] = {}

    def run(self, operations: Sequence[Done], until: int = OPEN) -> None:
        """Replay operations, given in order of invocation; with `until`, only the answers that came
        until that position, and no further than to the first doubt."""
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
                    self._ask(op)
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
        """Execute an operation that was answered now."""
        now, keyspace, reordered = self._now, self._now.keyspace, self._reordered
        now.keep(op)
        under_way = bool(now.sweeps) or any(len(now.open[key]) > 1 for key in op.keys)
        self._note_order(op, under_way=under_way)
        if under_way or keyspace.near(op.keys, *op.value[2:]):
            right = self._ahead.explains(op)
        else:
            right = executed(keyspace, op)
            now.extend(op)
            if right:
                now.spans[-1].done.append(op)
        if not (right or reordered.inserts(op) or (self._searches and reordered.finds(op))):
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

    def _note_order(self, op: Done, *, under_way: bool) -> None:
        """Note of which keys the order of the last writes may decide whether they exist, until an
        operation that was alone has told."""
        for key in op.keys if under_way or self._beside else ():
            last = self._beside.get(key, -1)
            if not op.is_read and (under_way or op.call < last):
                self._beside[key] = max(op.ret, last)
            elif op.call > last >= 0 and not under_way and str(op.value[0][0]).upper() in TELLING:
                del self._beside[key]

    def _ask(self, listing: Done) -> None:
        """Judge a listing of keys by those of which it says something unexpected."""
        if listing.value[0][0] == "DBSIZE":
            if not self.doubts and not self._counts(listing):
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

    def _counts(self, listing: Done) -> bool:
        """Return whether there may have been so many keys while they were counted."""
        last = [op for span in self._now.spans for op in span.done]
        beside = [op for op in last if op.ret > listing.call]
        if self._strangers.may_come or (last and len(beside) == len(last)):  # or more of them
            return True
        if self._now.sweeps or any(op.whole for op in beside):
            return True
        unsure = set(self._beside).union(
            self._now.open, *(op.keys for op in beside if not op.is_read)
        )
        return self._now.keyspace.counts(listing.value[1], unsure)

    def _replayed(self, op: Done) -> None:
        """A hook that is called after each reply, while its operation still counts as in flight."""

    def _left(self, spans: Sequence[Span]) -> None:
        """Hear of operations to which no search goes back any more."""


def _end(op: Done) -> int:
    return op.ret
