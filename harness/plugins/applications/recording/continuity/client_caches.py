"""Finds clients that lose CLIENT TRACKING in a reconnection.

Such a client receives no more invalidations, so its cache serves stale values. A cache hit leaves
no traffic, and the client may have switched its cache off, so no finding here proves harm. There
are three signs:

- A new connection reads, without tracking, the keys that a broken connection read with tracking.
- The application goes on, but no connection tracks the same prefixes any more. This covers BCAST,
  under which other connections read the keys, and a cache that never reads its keys again.
- A connection goes on redirecting its invalidations to a broken connection.
"""

import math
import re
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from harness.plugins.applications.recording.activity.queues import name_text
from harness.plugins.applications.recording.continuity.state import (
    RECONNECT_SPREAD_NS,
    WRITES,
    ClientState,
    Suspicion,
    keys_of,
    pattern_of,
)
from harness.plugins.applications.recording.reply_matching import Exchange

# Beyond these limits, only the second sign is found.
MAX_CONNECTIONS: Final = 1_000
MAX_PATTERNS: Final = 1_000
INVALIDATIONS: Final = b"__redis__:invalidate"
_ID_IN_HELLO: Final = re.compile(rb"\r\nid\r\n:(\d+)\r\n")
_CONSEQUENCE: Final = "so its cache can serve stale values, unless it stopped caching"


@dataclass(slots=True)
class _Tracking:
    """The tracking of one connection.

    Attributes:
        redirect: The connection that receives the invalidations, if it is a known other one.
        prefixes: The prefixes of the keys that may be tracked. Only BCAST can narrow them.
        patterns: The patterns of the keys that were read with tracking, except under BCAST.
        replaced: When a presumed successor turned tracking on.
    """

    is_broadcast: bool = False
    redirect: ClientState | None = None
    prefixes: set[bytes] = field(default_factory=set)
    patterns: set[bytes] = field(default_factory=set)
    replaced: int = -1

    def covers(self, other: _Tracking) -> bool:
        return all(each.startswith(tuple(self.prefixes)) for each in other.prefixes)


class _Use(NamedTuple):
    """A connection's use of a key, or of the channel of invalidations."""

    state: ClientState
    time: int
    key: bytes

    def may_succeed(self, old: ClientState) -> bool:
        has_ended = old.ended is not None and old.ended <= self.time + RECONNECT_SPREAD_NS
        return has_ended and old.last_reply <= self.state.opened


class ClientCaches:
    """Follows CLIENT TRACKING on all connections.

    Attributes:
        is_in_use: Whether a connection has turned tracking on. Until then, `exchange` needs only
            the commands CLIENT and HELLO.
    """

    def __init__(self) -> None:
        self.is_in_use = False
        self._tracked: dict[ClientState, _Tracking] = {}  # open or broken
        self._by_id: dict[bytes, ClientState] = {}  # the open connections that queried their id
        self._ids: dict[ClientState, bytes] = {}
        # For each pattern that was read with tracking, the oldest connection that read it without.
        self._untracked_reads: dict[bytes, _Use | None] = {}
        self._first_uses: deque[_Use] = deque(maxlen=MAX_CONNECTIONS)
        self._in_use: set[ClientState] = set()  # the open connections in `_first_uses`
        # By prefix, when tracking was last turned on, and until when it is known to have worked.
        self._last_enabled: dict[bytes, int] = {}
        self._tracked_until: dict[bytes, float] = {}
        self._misdirected: list[Suspicion] = []

    def exchange(self, state: ClientState, exchange: Exchange) -> None:
        """Process a command. A command without a reply is assumed to have been executed."""
        name, words, reply = exchange.name, exchange.words, exchange.reply or b""
        if reply[:1] in (b"-", b"!"):
            return
        if name == b"CLIENT":
            self._on_client(state, exchange)
        elif name == b"HELLO":
            if found := _ID_IN_HELLO.search(reply):
                self._identify(state, found[1])
        elif name == b"RESET":
            self._tracked.pop(state, None)
        elif self.is_in_use and reply and (keys := keys_of(name, words)):
            self._used(state, exchange.called, keys[0])
            for key in () if name in WRITES else keys:
                self._read(state, exchange.called, key)

    def subscribed(self, state: ClientState, channel: bytes, time: int) -> None:
        if self.is_in_use and channel == INVALIDATIONS:
            self._used(state, time, channel)

    def _on_client(self, state: ClientState, exchange: Exchange) -> None:
        arguments, reply = [each.upper() for each in exchange.words[1:]], exchange.reply or b""
        if arguments == [b"ID"] and reply.startswith(b":"):
            self._identify(state, reply[1:].strip())
        elif arguments[:2] == [b"TRACKING", b"OFF"]:
            self._tracked.pop(state, None)
        elif arguments[:2] == [b"TRACKING", b"ON"]:
            self.is_in_use = state.had_tracking = True
            is_new = state not in self._tracked
            tracking = self._tracked.setdefault(state, _Tracking())
            for prefix in self._prefixes(exchange):
                tracking.prefixes.add(prefix)
                self._last_enabled[prefix] = max(self._last_enabled.get(prefix, 0), exchange.called)
            if is_new:
                self._replace_predecessor(state, exchange.called)
            tracking.is_broadcast = b"BCAST" in arguments
            ids = (at + 1 for at, each in enumerate(arguments[:-1]) if each == b"REDIRECT")
            tracking.redirect = next((self._by_id.get(arguments[at]) for at in ids), None)

    def _prefixes(self, exchange: Exchange) -> list[bytes]:
        """Return the prefixes that CLIENT TRACKING ON names, or else the empty one."""
        pairs = pairwise(exchange.words) if len(self._last_enabled) < MAX_PATTERNS else ()
        return [prefix for option, prefix in pairs if option.upper() == b"PREFIX"] or [b""]

    def _identify(self, state: ClientState, client_id: bytes) -> None:
        """Record an id. Nodes may assign equal ids, but a client uses the id that it just got."""
        self._by_id[client_id], self._ids[state] = state, client_id

    def _replace_predecessor(self, new: ClientState, time: int) -> None:
        """Let a connection replace one other. A partition may leave that one open, but silent."""
        candidates = [
            old
            for old, tracking in self._tracked.items()
            if old is not new
            and tracking.replaced < old.last_reply
            and (old.ended or old.last_reply <= new.opened)
            and self._tracked[new].covers(tracking)
        ]
        if candidates:
            old = max(candidates, key=lambda each: (each.ended or 0, each.last_reply))
            self._tracked[old].replaced = time

    def _used(self, state: ClientState, time: int, key: bytes) -> None:
        if state not in self._in_use:
            self._in_use.add(state)
            self._first_uses.append(_Use(state, time, key))

    def _read(self, state: ClientState, time: int, key: bytes) -> None:
        pattern, reads = pattern_of(key), self._untracked_reads
        if (tracking := self._tracked.get(state)) is not None:
            if not tracking.is_broadcast and (pattern in reads or len(reads) < MAX_PATTERNS):
                reads.setdefault(pattern)
                tracking.patterns.add(pattern)
        elif pattern in reads and (
            (oldest := reads[pattern]) is None or state.opened < oldest.state.opened
        ):
            reads[pattern] = _Use(state, time, key)

    def closed(self, state: ClientState) -> None:
        self._in_use.discard(state)
        if self._by_id.get(client_id := self._ids.pop(state, b"")) is state:
            del self._by_id[client_id]
        if (tracking := self._tracked.get(state)) is None:
            return
        until = state.last_reply if state.broken else state.ended or math.inf
        for prefix in tracking.prefixes:
            self._tracked_until[prefix] = max(self._tracked_until.get(prefix, 0), until)
        # A correct client needs a moment to notice the loss of the other connection.
        target = tracking.redirect
        if target and target.ended and target.ended + RECONNECT_SPREAD_NS < state.last_reply:
            what = f"kept redirecting CLIENT TRACKING to a broken connection, {_CONSEQUENCE}"
            suspicion = Suspicion("tracking", target, state, state.last_reply, what, False)
            self._misdirected = [*self._misdirected[1 - MAX_CONNECTIONS :], suspicion]
        if not state.broken or tracking.replaced >= state.last_reply:
            del self._tracked[state]
        elif len(self._tracked) > MAX_CONNECTIONS:
            del self._tracked[next(each for each in self._tracked if each.ended or each is state)]

    def _outlives(self, prefix: bytes, old: ClientState) -> bool:
        """Return whether another connection tracked the keys of a prefix after `old` had ended."""
        assert old.ended is not None
        return any(
            enabled > old.last_reply or self._tracked_until.get(other, 0) > old.ended
            for other, enabled in self._last_enabled.items()
            if prefix.startswith(other)
        )

    def suspicions(self) -> Iterator[Suspicion]:
        """Yield the findings, once all connections have ended."""
        yield from self._misdirected
        for old, tracking in self._tracked.items():
            if old.ended is None or tracking.replaced >= old.last_reply:
                continue
            reads = filter(None, map(self._untracked_reads.get, sorted(tracking.patterns)))
            is_last = not all(self._outlives(prefix, old) for prefix in tracking.prefixes)
            untracked = (use for use in self._first_uses if is_last and not use.state.had_tracking)
            uses = (use for use in untracked if use.may_succeed(old))
            if use := next((r for r in reads if r.may_succeed(old)), None):
                what = f"read {name_text(use.key)} without CLIENT TRACKING"
            elif use := next(uses, None):
                what = "did not turn CLIENT TRACKING on again"
            if use and not use.state.had_tracking:
                yield Suspicion(
                    "tracking", old, use.state, use.time, f"{what}, {_CONSEQUENCE}", False
                )
