"""A node's view of the cluster: the nodes, their addresses, and slot ownership.

The logs decide who owns a slot. Nodes only announce what their logs say, and announcements can be
late or reordered. For each shard, the announcement with the highest log position therefore wins.
Each slot carries a count of its migrations. If several shards announce a slot, the highest count
wins. Going by arrival time would let a former owner take a slot back.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Collection, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import msgspec

from harness.host import Address
from harness.redis.resp import Error
from harness.topology import SLOTS
from targets.memorydb_py.log.interface import NodeInfo
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.slots.ownership import NEVER_SEEN, Range, SlotMap, equal_value_runs
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

NOT_SERVED = Error("CLUSTERDOWN Hash slot not served")


class _SlotSpan(NamedTuple):
    """A range of slots with the same ownership state.

    Attributes:
        last_owner: The current or most recent owner.
        unowned_since: The loop time since which the slots have had no owner, or None.
    """

    first: int
    last: int
    last_owner: str | None
    unowned_since: float | None

    def is_orphaned(self, now: float, after_s: float) -> bool:
        return self.unowned_since is not None and self.unowned_since < now - after_s


class ClusterView:
    """The nodes of all shards, from their announcements and initially from the configuration.

    Attributes:
        addresses: The client address of each node.
        shards: The announcement with the highest log position for each shard.
        unowned: Whether some slots have no known owner, as happens during a migration.
    """

    def __init__(self, context: NodeContext, own: str, thresholds: Thresholds = DEFAULTS) -> None:
        """Create the view from the configuration. `own` is the name of this node."""
        self.addresses: dict[str, Address] = dict(context.nodes)
        self.shards: dict[str, NodeInfo] = {}
        self._own_name = own
        self._orphaned_s = thresholds.orphaned_slot_ms / 1000
        self._shard_of = dict.fromkeys(context.nodes, context.shard)
        # The names of the nodes that are connected to the log; None if unknown.
        self._connected: Collection[str] | None = None
        self.unowned = True
        # Disjoint ranges that cover all slots, in slot order.
        self._spans = [_SlotSpan(0, SLOTS - 1, None, asyncio.get_running_loop().time())]
        self._owners: SlotMap[str | None] = SlotMap(None)  # the owning shard of each slot
        self._migration_counts = SlotMap(NEVER_SEEN)  # how often each slot has migrated

    def record_announcements(
        self, nodes: Sequence[NodeInfo], connected: Collection[str] | None = None
    ) -> None:
        """Record announcements and, if given, the names of the nodes connected to the log."""
        self._connected = self._connected if connected is None else connected
        for node in nodes:
            self.addresses[node.name] = (node.host, node.port)
            self._shard_of[node.name] = node.shard
            known = self.shards.get(node.shard)
            if known is not None and (node.epoch, node.n) < (known.epoch, known.n):
                continue
            self.shards[node.shard] = node if known is None else _with_fallback_primary(node, known)
            if known is None or list(known.slots) != list(node.slots):
                self._recompute_slot_owners()
        if nodes:
            self._drop_empty_shards()

    def is_connected(self, name: str) -> bool:
        """Return whether a node is connected to the log, as far as is known."""
        return name == self._own_name or self._connected is None or name in self._connected

    def is_last_node_of_shard(self, name: str) -> bool:
        """Return whether a node is the last one of a shard that owns slots."""
        shard = self._shard_of[name]
        return self.nodes_of(shard) == [name] and shard in self._owners.values_within(0, SLOTS - 1)

    def forget_node(self, name: str) -> None:
        """Forget a node that will not come back."""
        del self.addresses[name], self._shard_of[name]
        self._drop_empty_shards()

    def _drop_empty_shards(self) -> None:
        """Forget shards that have neither nodes nor slots any more."""
        for shard in [s for s in self.shards if s not in self._shard_of.values()]:
            if all(span.last_owner != shard for span in self._spans):
                del self.shards[shard]

    def _recompute_slot_owners(self) -> None:
        """Recompute each slot's owner from the slots that the shards have announced.

        If several shards announce a slot, the shard that reports the most migrations of it wins.
        """
        self._owners, self._migration_counts = SlotMap(None), SlotMap(NEVER_SEEN)
        claims = [
            (moves, node.shard, first, last)
            for node in self.shards.values()
            for first, last, moves in node.slots
        ]
        # Ranges that have migrated more often are applied later, so the latest owner overwrites
        # earlier ones.
        for moves, shard, first, last in sorted(claims):
            self._owners.fill(first, last, shard)
            self._migration_counts.fill(first, last, moves)
        before, now = self._spans, asyncio.get_running_loop().time()
        self._spans = []
        for first, end in pairwise(sorted({*self._owners.edges, *(span.first for span in before)})):
            old_span = before[bisect_right(before, first, key=attrgetter("first")) - 1]
            owner = self._owners[first]
            since = (
                None if owner else now if old_span.unowned_since is None else old_span.unowned_since
            )
            span = _SlotSpan(first, end - 1, owner or old_span.last_owner, since)
            # Merge with the previous span if both have the same owner and state.
            if self._spans and self._spans[-1][2:] == span[2:]:
                span = span._replace(first=self._spans.pop().first)
            self._spans.append(span)
        self.unowned = any(span.unowned_since is not None for span in self._spans)

    def orphaned_slots(self) -> list[int]:
        """Return the slots that have had no owner for longer than `orphaned-slot-ms`."""
        now = asyncio.get_running_loop().time()
        spans = [span for span in self._spans if span.is_orphaned(now, self._orphaned_s)]
        return [slot for span in spans for slot in range(span.first, span.last + 1)]

    def nodes_of(self, shard: str) -> list[str]:
        """Return the names of a shard's nodes."""
        return sorted(name for name, node_shard in self._shard_of.items() if node_shard == shard)

    def shard_of(self, node: str) -> str:
        """Return the name of the shard that a node belongs to."""
        return self._shard_of[node]

    def owned_slot_ranges(self) -> Sequence[tuple[int, int, str]]:
        """Return (first, last, shard) for all owned slots.

        A slot that is changing owner is listed under its last owner, where clients wait. Most
        client libraries fail on an unassigned slot.
        """
        now, spans = asyncio.get_running_loop().time(), self._spans
        owners = equal_value_runs(
            None if span.is_orphaned(now, self._orphaned_s) else span.last_owner for span in spans
        )
        return [(spans[a].first, spans[b].last, shard) for a, b, shard in owners if shard]

    def have_migrated_since(self, slots: Sequence[Range]) -> bool:
        """Return whether every given slot has migrated again.

        Each range is (first, last, number of migrations so far). A slot has migrated if its owner
        reports a higher count.
        """
        return all(
            min(self._migration_counts.values_within(first, last)) > moves
            for first, last, moves in slots
        )

    def owner_of(self, slot: int) -> NodeInfo | None:
        """Return the latest announcement of the shard that owns a slot, or None."""
        return self.shards.get(self._owners[slot] or "")

    def moved_error(self, slot: int) -> Error:
        """Return the MOVED error for a slot of another shard, or CLUSTERDOWN if it has no owner."""
        owner = self.owner_of(slot)
        if owner is None:
            return NOT_SERVED
        host, port = self.addresses.get(owner.leader or "", (owner.host, owner.port))
        return Error(f"MOVED {slot} {host}:{port}")


def _with_fallback_primary(node: NodeInfo, before: NodeInfo) -> NodeInfo:
    """Return the announcement `node`, with the primary of `before` if it names no primary.

    Clients can wait at the previous primary, and most client libraries fail on a slot without a
    node.
    """
    return msgspec.structs.replace(
        node,
        leader=node.leader or before.leader,
        version=before.version if node.version is None else node.version,
    )
