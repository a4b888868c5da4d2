"""What a replay of an application has come to: what the keys hold, what is under way, and what was
executed last."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Final

from harness.application.checking.execution import Span, changes, noticed
from harness.application.checking.model import Keyspace
from harness.application.checking.operations import Done
from harness.application.checking.pipelines import UnderWay

REPEATS: Final = 5  # for each operation


class Present:
    """`open`: what is under way, by key and call; `sweeps`: what is under way on all keys. `sent`:
    the same by connection. `early`: the calls of operations that were executed before their answer.
    `spans`: what was executed last. `repeats`: operations that may be executed again."""

    def __init__(
        self, keyspace: Keyspace, may_come: Callable[[Done], bool], *, apart: bool
    ) -> None:
        """`may_come`: returns whether an operation that is under way may still be executed.
        `apart`: a connection's operations on other keys need not come first."""
        self.keyspace = keyspace
        self.may_come = may_come
        self.open: dict[bytes, dict[int, Done]] = {}
        self.sent = UnderWay()
        self.sweeps: dict[int, Done] = {}
        self.early: set[int] = set()
        self.spans = [Span(keyspace)]
        self.repeats = 0
        self.operations: Sequence[Done] = ()
        self._apart = apart

    def take(self, operations: Sequence[Done]) -> None:
        """Begin with operations, given in order of invocation."""
        self.operations = operations
        self.repeats = 50_000 + REPEATS * len(operations)

    def begin(self, op: Done) -> None:
        """Hear that an operation was sent."""
        self.sent.begin(op)
        if op.whole:
            self.sweeps[op.call] = op
        self.open_keys(op)

    def end(self, op: Done) -> None:
        """Hear that an operation was answered."""
        self.sent.end(op)
        self.sweeps.pop(op.call, None)
        self.close_keys(op)

    def open_keys(self, op: Done) -> None:
        for key in op.keys:
            self.open.setdefault(key, {})[op.call] = op

    def close_keys(self, op: Done) -> None:
        for key in op.keys:
            its = self.open[key]
            del its[op.call]
            if not its:
                del self.open[key]

    @cached_property
    def noticed(self) -> dict[int, tuple[int, int]]:
        """See `noticed`. Most replays of a few operations end before they need it."""
        return noticed(self.operations)

    def extend(self, op: Done) -> None:
        """Add the keys to an operation that its scripts have used without naming them."""
        used = self.keyspace.used
        for key in used.keys() - op.keys:
            self.spans[-1].kept.setdefault(key, used[key])
            self.open.setdefault(key, {})[op.call] = op
        if used:
            op.keys |= used.keys()

    def keep(self, op: Done) -> None:
        """Keep what the keys hold that an operation may write."""
        kept = self.spans[-1].kept
        if op.whole:
            for key in self.keyspace.keys:
                if key not in kept:
                    kept[key] = self.keyspace.copy(key)
        elif changes(self.keyspace, op):
            for key in op.keys:
                if key not in kept:
                    kept[key] = self.keyspace.copy(key)

    def joined(self, back: int) -> Span:
        """Return the last spans as one."""
        first, *later = self.spans[-back:]
        joined = Span(self.keyspace)
        joined.watches, joined.broken = first.watches, first.broken
        for span in (first, *later):
            joined.add(span)
        return joined

    def under_way(self, op: Done) -> list[Done]:
        """Return the writes under way on the keys of an operation."""
        found = {o.call: o for key in op.keys for o in self.open.get(key, {}).values()}
        found |= self.sweeps
        found.pop(op.call, None)
        return [
            o
            for o in found.values()
            if o.call not in self.early and not o.is_read and self.may_come(o)
        ]

    def sent_before(self, op: Done) -> list[Done]:
        """Return what its connection had sent before an operation, and was not executed."""
        some = [o for o in self.sent.before(op) if o.call not in self.early]
        return [o for o in some if not o.keys.isdisjoint(op.keys)] if self._apart else some
