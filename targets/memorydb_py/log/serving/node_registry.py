"""Information that an AZ relays between nodes: topology and applied log positions.

Each node announces its address and its shard's primary and slots. A primary uses the positions to
reply to WAIT.
"""

from targets.memorydb_py.log.interface import NodeInfo
from targets.memorydb_py.log.messages import (
    DISCONNECTED_POSITION,
    Announcements,
    PositionsUpdate,
    PubSubRelay,
)
from targets.memorydb_py.log.wire import Connection


class NodeRegistry:
    """The connected nodes of all shards."""

    def __init__(self) -> None:
        self._nodes: dict[Connection, NodeInfo] = {}

    def record_announcement(self, connection: Connection, node: NodeInfo) -> None:
        """Record and broadcast a node's announcement. A new node also receives all earlier ones."""
        if connection not in self._nodes:
            connection.send(Announcements(list(self._nodes.values())))
        self._nodes[connection] = node
        self._broadcast_to_others(connection, Announcements([node]))

    def on_connection_lost(self, connection: Connection) -> None:
        """Broadcast that a node has disconnected.

        If the node has already reconnected, rebroadcast its current announcement instead, because
        an announcement from the old connection may have arrived later.
        """
        node = self._nodes.pop(connection, None)
        if node is not None:
            reconnected = [other for other in self._nodes.values() if other.name == node.name]
            self._broadcast_to_others(
                connection,
                Announcements(reconnected) if reconnected else Announcements([], [node.name]),
            )

    def relay_pubsub(self, connection: Connection, message: PubSubRelay) -> None:
        """Relay pub/sub messages to the nodes of other shards."""
        sender = self._nodes.get(connection)
        for other, node in self._nodes.items():
            if sender is not None and node.shard != sender.shard:
                other.send(message)

    def _broadcast_to_others(self, connection: Connection, message: Announcements) -> None:
        for other in self._nodes:
            if other is not connection:
                other.send(message)


class AppliedPositions:
    """The log position that each connected node has applied, and the nodes that watch them."""

    def __init__(self) -> None:
        self._names: dict[Connection, str] = {}
        self._watchers: dict[Connection, None] = {}
        self._positions: dict[str, int] = {}

    def add_node(self, connection: Connection, name: str) -> None:
        self._names[connection] = name

    def record_position(self, connection: Connection, n: int) -> None:
        """Note that a node has applied the entries up to n."""
        name = self._names[connection]
        if self._positions.get(name) != n:
            self._positions[name] = n
            self._notify_watchers(name, n)

    def set_watching(self, connection: Connection, on: bool) -> None:
        if on:
            self._watchers[connection] = None
            connection.send(PositionsUpdate(self._positions))
        else:
            self._watchers.pop(connection, None)

    def on_connection_lost(self, connection: Connection) -> None:
        self._watchers.pop(connection, None)
        name = self._names.pop(connection, None)
        if name is not None and name not in self._names.values():  # unless it has reconnected
            self._positions.pop(name, None)
            self._notify_watchers(name, DISCONNECTED_POSITION)

    def _notify_watchers(self, name: str, n: int) -> None:
        for watcher in self._watchers:
            if self._names[watcher] != name:
                watcher.send(PositionsUpdate({name: n}))
