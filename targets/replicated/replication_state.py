"""The harness' view of replication: the primaries, their succession, and replica lag."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from msgspec import structs

from harness.errors import EnvironmentFailed
from harness.history.event_types.replication_polls import ReplicationReply
from harness.topology import Shard, Topology
from targets.control import ControlPath
from targets.replicated.observer import ID_CHARS


@dataclass
class KnownTopology:
    """The topology by which clients are routed, shared by the objects that update it."""

    current: Topology

    def set_primary(self, shard: Shard, primary: str | None) -> None:
        self.update(replace(self.current.shard_named(shard.name) or shard, primary=primary))

    def update(self, shard: Shard) -> None:
        shards = self.current.shards
        self.current = Topology(tuple(shard if s.name == shard.name else s for s in shards))


async def query_replication_info(control: ControlPath, node: str) -> dict[str, str]:
    """Return a node's INFO REPLICATION, or no fields if it does not reply."""
    try:
        return await control.info(node, "replication")
    except EnvironmentFailed:
        return {}


async def query_replication_of_nodes(
    control: ControlPath, nodes: Sequence[str]
) -> dict[str, dict[str, str]]:
    """Return each node's INFO REPLICATION."""
    replies = await asyncio.gather(*(query_replication_info(control, node) for node in nodes))
    return dict(zip(nodes, replies, strict=True))


def replication_reply(
    node: str, info: Mapping[str, str], *, asked: int, answered: int
) -> ReplicationReply:
    """Return the ids and offsets of a reply to INFO REPLICATION."""

    def number(name: str) -> int | None:
        return int(info[name]) if info.get(name, "").isdecimal() else None

    history, is_primary = info.get("master_replid", "")[:ID_CHARS], info.get("role") == "master"
    reply = ReplicationReply(
        node=node, asked=asked, answered=answered, is_primary=is_primary, history=history
    )
    # A replica's second id describes when it reconnected, not where the history forked.
    parent, first_own = info.get("master_replid2", ""), number("second_repl_offset")
    if is_primary and parent.strip("0") and first_own is not None:
        reply = structs.replace(reply, parent=parent[:ID_CHARS], fork=first_own - 1)
    if is_primary and info.get("repl_backlog_active") == "1":
        reply = structs.replace(reply, offset=number("master_repl_offset"))
    return reply


def lag_bytes(primary: Mapping[str, str], replica: Mapping[str, str]) -> int | None:
    """Return a replica's lag in bytes, given its own and its primary's INFO REPLICATION.

    Returns None if the replica does not follow the primary's replication history.
    """
    if replica.get("role") != "slave" or primary.get("role") != "master":
        return None
    offset = replica.get("slave_repl_offset", replica.get("master_repl_offset"))
    if offset is None or "master_repl_offset" not in primary:
        return None  # a compatible server may report neither offsets nor replication ids
    replica_offset, history = int(offset), replica.get("master_replid")
    if history != primary.get("master_replid") and (
        history != primary.get("master_replid2")
        or replica_offset
        >= int(primary.get("second_repl_offset", -1))  # the first byte of the new history
    ):
        return None
    # The replica may have been queried later than the primary, and so appear to be ahead.
    return max(0, int(primary["master_repl_offset"]) - replica_offset)


# `PrimaryLineage` decides which of several nodes that claim to be the primary is the newest. A
# promoted replica gets a new replication id, and keeps its former primary's id as its second id
# (`master_replid`, `master_replid2`). So a primary is older than another if its id is the other's
# second id. For example, of n1 (id A) and n2 (id B, second id A), n2 is the newer. This fails for a
# replica that never received its primary's history, such as one that awaits its first full sync;
# the code that promotes such a replica calls `record_promotion`.

POLLS_BEFORE_FAILBACK: Final = 5  # polls before clients return to a primary that they abandoned


@dataclass(frozen=True)
class PrimaryClaim:
    """A node that claims to be a primary, with its replication ids ("" if not reported)."""

    node: str
    id: str
    second_id: str
    offset: int


class PrimaryLineage:
    """Chooses which of several self-declared primaries the clients should use.

    It remembers the replication histories (replication ids) that clients have followed. Clients
    never return to a history that a promotion has superseded. They return to another abandoned
    history only after `POLLS_BEFORE_FAILBACK` polls without any other primary.
    """

    def __init__(self) -> None:
        self._id: str | None = None
        self._node: str | None = None  # the node with that replication id
        self._superseded_ids: dict[str, None] = {}  # ids that a promotion has replaced
        self._abandoned_ids: dict[str, None] = {}  # ids abandoned without a promotion
        self._polls_waited = 0

    def record_promotion(self, node: str) -> None:
        """Record that an operator has promoted `node`.

        Clients never return to the previous primary's replication id.
        """
        if self._id and node != self._node:
            self._superseded_ids.setdefault(self._id)

    def choose_primary(self, claims: Sequence[PrimaryClaim]) -> str | None:
        """Return the node that clients should use; None if all reported primaries are stale."""
        for claim in claims:
            if any(claim.id and claim.id == other.second_id for other in claims):
                self._superseded_ids.setdefault(claim.id)
        eligible = [claim for claim in claims if claim.id not in self._superseded_ids]
        candidates = [claim for claim in eligible if claim.id not in self._abandoned_ids]
        if eligible and not candidates:
            self._polls_waited += 1
            if self._polls_waited < POLLS_BEFORE_FAILBACK:
                return None
            candidates = eligible
        self._polls_waited = 0
        if not candidates:
            return None
        current = [claim for claim in candidates if claim.id and claim.id == self._id]
        # Stay with the current replication id if possible; otherwise prefer the highest offset.
        newest = current[0] if current else max(candidates, key=lambda claim: claim.offset)
        if self._id and newest.id != self._id:
            retired_ids = (
                self._superseded_ids if newest.second_id == self._id else self._abandoned_ids
            )
            retired_ids.setdefault(self._id)
        self._abandoned_ids.pop(newest.id, None)
        self._id, self._node = newest.id or self._id, newest.node
        return newest.node
