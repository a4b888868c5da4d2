"""What a node learns about other nodes through the AZs: announcements and applied positions."""

from collections.abc import Callable, Collection, Mapping, Sequence

from targets.memorydb_py.log.interface import NodeInfo
from targets.memorydb_py.log.messages import (
    DISCONNECTED_POSITION,
    Announce,
    Announcements,
    PubSubRelay,
    WatchPositions,
)
from targets.memorydb_py.log.session.azs import RemoteAz

AnnouncementCallback = Callable[[Sequence[NodeInfo], Collection[str]], None]
PubSubMessages = Sequence[tuple[bytes, bytes]]  # (channel, text) pairs


class NodeDirectory:
    """Announces this node and tracks the announcements of other nodes."""

    def __init__(self, azs: Sequence[RemoteAz]) -> None:
        self._azs = azs
        self._info: NodeInfo | None = None
        self._on_announcements: AnnouncementCallback | None = None
        self._on_published: Callable[[PubSubMessages], None] | None = None
        # The names of the nodes connected to each AZ.
        self._connected_by_az: dict[str, dict[str, None]] = {}

    def tell(self, node: NodeInfo) -> None:
        self._info = node
        for az in self._azs:
            az.send(Announce(node))

    def hear(
        self, heard: AnnouncementCallback, published: Callable[[PubSubMessages], None]
    ) -> None:
        self._on_announcements, self._on_published = heard, published

    def publish(self, messages: PubSubMessages) -> None:
        # Only one AZ relays the messages, so that other shards receive each message at most once.
        az = next((az for az in self._azs if az.is_connected and az.fresh), None)
        if az is not None:
            az.send(PubSubRelay(list(messages)))

    def on_connected(self, az: RemoteAz) -> None:
        if self._info is not None:
            az.send(Announce(self._info))

    def on_connection_lost(self, az: RemoteAz) -> None:
        if self._connected_by_az.pop(az.name, None):
            self._notify_subscriber(())

    def on_message(self, az: RemoteAz, message: Announcements | PubSubRelay) -> None:
        if isinstance(message, PubSubRelay):
            if self._on_published is not None:
                self._on_published(message.messages)
            return
        others = self._connected_by_az.setdefault(az.name, {})
        others.update(dict.fromkeys(node.name for node in message.nodes))
        for name in message.gone:
            others.pop(name, None)
        self._notify_subscriber(message.nodes)

    def _notify_subscriber(self, nodes: Sequence[NodeInfo]) -> None:
        if self._on_announcements is not None:
            self._on_announcements(
                nodes, dict.fromkeys(n for names in self._connected_by_az.values() for n in names)
            )


class NodePositions:
    """The applied positions of the other nodes, merged over all AZs."""

    def __init__(self, name: str, azs: Sequence[RemoteAz]) -> None:
        self._name = name
        self._azs = azs
        self._by_az: dict[str, dict[str, int]] = {}
        self._watch: Callable[[Mapping[str, int]], None] | None = None

    def watch(self, watch: Callable[[Mapping[str, int]], None] | None) -> None:
        self._watch = watch
        self._by_az.clear()
        for az in self._azs:
            az.send(WatchPositions(watch is not None))

    def on_connected(self, az: RemoteAz) -> None:
        if self._watch is not None:
            az.send(WatchPositions(True))

    def on_connection_lost(self, az: RemoteAz) -> None:
        self._by_az.pop(az.name, None)

    def on_message(self, az: RemoteAz, by_node: Mapping[str, int]) -> None:
        self._by_az.setdefault(az.name, {}).update(by_node)
        if self._watch is not None:
            self._watch(self._merge_positions())

    def _merge_positions(self) -> dict[str, int]:
        merged: dict[str, int] = {}
        for by_node in self._by_az.values():
            for node, n in by_node.items():
                if n != DISCONNECTED_POSITION:
                    merged[node] = max(n, merged.get(node, 0))
        merged.pop(self._name, None)
        return merged
