"""The commit index: up to which record the log can't change any more."""

from __future__ import annotations

from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.store import Store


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
