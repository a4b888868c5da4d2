"""The replication ids and offsets that nodes reported when their roles were polled."""

from typing import ClassVar

import msgspec


class ReplicationReply(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """A node's reply to a poll. It describes the node at one moment of the poll. Times are in ns.

    Attributes:
        previous: When the poll began to which the node had last replied.
        history: A prefix of its replication id.
        parent: For a primary, a prefix of the id that its history continues; empty if it has none.
        fork: The last offset of `parent` that the primary has.
        offset: A primary's offset, if that counts every write. Redis counts only with a backlog.
    """

    node: str
    asked: int
    answered: int
    previous: int = 0
    is_primary: bool
    history: str
    parent: str = ""
    fork: int | None = None
    offset: int | None = None

    def repeats(self, other: ReplicationReply) -> bool:
        """Return whether two replies differ only in their times."""
        times = {"asked": other.asked, "answered": other.answered, "previous": other.previous}
        return msgspec.structs.replace(self, **times) == other


class ReplicationPolled(msgspec.Struct, frozen=True, kw_only=True):
    """The replication ids and offsets that nodes reported, with one entry per change."""

    NAME: ClassVar[str] = "replication-polled"
    replies: list[ReplicationReply] = []
