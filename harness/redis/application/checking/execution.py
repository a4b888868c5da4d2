"""Executes single operations in a keyspace, and undoes them."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import combinations
from typing import Any, Final

from harness.redis.application.checking.model import Keyspace
from harness.redis.application.checking.operations import AppOperation

# `try_execute` tries every subset of the keys that may have expired, which takes exponential time.
# It therefore considers at most this many keys.
MAX_EXPIRING_KEYS: Final = 3


class Savepoint:
    """A state to which a keyspace can be restored, provided that each key is saved before a write.

    Attributes:
        saved: The earlier contents of the saved keys.
        watches: The WATCHes whose keys were unchanged, each with its keys.
        broken: The WATCHes with a modified key, whose EXEC must abort.
    """

    __slots__ = ("_keyspace", "broken", "saved", "watches")

    def __init__(self, keyspace: Keyspace, keys: Iterable[bytes] = ()) -> None:
        self._keyspace = keyspace
        self.saved: dict[bytes, Any] = {key: keyspace.copy(key) for key in keys}
        self.watches = dict(keyspace.watches)
        self.broken = set(keyspace.broken)

    def save(self, keys: Iterable[bytes]) -> None:
        """Save the keys that are not saved yet."""
        for key in keys:
            if key not in self.saved:
                self.saved[key] = self._keyspace.copy(key)

    def save_unnamed(self) -> None:
        """Save the previous contents of the undeclared keys that the last operation's scripts
        used."""
        for key, contents in self._keyspace.used.items():
            self.saved.setdefault(key, contents)

    def restore(self) -> None:
        """Restore the saved keys and all WATCHes."""
        self._keyspace.restore_keys(self.saved)
        self._keyspace.watches, self._keyspace.broken = dict(self.watches), set(self.broken)

    def undo_last(self) -> None:
        """Undo the operation that was just executed. Its declared keys must have been saved
        before."""
        self.save_unnamed()
        self.restore()


class UndoSpan(Savepoint):
    """A batch of consecutively executed operations that can be undone together.

    Attributes:
        done: The operations that were executed since the savepoint, in order.
    """

    __slots__ = ("done",)

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self.done: list[AppOperation] = []

    def add(self, later: UndoSpan) -> None:
        """Merge the directly following span into this span, so that `restore` undoes both."""
        self.done += later.done
        # If both spans saved a key, the older contents are the ones to restore.
        for key, contents in later.saved.items():
            self.saved.setdefault(key, contents)


def may_change(keyspace: Keyspace, op: AppOperation) -> bool:
    """Return whether an operation may change its keys. Even a read deletes a key that has
    expired."""
    return not op.is_read or bool(keyspace.maybe_expired_keys(op.keys, 0, op.value.returned_ms))


def execute_and_check(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute an operation; return whether its reply is correct."""
    keyspace.used.clear()
    return keyspace.execute(op.f, op.value, op.known)


def try_execute(keyspace: Keyspace, op: AppOperation) -> bool:
    """Execute an operation if its reply is correct; otherwise leave the keyspace unchanged.

    A key whose expiry time is close to the operation may or may not have expired, so each
    combination of such keys is tried. Returns whether some combination gives the recorded reply.
    """
    if not may_change(keyspace, op):
        # The operation changes nothing, so skip the savepoint, which copies values that may be
        # large.
        return execute_and_check(keyspace, op)
    savepoint = Savepoint(keyspace, op.keys)
    expiring = keyspace.maybe_expired_keys(op.keys, *op.value.times)[:MAX_EXPIRING_KEYS]
    for count in range(len(expiring) + 1):
        for expired in combinations(expiring, count):
            keyspace.expire(expired)
            if execute_and_check(keyspace, op):
                return True
            savepoint.undo_last()
    return False
