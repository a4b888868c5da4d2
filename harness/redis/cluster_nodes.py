"""Parses replies to CLUSTER NODES."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from harness.host import Address


class ClusterMember(NamedTuple):
    """A line of CLUSTER NODES.

    Attributes:
        primary: The id of a replica's primary, or a primary's own id.
        slots: (first, last) ranges.
        linked: Whether the cluster bus link to the node is connected.
    """

    id: str
    address: Address
    flags: Sequence[str]
    primary: str
    epoch: int
    slots: Sequence[tuple[int, int]]
    linked: bool = True

    @property
    def is_primary(self) -> bool:
        """A replica that knows no primary lists none either, so the flags matter too."""
        return self.id == self.primary and "slave" not in self.flags

    @property
    def is_failing(self) -> bool:
        """Whether the queried node knows or suspects that this member has failed."""
        return "fail" in self.flags or "fail?" in self.flags

    @property
    def is_reachable_primary(self) -> bool:
        """Whether the queried node sees this member as a reachable primary."""
        return self.id == self.primary and self.linked and not self.is_failing


def parse_cluster_nodes(reply: str, *, by_name: bool = False) -> Iterator[ClusterMember]:
    """Yield the listed members. Raises `ValueError` for a malformed line.

    Args:
        by_name: Prefer announced host names, which TLS verifies.
    """
    for line in reply.splitlines():
        id, at, flags, primary, _, _, epoch, link, *slots = line.split()
        address, _, bus = at.partition("@")
        host, _, port = address.rpartition(":")
        host = (bus.split(",")[1] if by_name and "," in bus else "") or host
        # Entries in brackets describe slots that are being imported or migrated.
        ranges = (text.partition("-") for text in slots if not text.startswith("["))
        yield ClusterMember(
            id,
            (host, int(port)),
            flags.split(","),
            id if primary == "-" else primary,
            int(epoch),
            [(int(first), int(last or first)) for first, _, last in ranges],
            link == "connected",
        )


def own_member(members: Iterable[ClusterMember]) -> ClusterMember:
    """Return the queried node's own line. Raises `ValueError` if there is none."""
    for member in members:
        if "myself" in member.flags:
            return member
    raise ValueError("the reply to CLUSTER NODES has no line with the flag myself")
