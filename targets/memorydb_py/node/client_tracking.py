"""Client-side caching (CLIENT TRACKING): tracks who read each key and sends invalidations.

An invalidation is sent when a write executes, not when it commits. It reveals no value, and a
client that rereads the key waits for the commit like any reader. It is queued behind the earlier
replies on its connection, so a client receives it after every reply with the old value, and it
leaves the node before the writer's reply does.

A node sees writes only while it is the primary or follows the log. When its lease ends, its data is
rebuilt or it loses slots, another node may soon accept writes, so every client receives a full
invalidation. A node that hangs or is partitioned cannot send one; as with Redis, clients must
detect that with PING.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Protocol

from harness.points import sometimes
from harness.redis.resp import Push
from targets.engine.protocol import Outcome
from targets.memorydb_py.node.connection import Connection, TrackingState
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.slots.migrations import FLUSHES

INVALIDATION_CHANNEL = b"__redis__:invalidate"


class TrackingNode(Protocol):
    """The part of a node that `TrackingTable` uses."""

    settings: Settings

    @property
    def sessions(self) -> Mapping[int, Connection]: ...


class TrackingTable:
    """The keys that clients may have cached, for sending invalidations.

    Attributes:
        clients: The clients with tracking enabled, by number.
        readers: The clients that may have cached each key, oldest key first.
    """

    def __init__(self, node: TrackingNode, authority: Callable[[], Hashable]) -> None:
        """Create an empty table.

        Args:
            authority: Returns a token that changes whenever the node may start to miss writes, for
                example when its lease ends.
        """
        self.clients: dict[int, Connection] = {}
        self.readers: dict[bytes, dict[int, None]] = {}
        self._node = node
        self._authority = authority
        # The value of `authority()` when clients read their keys.
        self._last_authority: Hashable = None

    def enable_tracking(self, session: Connection, tracking: TrackingState) -> None:
        self.check()
        self._last_authority = self._authority()
        session.tracking = tracking
        self.clients[session.number] = session

    def disable_tracking(self, session: Connection) -> None:
        session.tracking = None
        if self.clients.pop(session.number, None) is not None and not self.clients:
            self.readers.clear()

    def record_read(self, session: Connection, keys: Iterable[bytes]) -> None:
        """Note that a client has read keys."""
        tracking = session.tracking
        if tracking is None:
            return
        self.check()
        self._defer_invalidations(session)
        if tracking.tracks_current_reads:
            for key in keys:
                self.readers.setdefault(key, {})[session.number] = None

    @staticmethod
    def _defer_invalidations(session: Connection | None) -> None:
        """Defer a session's invalidations until its current command has replied.

        Otherwise an invalidation could arrive before the reply that carries the old value.
        """
        if session is not None and session.tracking is not None and session.tracking.owed is None:
            session.tracking.owed = []

    def send_deferred_invalidations(self, session: Connection) -> None:
        """Send the invalidations that were deferred until a command replied or blocked."""
        if session.tracking is not None:
            owed, session.tracking.owed = session.tracking.owed, None
            for keys in owed or ():
                self._send_invalidation(session, keys)

    def check(self) -> None:
        """Invalidate all cached keys if another node may have started to accept writes.

        Also evict keys if the tracking table is full.
        """
        if not self.clients:
            return
        if self._authority() != self._last_authority:
            sometimes("clients were told to forget their caches, as the node may miss writes")
            self._last_authority = self._authority()
            self._invalidate_all()
        max_keys = self._node.settings.tracking_table_max_keys
        max_evictions = self._node.settings.thresholds.evictions_per_check
        for _ in range(min(len(self.readers) - max_keys, max_evictions) if max_keys else 0):
            self._invalidate_key(next(iter(self.readers)), None)

    def invalidate_written_keys(self, writer: Connection | None, outcome: Outcome) -> None:
        """Send the invalidations for a write that was executed or applied."""
        self._defer_invalidations(writer)
        if outcome.whole and any(effect[0].upper() in FLUSHES for effect in outcome.effects):
            self._invalidate_all()
            return
        for key in outcome.writes:
            self._invalidate_key(key, writer)
        for session in list(self.clients.values()):
            tracking = session.tracking
            if tracking is None or (session is writer and tracking.noloop):
                continue
            for prefix in tracking.prefixes:
                if keys := [key for key in outcome.writes if key.startswith(prefix)]:
                    self._send_invalidation(session, keys)

    def _invalidate_key(self, key: bytes, writer: Connection | None) -> None:
        for number in self.readers.pop(key, ()):
            session = self.clients.get(number)
            if session is None or session.tracking is None or session.tracking.prefixes:
                continue
            if session is writer and session.tracking.noloop:
                self.readers[key] = {number: None}  # the same transaction may have read it again
            else:
                self._send_invalidation(session, [key])

    def _invalidate_all(self) -> None:
        self.readers.clear()
        for session in list(self.clients.values()):
            self._send_invalidation(session, None)

    def _send_invalidation(self, session: Connection, keys: list[bytes] | None) -> None:
        """Send or defer an invalidation for `keys`; None invalidates the client's whole cache."""
        tracking = session.tracking
        if tracking is None:
            return
        if tracking.owed is not None:
            tracking.owed.append(keys)
            return
        recipient = self._node.sessions.get(tracking.redirect) if tracking.redirect else session
        if recipient is None or (recipient.closing and recipient is not session):
            tracking.broken = True
            if session.protocol == 3:
                session.push(Push([b"tracking-redir-broken", tracking.redirect]))
        elif recipient.protocol == 3:
            recipient.push(Push([b"invalidate", keys]))
        # RESP2 has no push messages, so the invalidation is a pub/sub message to the redirect
        # client.
        elif recipient.subscriptions and recipient is not session:
            recipient.push(Push([b"message", INVALIDATION_CHANNEL, keys]))
