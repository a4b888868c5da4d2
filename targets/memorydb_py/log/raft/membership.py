"""Raft's view of the AZs: the peers, the commit index, and the voting members.

Raft is safe because any two majorities share a member that remembers its log. A wiped disk breaks
that assumption. Suppose that AZ1 and AZ2 have stored an entry and AZ1 is then wiped: AZ1 and AZ3
both lack the entry and could elect a leader. Every store therefore has an incarnation number, and a
new store counts only once a committed membership record lists its incarnation. Raft itself uses the
last membership in the log, committed or not; with that rule, the wiped AZ and an outdated AZ could
readmit the wiped AZ by themselves.

The set of three AZs is fixed, so Raft's membership changes are not needed.
"""

from collections.abc import Callable
from typing import Protocol

import msgspec

from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.messages import Message
from targets.memorydb_py.log.store import Store

SendReply = Callable[[Message], None]


class PeerTransport(Protocol):
    """The network between this AZ and the other AZs, as Raft uses it."""

    def send(self, name: str, message: Message) -> None:
        """Send a message to another AZ, or drop the message if that AZ is not connected."""
        ...

    def partial_request_time(self, name: str) -> float:
        """Return the loop time of the latest bytes of an incomplete request from an AZ, or 0."""
        ...

    def last_receive_time(self, name: str) -> float:
        """Return the loop time when data last arrived from an AZ; 0.0 if it is not connected."""
        ...


class CommitIndex:
    """Raft's commitIndex. It is volatile: after a restart, the leader sends it again."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._known = 0

    @property
    def index(self) -> int:
        """The index of the last record known to be committed. Trimmed records always are."""
        base = self._store.index.base.index
        return self._known if self._known > base else base

    @property
    def id(self) -> Id:
        """The id of the last database entry known to be committed."""
        return self._store.index.id_at(self.index)

    def advance(self, index: int) -> None:
        """Mark the records up to an index as committed.

        The index of the last committed membership record is saved, because that record determines
        who may vote after a restart.
        """
        if index < self.index:
            raise InvariantViolation(f"the commit index decreased from {self.index} to {index}")
        self._known = index
        for at, _ in reversed(self._store.index.members):
            if at <= index:
                if at > self._store.meta.agreed:
                    self._store.file.save_soon(agreed=at)
                break


class Membership:
    """The AZs that may vote, by the last membership record known to be committed."""

    def __init__(self, store: Store, commit: CommitIndex) -> None:
        self._store = store
        self._commit = commit

    def is_voting_member(self, name: str, incarnation: int) -> bool:
        """Return whether an AZ is a voting member.

        `incarnation` identifies the AZ's store, and changes when its disk is wiped.
        """
        # The commit index is lost in a restart, so the saved index of the last committed membership
        # record may be later.
        agreed = max(self._commit.index, self._store.meta.agreed)
        return self._store.index.members_at(agreed).get(name) == incarnation

    def readmission_payload(self, name: str, incarnation: int) -> bytes | None:
        """Return a membership record's payload that lets an AZ vote again after a wipe.

        Return None while another membership record is uncommitted.
        """
        commit = self._commit.index
        if any(index > commit for index, _ in self._store.index.members):
            return None
        members = {**self._store.index.members_at(commit), name: incarnation}
        return msgspec.msgpack.encode(members)
