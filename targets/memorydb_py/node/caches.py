"""The caches of clients (CLIENT TRACKING): who has read which keys, and is told when they change.

An invalidation is sent when a write is executed, not when it is committed. It shows no value, so it
need not wait, and whoever reads the key again waits for the commit as any reader does. It follows
the earlier replies on its connection, which wait for earlier entries. So a client has it after each
reply with the old value, and it leaves the node before the writer's reply does.

A node knows of writes only as long as it is the primary, or follows the log. So when its lease
ends, its data are rebuilt or slots leave it, every client is told to forget everything: another
node may soon take writes. A node that hangs or can't reach a client tells it nothing; against that
a client has to send PING, as with Redis.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Protocol

from harness.points import sometimes
from harness.redis.resp import Push
from targets.engine.protocol import Outcome
from targets.memorydb_py.node.connection import Connection, Tracking
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.slots.moves import FLUSHES

CHANNEL = b"__redis__:invalidate"
FORGOTTEN_AT_ONCE = 100  # keys, of a table that is too big


class Caching(Protocol):
    """A node, as `Caches` uses it."""

    settings: Settings

    @property
    def sessions(self) -> Mapping[int, Connection]: ...


class Caches:
    """`clients`: those that track, by number. `readers`: those that may have each key, the oldest
    key first."""

    def __init__(self, node: Caching, authority: Callable[[], Hashable]) -> None:
        """`authority`: returns something else whenever the node may miss writes from now on."""
        self.clients: dict[int, Connection] = {}
        self.readers: dict[bytes, dict[int, None]] = {}
        self._node = node
        self._authority = authority
        self._held: Hashable = None  # the authority under which clients have read

    def begin(self, session: Connection, tracking: Tracking) -> None:
        self.check()
        self._held = self._authority()
        session.tracking = tracking
        self.clients[session.number] = session

    def end(self, session: Connection) -> None:
        session.tracking = None
        if self.clients.pop(session.number, None) is not None and not self.clients:
            self.readers.clear()

    def read(self, session: Connection, keys: Iterable[bytes]) -> None:
        """Note that a client has read keys."""
        tracking = session.tracking
        if tracking is None:
            return
        self.check()
        self._await_reply(session)
        if tracking.caches:
            for key in keys:
                self.readers.setdefault(key, {})[session.number] = None

    @staticmethod
    def _await_reply(session: Connection | None) -> None:
        if session is not None and session.tracking is not None and session.tracking.owed is None:
            session.tracking.owed = []

    def answered(self, session: Connection) -> None:
        """A client's command has its reply, or is blocked: tell what must not overtake that."""
        if session.tracking is not None:
            owed, session.tracking.owed = session.tracking.owed, None
            for keys in owed or ():
                self._tell(session, keys)

    def check(self) -> None:
        """Have clients forget everything if the node may miss writes, and else the oldest keys if
        there are too many."""
        if not self.clients:
            return
        if self._authority() != self._held:
            sometimes("clients were told to forget their caches, as the node may miss writes")
            self._held = self._authority()
            self._forget_all()
        most = self._node.settings.tracking_table_max_keys
        for _ in range(min(len(self.readers) - most, FORGOTTEN_AT_ONCE) if most else 0):
            self._invalidate(next(iter(self.readers)), None)

    def wrote(self, writer: Connection | None, outcome: Outcome) -> None:
        """Tell of a write that was executed or applied."""
        self._await_reply(writer)
        if outcome.whole and any(effect[0].upper() in FLUSHES for effect in outcome.effects):
            self._forget_all()
            return
        for key in outcome.writes:
            self._invalidate(key, writer)
        for session in list(self.clients.values()):
            tracking = session.tracking
            if tracking is None or (session is writer and tracking.noloop):
                continue
            for prefix in tracking.prefixes:
                if keys := [key for key in outcome.writes if key.startswith(prefix)]:
                    self._tell(session, keys)

    def _invalidate(self, key: bytes, writer: Connection | None) -> None:
        for number in self.readers.pop(key, ()):
            session = self.clients.get(number)
            if session is None or session.tracking is None or session.tracking.prefixes:
                continue
            if session is writer and session.tracking.noloop:
                self.readers[key] = {number: None}  # the same transaction may have read it again
            else:
                self._tell(session, [key])

    def _forget_all(self) -> None:
        self.readers.clear()
        for session in list(self.clients.values()):
            self._tell(session, None)

    def _tell(self, session: Connection, keys: list[bytes] | None) -> None:
        tracking = session.tracking
        if tracking is None:
            return
        if tracking.owed is not None:
            tracking.owed.append(keys)
            return
        told = self._node.sessions.get(tracking.redirect) if tracking.redirect else session
        if told is None or (told.closing and told is not session):
            tracking.broken = True
            if session.protocol == 3:
                session.push(Push([b"tracking-redir-broken", tracking.redirect]))
        elif told.protocol == 3:
            told.push(Push([b"invalidate", keys]))
        elif told.subscriptions and told is not session:
            told.push(Push([b"message", CHANNEL, keys]))
