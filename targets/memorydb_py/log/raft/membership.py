"""Raft's view of the AZs: the peers, the commit index, and the stores that count in a quorum.

Raft lets a majority decide, because any two majorities share a member that remembers. A member that
has lost its disk does not remember: AZ1 and AZ2 have an entry, AZ1 is wiped, and AZ1 and AZ3, which
both lack the entry, would elect a leader. So every store has an incarnation, and a new store counts
only when a committed members record names it. docs/transaction-log.md explains why the record must
be committed, whereas Raft itself uses the last membership in the log.

The three AZs are always the same, so Raft's membership changes are not needed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import msgspec

from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.messages import Message
from targets.memorydb_py.log.store import Store

Reply = Callable[[Message], None]


class Peers(Protocol):
    def send(self, name: str, message: Message) -> None:
        """Send a message to another AZ, if it is connected; else drop it."""
        ...

    def arriving(self, name: str) -> float:
        """Return when a part of a request of another AZ last came; 0 if none is under way."""
        ...

    def heard(self, name: str) -> float:
        """Return when anything last came from another AZ, 0.0 if it is not connected."""
        ...


class CommitIndex:
    """What this AZ knows to be committed. It is not on the disk: a leader tells it again."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._known = 0

    @property
    def index(self) -> int:
        """The last record known to be committed, at least the base."""
        base = self._store.index.base.index
        return self._known if self._known > base else base

    @property
    def id(self) -> Id:
        return self._store.index.id_at(self.index)

    def advance(self, index: int) -> None:
        """Note that the records up to an index are committed. The last members record among them
        is saved, as it says who may vote when this AZ starts again."""
        if index < self.index:
            raise Broken(f"the commit index decreased from {self.index} to {index}")
        self._known = index
        for at, _ in reversed(self._store.index.members):
            if at <= index:
                if at > self._store.meta.agreed:
                    self._store.file.save_soon(agreed=at)
                break


class Membership:
    """The voting members, as far as this AZ knows."""

    def __init__(self, store: Store, commit: CommitIndex) -> None:
        self._store = store
        self._commit = commit

    def has(self, name: str, incarnation: int) -> bool:
        """Return whether an AZ with this incarnation is a voting member."""
        agreed = max(self._commit.index, self._store.meta.agreed)
        return self._store.index.members_at(agreed).get(name) == incarnation

    def readmitting(self, name: str, incarnation: int) -> bytes | None:
        """Return the contents of the record that makes a wiped AZ a member again; None while
        another members record is not committed."""
        commit = self._commit.index
        if any(index > commit for index, _ in self._store.index.members):
            return None
        members = {**self._store.index.members_at(commit), name: incarnation}
        return msgspec.msgpack.encode(members)
