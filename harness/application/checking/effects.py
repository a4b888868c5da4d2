"""Which writes of an application still had an effect when all of them were lost.

What the application has removed or replaced itself, it does not miss: an element that was pushed
and popped again, a field that another write has set anew. So the writes are executed again, and
each is remembered for the parts of the keys that it has changed, until these hold what they would
without it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Final

from harness.application.checking.model import Keyspace, ServerModel
from harness.application.checking.operations import Done

# Commands that add to what a part holds, so that those before them matter, too. One that changes
# bytes or bits within a value is not among them: it may have replaced just those of another one.
ADDING: Final = frozenset(
    {"APPEND", "DECR", "DECRBY", "HINCRBY", "HINCRBYFLOAT", "INCR", "INCRBY", "INCRBYFLOAT",
     "ZINCRBY"}
)  # fmt: skip


class _Part:
    """A part of a key. `writes`: those that made it what it is, and not what it was."""

    def __init__(self, before: Any) -> None:
        self.writes: list[Done] = []
        self._before = before  # of elements: how many more there are

    def change(self, op: Done, how: Any, *, adds: bool) -> None:
        if type(how) is int:
            self._count(op, how)
        elif how[1] == self._before:
            self.writes = []
        else:
            self.writes = [*self.writes, op] if adds else [op]

    def _count(self, op: Done, more: int) -> None:
        before, self._before = self._before, self._before + more
        taken_back = min(abs(before), abs(more)) if before * more < 0 else 0
        del self.writes[:taken_back]
        self.writes += [op] * (abs(more) - taken_back)


class _Key:
    """What the writes did to a key."""

    def __init__(self, model: ServerModel, held: Any) -> None:
        """`held`: a copy of the key without them."""
        self._model = model
        self._first = self._held = held
        self._last: Done | None = None
        self._parts: dict[Hashable, _Part] = {}

    def change(self, op: Done, held: Any, *, adds: bool) -> None:
        """Take an operation, and a copy of the key after it."""
        found = self._model.differences(self._held, held)
        self._held = held
        if found is None:
            self._parts.clear()
        elif found:
            self._last = op
        for name, how in (found or {}).items():
            if name is None:  # the order of elements, of which each has its own writes
                continue
            part = self._parts.get(name)
            if part is None:
                part = self._parts[name] = _Part(0 if type(how) is int else how[0])
            part.change(op, how, adds=adds)

    def writes(self) -> list[Done]:
        """Return the writes that have an effect."""
        found = [op for its in self._parts.values() for op in its.writes]
        if not found and self._last and self._model.differences(self._first, self._held):
            return [self._last]  # the same elements are in another order
        return found


def effective(
    model: ServerModel,
    keyspace: Keyspace,
    execute: Callable[[Done], object],
    writes: Iterable[Done],
) -> list[tuple[Done, set[bytes]]]:
    """Return the acknowledged writes among some that have an effect after all of them, each with
    the keys that show it. `keyspace`: holds what was there without them, and all of them then.
    `execute`: executes an operation in it."""
    keys: dict[bytes, _Key] = {}
    for op in writes:
        for key in keyspace.keys if op.whole else op.keys:
            if key not in keys:
                keys[key] = _Key(model, keyspace.copy(key))
        keyspace.written.clear()
        execute(op)
        if not op.is_read:
            for key in keyspace.written & keys.keys():
                keys[key].change(op, keyspace.copy(key), adds=_adds(model, op, key))
    found: dict[int, tuple[Done, set[bytes]]] = {}
    for key, its in keys.items():
        for op in its.writes():
            if op.known:
                found.setdefault(op.call, (op, set()))[1].add(key)
    return list(found.values())


def _adds(model: ServerModel, op: Done, key: bytes) -> bool:
    """Return whether an operation adds to what a key holds."""
    words = op.value[0]
    commands: Sequence[Any] = words[2] if words[0] == "EXEC" else (words,)
    return any(
        str(each[0]).upper() in ADDING and key in model.keys_of("write", each) for each in commands
    )
