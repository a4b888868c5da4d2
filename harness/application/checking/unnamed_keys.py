"""Whether there may be keys that no operation has named.

Functions, commands of modules and SWAPDB may have made any, and so may a script that nobody can
follow. Then a listing may have more keys than are known, and nobody knows how many there are. Only
a flush that came after all of these ends it.
"""

from __future__ import annotations

from harness.application.checking.model import Keyspace
from harness.application.checking.operations import Done


class Strangers:
    """Notes in a keyspace whether it may have such keys, from the operations on it."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._until = -1  # the latest return of what may have made them
        self._scripts: set[int] = set()  # under way, by call

    @property
    def may_come(self) -> bool:
        """Whether scripts are under way, which may make keys that they don't name."""
        return bool(self._scripts)

    def begin(self, op: Done) -> None:
        """Hear of an operation that is called: it may have happened before it is answered."""
        calls = op.is_scripted
        if op.f == "other" or (calls and not op.known):
            self._until = max(self._until, op.ret)
            self._keyspace.strangers = True
            if calls:
                self._extend(op)
        elif calls:
            self._scripts.add(op.call)

    def _extend(self, op: Done) -> None:
        """Add the keys to an operation without an answer that its scripts would use now without
        naming them: it may have written these."""
        keyspace = self._keyspace
        before = {key: keyspace.copy(key) for key in op.keys}
        watches, broken = dict(keyspace.watches), set(keyspace.broken)
        keyspace.used.clear()
        keyspace.execute(op.f, op.value, op.known)
        op.keys |= keyspace.used.keys()
        keyspace.put_back({**keyspace.used, **before})
        keyspace.watches, keyspace.broken = watches, broken

    def end(self, op: Done) -> None:
        """Hear of an operation that was answered, and executed."""
        calls = op.is_scripted
        if calls:
            self._scripts.discard(op.call)
        if not self._keyspace.strangers:
            return
        if op.whole and op.call > self._until:
            self._keyspace.strangers = False
        elif calls:  # the keyspace has noted it if this one could not be followed
            self._until = max(self._until, op.ret)
