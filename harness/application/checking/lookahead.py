"""Explains a reply by operations that are under way, and were executed before the one that it
answers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from harness.application.checking.execution import LATE, executed, tried
from harness.application.checking.operations import Done
from harness.application.checking.preconditions import questions
from harness.application.checking.replay_state import Present

TRIES: Final = 200  # of commands under way before one that was answered
FALLING: Final = ("DECR", "DECRBY")  # replies of others grow, if they count

# An operation, and what its keys and the WATCHes were before it.
Tried = tuple[Done, dict[bytes, Any], tuple[dict[str, frozenset[bytes]], set[str]]]


class Ahead:
    """Executes operations before their answers."""

    def __init__(self, now: Present) -> None:
        self._now = now
        self._tries = 0
        self._heeds = True  # the order in which others saw effects
        self._trail: list[Tried] = []  # what was executed to explain one reply, in order

    def explains(self, op: Done) -> bool:
        """Execute operations that are under way before this one, if that explains its reply."""
        others = sorted(self._now.under_way(op), key=lambda o: o.ret)
        if self._now.sent.are_piped(op) and self._now.repeats > 0 and self._in_batches(op):
            self._trail.clear()
            self._now.early.remove(op.call)
            return True
        if self._in_turn(op, others):
            self._now.spans[-1].done.append(op)
            return True
        for self._heeds in (True, False):
            self._tries = TRIES
            if self._reached(op, frozenset({op.connection})):
                self._trail.clear()
                self._now.early.remove(op.call)
                return True
            if not any(o.call in self._now.noticed for o in others):
                break
        return False

    def _fits(self, op: Done) -> bool | None:
        """Return whether an operation would have its reply now; None if only a try tells."""
        asked = questions(op.f, *op.value[:2]) if op.known and len(op.keys) == 1 else []
        if not asked or self._now.keyspace.near(op.keys, *op.value[2:]):
            return None
        times = op.value[2:]
        return any(self._now.keyspace.execute("read", (*each, *times), True) for each in asked)

    def _in_turn(self, op: Done, others: Sequence[Done]) -> bool:
        """Execute an operation after those like it that are under way, in the order that their
        replies tell. Where this ends without it, what was executed was right, too."""
        like = [o for o in others if o.known and o.value[0][0] == op.value[0][0]]
        if type(op.value[1]) is int and str(op.value[0][0]).upper() not in FALLING:
            like.sort(key=lambda o: o.value[1] if type(o.value[1]) is int else 0)
        while not (fits := self._fits(op)):
            following = None if fits is None else next(filter(self._fits, like), None)
            if following is not None and self._now.sent_before(following):
                return False
            if following is None:
                return False
            like.remove(following)
            self._now.keep(following)
            executed(self._now.keyspace, following)
            self._now.early.add(following.call)
            self._now.spans[-1].done.append(following)
        right = executed(self._now.keyspace, op)
        self._now.extend(op)
        return right

    def _in_batches(self, op: Done) -> bool:
        """Execute all that a connection has under way, one after the other, as servers mostly do,
        after the same of others: of those that began to send earlier, or of those that are answered
        later, as Redis answers the last one first."""
        early = self._now.early
        lines = [
            [o for o in its if o.known and o.call not in early] for its in self._now.sent.lines()
        ]
        lines = sorted((its for its in lines if its), key=lambda its: its[0].call)
        if self._first_others(op, lines):
            return True
        lines.sort(key=lambda its: -its[0].ret)
        return self._first_others(op, lines)

    def _first_others(self, op: Done, lines: Iterable[list[Done]]) -> bool:
        """Execute lines until that of an operation; leave out others that don't fit."""
        for its in lines:
            start, self._tries = len(self._trail), len(its)
            right = all(map(self._tried, its))
            if not right:
                self._undo(start)
            if its[0].connection == op.connection:
                break
        if op.call in self._now.early:
            return True
        self._undo(0)
        return False

    def _reached(self, op: Done, busy: frozenset[int]) -> bool:
        """Execute an operation, with what its connection had sent before, and what others have
        under way if only that explains their replies. If nothing does, nothing has changed. `busy`:
        the connections whose operations wait for this one."""
        start = len(self._trail)
        for each in (*self._now.sent_before(op), op):
            while not self._tried(each):
                if not self._one_explains(each, busy) and not any(
                    self._reached(o, busy | {o.connection}) for o in self._others(each, busy)
                ):
                    self._undo(start)
                    return False
        return True

    def _one_explains(self, op: Done, busy: frozenset[int]) -> bool:
        """Execute what makes an operation the next one."""
        start = len(self._trail)
        for o in self._others(op, busy):
            if self._reached(o, busy | {o.connection}):
                if self._tried(op):
                    self._undo(len(self._trail) - 1)
                    return True
                self._undo(start)
        return False

    def _others(self, op: Done, busy: frozenset[int]) -> Iterator[Done]:
        """Yield the writes under way that may explain a reply, those first that others saw
        first."""
        some = [o for o in self._now.under_way(op) if o.connection not in busy]
        some.sort(key=lambda o: (self._now.noticed.get(o.call, LATE), o.ret))
        for o in some:
            if self._tries > 0 and self._is_next(
                o, (each for each in [*some, op] if each is not o)
            ):
                yield o

    def _tried(self, op: Done) -> bool:
        """Execute an operation before its answer, if its reply is right then."""
        if self._tries == 0:
            return False
        self._tries -= 1
        keyspace = self._now.keyspace
        self._now.keep(op)
        keys = keyspace.keys if op.whole else op.keys
        before = {key: keyspace.copy(key) for key in keys}
        watched = dict(keyspace.watches), set(keyspace.broken)
        if not tried(keyspace, op):
            return False
        self._trail.append((op, {**keyspace.used, **before}, watched))
        self._now.extend(op)
        self._now.early.add(op.call)
        self._now.spans[-1].done.append(op)
        return True

    def _undo(self, start: int) -> None:
        """Take back what was tried."""
        self._now.repeats -= len(self._trail) - start
        while len(self._trail) > start:
            op, before, watched = self._trail.pop()
            self._now.keyspace.put_back(before)
            self._now.keyspace.watches, self._now.keyspace.broken = watched
            self._now.early.remove(op.call)
            self._now.spans[-1].done.pop()

    def _is_next(self, op: Done, others: Iterable[Done]) -> bool:
        """Return whether others saw the effect of this operation before those of the rest. In a
        queue, elements tell only when they leave in which order they came."""
        if not self._heeds or op.is_read:
            return True
        noticed = self._now.noticed.get(op.call, LATE)
        return all(self._now.noticed.get(o.call, LATE) >= noticed for o in others)
