"""Slot routing: which keys a node serves, and what it announces to other nodes.

Commands on other keys are redirected, or wait while the ownership of their slots is transferred.
Nodes announce the primary of their shard, its slots, and the slots that it is migrating.
"""

import sys
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Protocol

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command, Error
from harness.topology import slot_of
from targets.engine.table import CommandSpec, find
from targets.memorydb_py.log.interface import Directory, NodeInfo
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.channels import PubSubChannels
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.migrations import FLUSHES, slot_in_ranges
from targets.memorydb_py.slots.ownership import Range, format_slot_ranges
from targets.servers.transactions import Transactions


class RoutingNode(Protocol):
    """The part of a node that `Routing` uses."""

    context: NodeContext
    shard: Shard
    cluster: ClusterView
    table: Mapping[bytes, CommandSpec[Any]]
    transactions: Transactions
    blocking: Blocking
    channels: PubSubChannels


class Routing:
    """Redirects or delays commands according to slot ownership.

    `frozen` lists the slots whose ownership is being transferred. No shard serves them, and their
    clients wait. Clients of other primaries also wait while a slot has no known owner.
    """

    def __init__(self, node: RoutingNode) -> None:
        self.frozen: list[Range] = []
        self._node = node
        self._shard = node.shard
        self._cluster = node.cluster
        self._postponed_sessions: list[Connection] = []

    # --- slot ownership

    def is_local(self, key: bytes) -> bool:
        """Return whether this shard serves the slot of a key."""
        slot = slot_of(key)
        return self._shard.slots.owns(slot) and not slot_in_ranges(slot, self.frozen)

    def is_foreign(self, slot: int) -> bool:
        """Return whether this shard does not own a slot."""
        slots = self._shard.slots
        return slots.known and not slots.owns(slot)

    def moved_error(self, slot: int) -> Error | None:
        """Return MOVED for another shard's slot, otherwise None.

        A slot without a known owner gives None at first, and CLUSTERDOWN after
        `orphaned-slot-ms`.
        """
        if not self.is_foreign(slot):
            return None
        owner = self._cluster.owner_of(slot)
        known = owner is not None and owner.shard != self._node.context.shard
        return (
            self._cluster.moved_error(slot)
            if known or slot in self._cluster.orphaned_slots()
            else None
        )

    # --- postponing commands

    @property
    def may_postpone_commands(self) -> bool:
        """Whether some commands may have to wait; see `postpone_if_migrating`."""
        return bool(self.frozen) or self._cluster.unowned or bool(self._shard.moves.incoming)

    def postpone_if_migrating(
        self, session: Connection, command: Command, spec: CommandSpec[Any]
    ) -> bool:
        """Postpone a command until a shard serves its slot; return whether it was postponed."""
        if not self._must_wait(command, spec):
            return False
        sometimes("a command waited until a shard served its slot")
        self._postponed_sessions.append(session)
        session.postpone(command)
        return True

    def _must_wait(self, command: Command, spec: CommandSpec[Any]) -> bool:
        keys = spec.keys_of(command)
        if command[0].upper() in FLUSHES and self._shard.moves.incoming:
            return True  # otherwise the flush would miss the keys that are being imported
        if not keys:  # FLUSHALL, KEYS or a script may touch slots that are changing owner
            accesses_data = spec.write or spec.nested or "readonly" in spec.flags
            return accesses_data and bool(self.frozen)
        slot = slot_of(keys[0])
        unowned = self.is_foreign(slot) and self.moved_error(slot) is None
        return unowned or slot_in_ranges(slot, self.frozen)

    def postpone_transaction_if_migrating(self, session: Connection) -> bool:
        """Postpone EXEC if a queued command must wait for its slot; return whether it did."""
        queued_with_specs = [(c, find(self._node.table, c)) for c in session.queued or ()]
        waits = any(spec is not None and self._must_wait(c, spec) for c, spec in queued_with_specs)
        if session.aborted or not waits:
            return False
        sometimes("a transaction waited until a shard served its slot")
        self._postponed_sessions.append(session)
        session.postpone((b"EXEC",))
        return True

    def retry_postponed_commands(self) -> None:
        """Let the postponed commands retry."""
        held, self._postponed_sessions = self._postponed_sessions, []
        for session in held:
            if not session.closing:
                session.unblock()

    def retry_if_slots_orphaned(self) -> None:
        """Release the waiting clients if some slots have had no owner for too long."""
        if self._postponed_sessions and self._cluster.orphaned_slots():
            sometimes("a slot had no owner for so long that its clients were sent away")
            self.retry_postponed_commands()

    # --- slots that have moved

    def on_ownership_change(self) -> None:
        """Redirect the clients of slots that have moved, and retry the postponed commands."""
        self._redirect_clients_of_moved_slots()
        self.retry_postponed_commands()

    def _redirect_clients_of_moved_slots(self) -> None:
        """Notify clients that watch, block on or subscribe to keys whose slots have moved away."""
        node, slots = self._node, self._shard.slots
        if not slots.known or slots.whole:
            return
        node.transactions.touch([k for k in node.transactions.watchers if self._has_moved_away(k)])
        for key in [key for key in node.blocking.by_key if self._has_moved_away(key)]:
            for session, _ in node.blocking.clients_blocked_on(key):
                sometimes("a client was blocked on a key whose slot moved away")
                node.blocking.remove(session)
                session.reply(self._cluster.moved_error(slot_of(key)))
                session.unblock()
        for name in [name for name in node.channels.listeners[b"s"] if self._has_moved_away(name)]:
            node.channels.close_shard_channel(name)

    def _has_moved_away(self, key: bytes) -> bool:
        """Return whether a key's slot belongs to another, known shard."""
        slot = slot_of(key)
        return not self._shard.slots.owns(slot) and self._cluster.owner_of(slot) is not None


class AnnouncerNode(Protocol):
    """The part of a node that `NodeAnnouncer` uses."""

    host: Host
    settings: Settings
    context: NodeContext
    shard: Shard
    cluster: ClusterView
    routing: Routing
    committed: int


class NodeAnnouncer:
    """Announces this node to the others, and handles their announcements."""

    def __init__(self, node: AnnouncerNode, directory: Directory | None) -> None:
        """Create the announcer.

        Args:
            directory: Relays announcements between nodes; None if the log cannot relay them.
        """
        self._node = node
        self._directory = directory

    def announce_change(self) -> None:
        """Announce a change of this shard's primary or slots."""
        info = self.build_announcement()
        self._node.cluster.record_announcements([info])
        if self._directory is not None:
            self._directory.tell(info)
        self._node.routing.on_ownership_change()

    def on_announcements(self, nodes: Sequence[NodeInfo], connected: Collection[str]) -> None:
        """Handle other nodes' announcements. `connected` names all connected nodes."""
        self._node.cluster.record_announcements(nodes, connected)
        self._node.routing.on_ownership_change()

    def build_announcement(self) -> NodeInfo:
        """Return this node's announcement."""
        node, shard = self._node, self._node.shard
        name = node.host.name
        host, port = node.cluster.addresses.get(name, ("", 0))
        election, serves = shard.election, shard.serves()
        leader = election.leader if serves or election.has_recent_primary else None
        # Omit outgoing migrations whose first log entry, `Export`, is uncommitted. If that entry
        # were lost, the target would wait forever for a `Commit` or `Abort`.
        committed_position = node.committed if shard.role == "primary" else sys.maxsize
        exports = [
            (move, out.target, format_slot_ranges(out.slots), out.began)
            for move, out in shard.moves.outgoing.items()
            if not out.committed and out.began <= committed_position
        ]
        version = node.settings.engine_version if serves else None
        return NodeInfo(
            name,
            node.context.shard,
            host,
            port,
            *shard.progress.id,
            leader,
            shard.slots.ranges,
            exports,
            version,
        )
