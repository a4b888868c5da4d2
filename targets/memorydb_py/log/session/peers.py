"""What a node learns about other nodes through the AZs: announcements and applied positions."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence

from targets.memorydb_py.log.interface import NodeInfo
from targets.memorydb_py.log.messages import DISCONNECTED_POSITION, Published, Tell, Told, Watch
from targets.memorydb_py.log.session.azs import Az

Heard = Callable[[Sequence[NodeInfo], Collection[str]], None]
Messages = Sequence[tuple[bytes, bytes]]  # (channel, text) pairs


class NodeDirectory:
    """Announces this node and tracks the announcements of other nodes."""

    def __init__(self, azs: Sequence[Az]) -> None:
        self._azs = azs
        self._info: NodeInfo | None = None
        self._on_announcements: Heard | None = None
        self._published: Callable[[Messages], None] | None = None
        self._others: dict[str, dict[str, None]] = {}  # the names of the nodes connected to each AZ

    def tell(self, node: NodeInfo) -> None:
        self._info = node
        for az in self._azs:
            az.send(Tell(node))

    def hear(self, heard: Heard, published: Callable[[Messages], None]) -> None:
        self._on_announcements, self._published = heard, published

    def publish(self, messages: Messages) -> None:
        # Only one AZ relays the messages, so that other shards receive each message at most once.
        az = next((az for az in self._azs if az.up and az.fresh), None)
        if az is not None:
            az.send(Published(list(messages)))

    def connected(self, az: Az) -> None:
        if self._info is not None:
            az.send(Tell(self._info))

    def lost(self, az: Az) -> None:
        if self._others.pop(az.name, None):
            self._notify_subscriber(())

    def received(self, az: Az, message: Told | Published) -> None:
        if isinstance(message, Published):
            if self._published is not None:
                self._published(message.messages)
            return
        others = self._others.setdefault(az.name, {})
        others.update(dict.fromkeys(node.name for node in message.nodes))
        for name in message.gone:
            others.pop(name, None)
        self._notify_subscriber(message.nodes)

    def _notify_subscriber(self, nodes: Sequence[NodeInfo]) -> None:
        if self._on_announcements is not None:
            self._on_announcements(
                nodes, dict.fromkeys(n for names in self._others.values() for n in names)
            )


class NodePositions:
    """The applied positions of the other nodes, merged over all AZs."""

    def __init__(self, name: str, azs: Sequence[Az]) -> None:
        self._name = name
        self._azs = azs
        self._by_az: dict[str, dict[str, int]] = {}
        self._watch: Callable[[Mapping[str, int]], None] | None = None

    def watch(self, watch: Callable[[Mapping[str, int]], None] | None) -> None:
        self._watch = watch
        self._by_az.clear()
        for az in self._azs:
            az.send(Watch(watch is not None))

    def connected(self, az: Az) -> None:
        if self._watch is not None:
            az.send(Watch(True))

    def lost(self, az: Az) -> None:
        self._by_az.pop(az.name, None)

    def received(self, az: Az, by_node: Mapping[str, int]) -> None:
        self._by_az.setdefault(az.name, {}).update(by_node)
        if self._watch is not None:
            self._watch(self._merged())

    def _merged(self) -> dict[str, int]:
        merged: dict[str, int] = {}
        for by_node in self._by_az.values():
            for node, n in by_node.items():
                if n != DISCONNECTED_POSITION:
                    merged[node] = max(n, merged.get(node, 0))
        merged.pop(self._name, None)
        return merged
