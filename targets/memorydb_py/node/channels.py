"""Pub/sub: the subscriptions of a node's clients, and keyspace notifications.

A message is delivered when its log entry is committed, on the primary as on replicas. Clients that
are not connected at that time miss it.

A subscriber of a node that rebuilds its data receives the messages that were committed meanwhile,
or is disconnected if a snapshot skips them. The same holds on a node that has just started. A
demoted primary that keeps its data disconnects its subscribers if writes in flight commit later.
"""

from collections.abc import Iterable, Sequence

from harness.redis.globs import matches_glob
from harness.redis.resp import Error, Push
from targets.engine.protocol import Event, Message
from targets.memorydb_py.log.interface import Directory
from targets.memorydb_py.node.connection import Connection

SUBSCRIBER_COMMANDS = (
    "SUBSCRIBE",
    "PSUBSCRIBE",
    "SSUBSCRIBE",
    "UNSUBSCRIBE",
    "PUNSUBSCRIBE",
    "SUNSUBSCRIBE",
    "PING",
    "QUIT",
    "RESET",
)
Listeners = dict[bytes, dict[int, Connection]]


def subscriber_mode_error(name: str) -> Error | None:
    """Return the error for a command that a subscribed RESP2 client can't send, or None."""
    if name in SUBSCRIBER_COMMANDS:
        return None
    return Error(
        f"ERR Can't execute '{name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT "
        "/ RESET are allowed in this context"
    )


class PubSubChannels:
    """The pub/sub subscriptions of a node's clients.

    Attributes:
        listeners: Sessions by kind, then by channel or pattern, then by number. The kind is b"" for
            SUBSCRIBE, b"p" for PSUBSCRIBE and b"s" for SSUBSCRIBE.
    """

    def __init__(self, elsewhere: Directory | None = None) -> None:
        """Create an empty table. `elsewhere` relays published messages to other shards."""
        self._relay = elsewhere
        self.listeners: dict[bytes, Listeners] = {b"": {}, b"p": {}, b"s": {}}

    def subscribe(self, session: Connection, kind: bytes, name: bytes) -> None:
        self.listeners[kind].setdefault(name, {})[session.number] = session
        session.subscriptions[kind, name] = None

    def unsubscribe(self, session: Connection, kind: bytes, name: bytes) -> None:
        listeners = self.listeners[kind].get(name, {})
        listeners.pop(session.number, None)
        if not listeners:
            self.listeners[kind].pop(name, None)
        session.subscriptions.pop((kind, name), None)

    def close_shard_channel(self, name: bytes) -> None:
        """End the subscriptions to a shard channel whose slot has moved to another shard."""
        for session in list(self.listeners[b"s"].get(name, {}).values()):
            self.unsubscribe(session, b"s", name)
            remaining = sum(kind == b"s" for kind, _ in session.subscriptions)
            session.push(Push([b"sunsubscribe", name, remaining]))

    def unsubscribe_all(self, session: Connection) -> None:
        for kind, name in list(session.subscriptions):
            self.unsubscribe(session, kind, name)

    def count_subscribers(self, sharded: bool, channel: bytes) -> int:
        """Return how many subscriptions match a channel, or a shard channel."""
        if sharded:
            return len(self.listeners[b"s"].get(channel, ()))
        pattern_subscribers = (
            s for p, s in self.listeners[b"p"].items() if matches_glob(channel, p)
        )
        return len(self.listeners[b""].get(channel, ())) + sum(map(len, pattern_subscribers))

    def publish(self, messages: Sequence[Message]) -> None:
        """Deliver committed messages to local subscribers, and relay them to other shards.

        This shard's replicas receive the messages through the log.
        """
        self.deliver(messages)
        others = [(channel, text) for sharded, channel, text in messages if not sharded]
        if others and self._relay is not None:
            self._relay.publish(others)

    def deliver_relayed(self, messages: Sequence[tuple[bytes, bytes]]) -> None:
        """Deliver (channel, text) messages that were published on another shard."""
        self.deliver([Message(False, channel, text) for channel, text in messages])

    def deliver(self, messages: Sequence[Message]) -> None:
        for sharded, channel, text in messages:
            kind = b"s" if sharded else b""
            for session in list(self.listeners[kind].get(channel, {}).values()):
                session.push(Push([kind + b"message", channel, text]))
            if sharded:
                continue
            for pattern, listeners in list(self.listeners[b"p"].items()):
                if matches_glob(channel, pattern):
                    for session in list(listeners.values()):
                        session.push(Push([b"pmessage", pattern, channel, text]))


# Keyspace notifications, selected by the flags of `notify-keyspace-events`. Each node generates
# them for its own subscribers: a primary when a write is committed, a replica when it applies the
# write. A write that a failover loses is therefore never announced.

ALL_EVENT_CLASSES = "g$lshzxetd"  # the event classes that the flag `A` abbreviates
NOTIFICATION_FLAGS = ALL_EVENT_CLASSES + "nKEm"


def normalize_event_flags(letters: str) -> str:
    """Return the flags in Redis's canonical form. Raises ValueError for an unknown flag."""
    given = letters.replace("A", ALL_EVENT_CLASSES)
    if not set(given) <= set(NOTIFICATION_FLAGS):
        raise ValueError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
    return "".join(letter for letter in NOTIFICATION_FLAGS if letter in given).replace(
        ALL_EVENT_CLASSES, "A"
    )


def keyspace_notifications(events: Iterable[Event], letters: str) -> list[Message]:
    """Return the pub/sub messages for keyspace events.

    `letters` is the value of `notify-keyspace-events`.
    """
    wanted, found = letters.replace("A", ALL_EVENT_CLASSES), []
    for kind, name, key in events:
        if kind in wanted and "K" in wanted:
            found.append(Message(False, b"__keyspace@0__:" + key, name))
        if kind in wanted and "E" in wanted:
            found.append(Message(False, b"__keyevent@0__:" + name, key))
    return found
